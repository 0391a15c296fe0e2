"""The console's list of configuration readers: their order, and who is up to date or behind.

A *reader* is a program that follows a configuration, and reports which version of it is in use.
"""

import json

import attrs
import pytest

from coord.base.wire.opcodes import OpCode
from coord.base.wire.requests import CreateRequest
from coord.client import Stat, Znode
from coord.client._settings.readers import ReaderReport
from coord.client._settings.releases import Release, release_of
from coord.client._znodes.exactly_once import PREFIX
from tests.console.visitors import BOBS, Visitor, console
from tests.replica.ensemble import ServedEnsemble

FILES = {"/": b"r", "/db": b"", "/db/\u00e9": b"1", "/db-a": b"2"}
TREE = {path: Znode(data, Stat(*[0] * 11)) for path, data in FILES.items()}
NOW = release_of(TREE)
OLD = Release("0ld", 1)


@pytest.fixture
def ensemble():
    made = ServedEnsemble.led(1)
    client = made.client(1)
    reports = [
        ReaderReport("a", NOW),
        ReaderReport("b", OLD),
        ReaderReport("c", OLD, NOW, ("too\nsmall",), host="web-1", pid=7),
        ReaderReport("d", release_of(TREE, is_subtree=False)),
        ReaderReport("e"),
    ]
    for path, data in FILES.items():
        client.create(f"/app{path}".rstrip("/"), data)
    for path in ("/app.coord-readers", "/app/db.coord-readers", f"/app/{PREFIX}{'0' * 32}"):
        client.create(path, b"1")
    client.create("/app/worker", b"", flags=1)
    client.create("/app.coord-readers/odd", b'{"refused": 3}', flags=1)
    for each in reports:
        data = json.dumps(attrs.asdict(each)).encode()
        client.create(f"/app.coord-readers/{each.name}@1", data, flags=1)
    made.run(50)
    return made


def listed(ensemble, authorization=b""):
    (found,) = Visitor(console(ensemble, 1), authorization).told("readers")["configurations"]
    return found


def test_readers_in_trouble_come_first(ensemble):
    found = listed(ensemble)
    assert (found["path"], found["release"]) == ("/app", NOW.digest)
    assert [f"{each['name']} {each['standing']}" for each in found["readers"]] == [
        *("c refuses", "b behind", "e behind", "odd unknown", "a uses", "d uses")
    ]
    assert found["readers"][0]["problems"] == ["too", "small"]
    assert (found["readers"][0]["host"], found["readers"][0]["pid"]) == ("web-1", 7)


def test_a_user_gets_no_digest_of_what_it_may_not_read(ensemble):
    ensemble.client(1).send(OpCode.CREATE, CreateRequest("/app/secret", b"1", BOBS, 0))
    ensemble.run(20)
    assert (listed(ensemble)["release"], listed(ensemble)["counts"]["unknown"]) == (None, 3)
    assert listed(ensemble, b"digest bob:secret")["counts"]["behind"] == 4


@pytest.mark.parametrize("limit", ["SLICE_NAMES", "HASHED_BYTES_MAX"])
def test_a_large_subtree_is_not_hashed(ensemble, monkeypatch, limit):
    monkeypatch.setattr(f"coord.core.console.readers.{limit}", 3)
    assert listed(ensemble)["release"] is None


def test_a_reader_that_may_not_read_all_files_is_not_called_behind(ensemble):
    report = ReaderReport("f", release_of(TREE, unreadable=["/db"]))
    data = json.dumps(attrs.asdict(report)).encode()
    ensemble.client(1).create("/app.coord-readers/f@1", data, flags=1)
    ensemble.run(20)
    (row,) = (each for each in listed(ensemble)["readers"] if each["name"] == "f")
    assert row["standing"] == "unknown"
