"""`out_of_process_lock` where it starts no helper process: under the test kit, or on an error.

tests/ensemble/library has tests with a helper process.
"""

import os
import sys

import pytest

from coord import client
from coord.client import blocking, testing


@pytest.fixture(autouse=True)
def no_helper(monkeypatch):
    monkeypatch.setattr(os, "posix_spawn", lambda *_, **__: 1 / 0, raising=False)


@pytest.fixture
def servers():
    with blocking.entered(testing.ensemble(replicas=1)) as ensemble, ensemble.intercept():
        yield ensemble


def test_under_the_test_kit_it_is_an_ordinary_lock_at_the_kits_servers(servers):
    with servers.connect() as zk:
        with blocking.out_of_process_lock("/a", b"mine", hosts="production.invalid:2181") as held:
            held.check()
            with pytest.raises(client.Taken), zk.lock("/a", timeout=0):
                pass
            assert zk.describe_lock("/a").holders[0].data == b"mine"
        with zk.lock("/a", timeout=0) as later:
            assert later.token > held.token


def test_under_the_test_kit_a_wait_for_itself_is_refused_too(servers):
    with blocking.out_of_process_lock("/a"), blocking.out_of_process_lock("/b"):
        with pytest.raises(RuntimeError, match="already holds /a"):
            with blocking.out_of_process_lock("/a"):
                pass


@pytest.mark.parametrize(("name", "value"), [("frozen", True), ("executable", "/usr/bin/uwsgi")])
def test_a_program_without_a_python_to_start_is_refused(monkeypatch, name, value):
    monkeypatch.setattr(sys, name, value, raising=False)
    advice = r"use zk\.lock, or start the program with `coord lock`.* --py-sys-executable"
    with pytest.raises(RuntimeError, match=advice):
        with blocking.out_of_process_lock("/a", hosts="production.invalid:2181"):
            pass


@pytest.mark.parametrize(
    ("arguments", "says"),
    [
        ({"path": "a"}, "does not begin with a slash"),
        ({"path": "/a", "data": "text"}, "data must be bytes"),
        ({"path": "/a", "timeout": True}, "timeout must be a number"),
        ({"path": "/a", "session_timeout": -3}, "must be above 0"),
    ],
)
def test_a_wrong_argument_is_refused_before_a_helper_starts(arguments, says):
    with pytest.raises(ValueError, match=says):
        with blocking.out_of_process_lock(**arguments, hosts="production.invalid:2181"):
            pass
