"""The console's search below znodes with many children."""

import random

import pytest

from coord.base.wire.opcodes import OpCode
from coord.base.wire.requests import CreateRequest
from coord.core.console import search
from coord.core.status.admin_pages import AdminRequest
from tests.console.visitors import BOBS, Visitor, console
from tests.replica.ensemble import ServedEnsemble

NAMES = [f"n{number:04}" for number in range(6000)]


@pytest.fixture(scope="module")
def anybody():
    """An anonymous console visitor, on a tree where /flat and /deep have 6,000 children each.

    The children are created in random order. /deep also has one grandchild.
    """
    ensemble = ServedEnsemble.led(1)
    client = ensemble.client(ensemble.leader)
    for parent in ("/flat", "/deep"):
        client.create(parent)
        for number, name in enumerate(random.Random(1).sample(NAMES, len(NAMES))):
            client.create(f"{parent}/{name}")
            if number % 500 == 0:
                ensemble.run(50)
                client.take()
    client.create("/deep/n5999/Needle")
    client.send(OpCode.CREATE, CreateRequest("/secret", b"", BOBS, 0))
    ensemble.run(500)
    return Visitor(console(ensemble, ensemble.leader))


def answers(visitor, path, text):
    told = [visitor.told("search", path=path, text=text)]
    while told[-1]["after"]:
        told.append(visitor.told("search", path=path, text=text, after=told[-1]["after"]))
    return told


@pytest.mark.parametrize("limit", [700, search.LOOKED_AT_MAX])
@pytest.mark.parametrize(("parent", "count"), [("/flat", 6000), ("/deep", 6001)])
def test_every_child_is_looked_at_once(anybody, monkeypatch, parent, count, limit):
    monkeypatch.setattr(search, "LOOKED_AT_MAX", limit)
    told = answers(anybody, parent, "99")
    found = [path for each in told for path in each["found"]]
    assert found == [f"{parent}/{name}" for name in NAMES if "99" in name]
    assert sum(each["looked_at"] for each in told) == count


def test_a_search_finds_znodes_below_the_last_child(anybody):
    [told] = answers(anybody, "/", "needle")
    assert (told["found"], told["too_wide"]) == (["/deep/n5999/Needle"], [])


def test_an_answer_ends_after_a_wide_znode_and_not_as_it_enters_one(anybody, monkeypatch):
    monkeypatch.setattr(search, "FINISHED_MAX", 1000)
    assert [each["after"] for each in answers(anybody, "/", "none")] == ["/flat", "/secret", ""]


def test_a_search_reports_what_it_has_skipped(anybody, monkeypatch):
    monkeypatch.setattr(search, "LISTED_MAX", 4000)
    told = answers(anybody, "/", "none")
    assert {path for each in told for path in each["too_wide"]} == {"/deep", "/flat"}
    assert sum(each["closed"] for each in told) == 1


@pytest.mark.parametrize(("parent", "steps"), [("/flat", 3), ("/deep", 60)])
def test_clients_are_served_during_a_search(anybody, parent, steps):
    request = AdminRequest("/console/search", f"path={parent}&text=none")
    assert len([*anybody.console.page(request)]) >= steps


def test_very_long_names_make_more_steps_and_more_answers(monkeypatch):
    monkeypatch.setattr(search, "LOOKED_AT_BYTES_MAX", 1_000_000)
    ensemble = ServedEnsemble.led(1)
    client = ensemble.client(ensemble.leader)
    paths = [f"/{number:02}{'x' * 200_000}" for number in range(40)]
    for path in random.Random(1).sample(paths, len(paths)):
        client.create(path)
        ensemble.run(20)
        client.take()
    visitor = Visitor(console(ensemble, ensemble.leader))
    assert len([*visitor.console.page(AdminRequest("/console/search", "text=none"))]) >= 2
    told = answers(visitor, "/", "x")
    assert [path for each in told for path in each["found"]] == paths
    assert max(len(each["found"]) for each in told) == 5


@pytest.mark.parametrize("text", ["/deep/n5999", " /DEEP/n5999/ ", "eep/n5999"])
def test_a_text_with_a_slash_is_the_end_of_a_path(anybody, text):
    assert [path for each in answers(anybody, "/", text) for path in each["found"]] == [
        "/deep/n5999"
    ]
