"""`coord rescue`: what it asks of the other replicas, and what it prints."""

from contextlib import closing
from types import SimpleNamespace

import attrs
import pytest

from coord.backups.restore import Rescue
from coord.cli.data.rescue import _objections, rescue
from coord.consensus.configuration import Configuration, shown_number
from coord.storage.storage import Storage
from tests.backups.test_restore import survivor
from tests.cli.others import others_say, run
from tests.storage.samples import spoil

__all__ = ["survivor"]
OTHERS = "then start the others ({}), each with an empty data folder"


def ensemble_of(folder):
    with closing(Storage.open(folder, 1)) as storage:
        return shown_number(Configuration.decode(storage.configuration()).ensemble)


@pytest.mark.parametrize(
    ("told", "typed", "status", "words"),
    [
        (None, "", 0, OTHERS.format("2, 3")),
        (None, "y\n", 0, "kept, though it may never have been acknowledged: entries "),
        (None, "n\n", 1, "ended: 2 sessions, and with them 2 ephemeral znodes"),
        ({}, "", 0, "cannot tell whether replica 3 serves"),
        ({"coord_serving": "0"}, "", 0, "start replica 1 now"),
        ({"coord_serving": "1"}, "", 1, "serves, so no rescue is needed"),
    ],
)
def test_a_rescue_needs_consent_and_no_objection(survivor, monkeypatch, told, typed, status, words):
    before = ensemble_of(survivor)
    asked = others_say(monkeypatch, rescue, told and told | {"coord_ensemble": before})
    done = run(rescue, "--" if typed else "--yes", survivor, typed=typed)
    assert (done.exit_code, words in done.output) == (status, True), done.output
    assert (ensemble_of(survivor) == before) == bool(status)
    assert ("the old data are kept in " in done.output) == (status == 0)
    assert len(asked) == (1 if told and status else 2)


def test_a_rescue_asks_with_tls_and_weighs_only_what_the_others_have_stored(survivor, monkeypatch):
    def said_by(_address, tls):
        return told if tls == "context" else {}

    with closing(Rescue(survivor)) as found:
        own = found.survivor
    told = {"coord_ensemble": ensemble_of(survivor), "coord_epoch": str(own.epoch + 1)}
    told |= {"coord_adopted_epoch": str(own.epoch), "coord_commit_index": "1"}
    monkeypatch.setattr("coord.cli.data.rescue.tls_of_environment", lambda: "context")
    monkeypatch.setattr("coord.cli.data.rescue.said_by", said_by)
    for more, status in ((1, 1), (0, 0)):
        told["coord_durable_index"] = str(own.last_index + more)
        assert run(rescue, survivor, "--yes").exit_code == status


def test_a_rescue_does_not_ask_a_member_without_a_client_address(survivor, monkeypatch):
    asked = others_say(monkeypatch, rescue, None)
    with closing(Rescue(survivor)) as found:
        first, second, third = found.survivor.configuration.members
    members = first, attrs.evolve(second, client_address=""), third
    own = SimpleNamespace(replica=1, configuration=SimpleNamespace(members=members))
    assert ([*_objections(own)], asked) == ([], [third.client_address])


def test_a_rescue_names_a_damaged_entry_and_the_uncommitted_one_before_it(survivor, monkeypatch):
    others_say(monkeypatch, rescue, None)
    with closing(Storage.open(survivor, 1)) as storage:
        last = storage.log.last_index
    spoil(survivor, last)
    done = run(rescue, survivor, "--yes")
    assert (done.exit_code, f"lost: entry {last}, which is damaged" in done.output) == (0, True)
    assert f"acknowledged: entries {last - 1} to {last - 1}" in done.output
