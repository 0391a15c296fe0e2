"""Lazily imported modules work from several threads, after a fork, and after a package upgrade."""

import re
import shutil

import pytest

from coord.base.lazy import lazy_pattern
from tests.support.commands import ROOT, run_python

THREADS = """
import typing
from concurrent.futures import ThreadPoolExecutor
import attrs
from coord.client import JSON, Codec

def use(number):
    return JSON.converter, JSON.decode(JSON.encode([number], list[int]), list[int])

converters, lists = zip(*ThreadPoolExecutor(8).map(use, range(8)))
assert lists == tuple([number] for number in range(8))
assert {*converters} == {JSON.converter} == {attrs.evolve(JSON, name="other").converter}
assert isinstance(JSON.converter, typing.get_type_hints(Codec)["converter"])
assert Codec().converter is not JSON.converter and not hasattr(JSON, "other")
"""


def test_threads_share_the_one_converter_of_json():
    run_python("-c", THREADS)


FORK = """
import os, signal, sys, threading
from coord.client import JSON

begun = threading.Event()
sys.addaudithook(lambda event, given: event == "import" and "cattrs" in given[0] and begun.set())
threading.Thread(target=JSON.decode, args=(b"1", int)).start()
begun.wait()
if os.fork() == 0:
    signal.alarm(60)
    os._exit(JSON.decode(b"7", int))
assert os.waitstatus_to_exitcode(os.wait()[1]) == 7
"""


def test_a_fork_amid_the_import_of_another_thread_can_use_the_module():
    run_python("-c", FORK)


UPGRADE = """
import shutil, coord
from coord import client

assert coord.__path__ == [{package!r}]
shutil.rmtree({package!r})
assert client.JSON.decode(b"[1]", list[int]) == [1]
assert client.ClientConfig.from_env({{"COORD_HOSTS": "zk://a:1/b"}}).hosts
assert client.Backoff() == client.Backoff()
"""


def test_a_client_needs_no_file_of_coord_after_its_import(tmp_path):
    caches = shutil.ignore_patterns("__pycache__", "*.pyi*")  # other processes rename files there
    package = shutil.copytree(ROOT / "coord", tmp_path / "coord", ignore=caches)
    run_python("-c", UPGRADE.format(package=str(package)), folder=tmp_path)


def test_a_lazy_pattern_is_compiled_at_its_first_use_with_its_flags():
    assert lazy_pattern("a+", re.IGNORECASE).findall("aAb") == ["aA"]
    unbalanced = lazy_pattern("(")
    with pytest.raises(re.error):
        unbalanced.match("(")
