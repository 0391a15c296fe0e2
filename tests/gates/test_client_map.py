"""The map of the client shows the real layers, files and calls."""

import re
import sys
import threading
from configparser import ConfigParser
from contextlib import contextmanager

import attrs
import pytest
from trio._core import _thread_cache

from coord.client import blocking, testing
from tests.support.pages import ROOT, blocks, page
from tests.support.processes import wait_for

MAP = page("design/client")


@attrs.frozen
class Settings:
    rate: int


@pytest.fixture
def zk():
    with blocking.entered(testing.ensemble(replicas=1)) as servers, servers.connect() as connected:
        yield connected


@contextmanager
def traced(zk, monkeypatch):
    """Yield a list that gets the client's calls: in this thread, in Trio's, and in workers."""

    def note(frame, event, _argument):
        module = frame.f_globals.get("__name__", "")
        if event == "call" and module.startswith("coord.client."):
            file = module.removeprefix("coord.client.").replace(".", "/")
            calls.append((f"{file}.py", frame.f_code.co_qualname))
        if has_ended:
            sys.setprofile(None)

    calls, has_ended = [], False
    # A worker that is idle from an earlier test would not be traced.
    monkeypatch.setattr(_thread_cache, "THREAD_CACHE", _thread_cache.ThreadCache())
    threading.setprofile(note)
    zk._thread.ask(lambda: sys.setprofile(note))
    sys.setprofile(note)
    try:
        yield calls
    finally:
        has_ended = True
        threading.setprofile(None)


def listed(heading):
    section = MAP.split(f"## The way of {heading}")[1].split("\n## ")[0]
    rows = re.findall(r"(?m)^\| (`.*?`) \| `(.*?)` \|", section)
    assert len(rows) == section.count("\n| ") - 1 > 0
    return [(file, name) for names, file in rows for name in re.findall("`(.*?)`", names)]


def missing(wanted, calls):
    """Return the wanted calls from the first on that does not come in its order."""
    later = iter(calls)
    return [each for each in wanted if each not in later]


def test_a_lock_goes_through_the_listed_calls(zk, monkeypatch):
    with traced(zk, monkeypatch) as calls, zk.lock("/lock"):
        pass
    assert missing(listed("a lock"), calls) == []
    assert missing(reversed(listed("a lock")), calls) != []


def test_a_changed_setting_goes_through_the_listed_calls(zk, monkeypatch, tmp_path):
    zk.put("/app/rate", b"1")
    with (
        traced(zk, monkeypatch) as calls,
        zk.config("/app", Settings, name="web", cache_file=tmp_path / "cache") as config,
    ):
        config.ready()
        calls.clear()
        zk.set("/app/rate", b"2")
        wait_for(lambda: config.current.rate == 2, "the new setting")
    assert missing(listed("a setting"), calls) == []


def test_the_drawing_has_the_layers_of_the_import_rules():
    (rules := ConfigParser()).read(ROOT / ".importlinter")
    layers = rules["importlinter:contract:client-layers"]["layers"].strip().splitlines()
    rows = re.split(r"\n(?=\w)", blocks(MAP, "text")[0])
    drawn = [set(re.findall(r"(\w+)(?:/|\.py)", row)) for row in rows]
    assert drawn == [set(re.findall(r"\w+", layer)) for layer in layers]


def test_each_named_file_is_there_and_no_private_one_lies_loose():
    named = re.findall(r"`(?!tests/)([\w/]+\.py)`", MAP)
    assert [each for each in named if not (ROOT / "client" / each).exists()] == []
    assert list((ROOT / "client").glob("_[a-z]*.py")) == []
