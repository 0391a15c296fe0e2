"""`coord rescue`: what it asks of the other replicas, and what it prints."""

from contextlib import closing
from types import SimpleNamespace

import attrs
import pytest

from coord.cli.data.rescue import _ask_others, _to_stop_first, rescue
from coord.core.consensus.configuration import Configuration, shown_number
from coord.core.consensus.epochs import make_epoch
from coord.server.backups.restore import Rescue
from coord.server.storage.quarantine import Cause, impose
from coord.server.storage.storage import Storage
from tests.backups.restores import survivor
from tests.cli.others import others_say, run
from tests.status.rows import report
from tests.storage.samples import persist, spoil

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
        ({"coord_serving": "0", "coord_behind": "1"}, "", 1, "follows a leader, so no rescue"),
    ],
)
def test_a_rescue_needs_consent_and_no_objection(survivor, monkeypatch, told, typed, status, words):
    before = ensemble_of(survivor)
    asked = others_say(monkeypatch, rescue, told and told | {"coord_ensemble": before})
    done = run(rescue, "--" if typed else "--yes", survivor, typed=typed)
    assert (done.exit_code, words in done.output) == (status, True), done.output
    assert (ensemble_of(survivor) == before) == bool(status)
    assert ("the old data are kept in " in done.output) == (status == 0)
    assert len(asked) == 2


def test_a_rescue_asks_with_tls_and_weighs_only_what_the_others_have_stored(survivor, monkeypatch):
    def said_by(_address, tls):
        return report(told if tls == "context" else {})

    with closing(Rescue(survivor)) as found:
        own = found.survivor
    told = {"coord_ensemble": ensemble_of(survivor), "coord_epoch": str(own.epoch + 1)}
    told |= {"coord_adopted_epoch": str(own.epoch), "coord_commit_index": "1"}
    monkeypatch.setattr("coord.cli.data.rescue.tls_of_environment", lambda: "context")
    monkeypatch.setattr("coord.cli.data.rescue.said_by", said_by)
    for more, status in ((1, 1), (0, 0)):
        told["coord_durable_index"] = str(own.last_index + more)
        assert run(rescue, survivor, "--yes").exit_code == status


def test_a_rescue_shows_the_epoch_as_status_does_and_warns_of_copies(survivor, monkeypatch):
    others_say(monkeypatch, rescue, None)
    with closing(Storage.open(survivor, 1)) as storage:
        epoch, last = make_epoch(11, 2), storage.log.last_index
        hard = attrs.evolve(storage.log.hard, promised=epoch, current_epoch=epoch)
        storage.log.write([persist(hard=hard)])
    impose(survivor, Cause.OLDER_COPY, "a peer knew better")
    before, after = run(rescue, survivor, "--yes").output.split("done;")
    assert f"\nepoch 11, last entry {last}, leader 2: " in before
    assert "a peer knew better. Rescue it only if no newer data are left" in before
    assert "if this folder is a copy, start no replica on it" in after


def test_a_rescue_does_not_ask_a_member_without_a_client_address(survivor, monkeypatch):
    asked = others_say(monkeypatch, rescue, None)
    with closing(Rescue(survivor)) as found:
        configuration = found.survivor.configuration
    first, second, third = configuration.members
    members = first, attrs.evolve(second, client_address=""), third
    own = SimpleNamespace(replica=1, configuration=attrs.evolve(configuration, members=members))
    assert f"  replica 2 (peer address {second.peer_address})" in _to_stop_first(_ask_others(own))
    assert asked == [third.client_address]


def test_rescue_also_queries_a_voter_whose_removal_is_unfinished(survivor, monkeypatch):
    others_say(monkeypatch, rescue, None)
    with closing(Rescue(survivor)) as found:
        before = found.survivor.configuration
    changing = attrs.evolve(before, members=before.members[:2]).after(before, 9)
    answers = _ask_others(SimpleNamespace(replica=1, configuration=changing))
    assert [member.id for member in answers] == [2, 3]


@pytest.mark.parametrize("told", [None, {}, {"coord_ensemble": "2e", "coord_serving": "1"}])
@pytest.mark.parametrize(("option", "step"), [("--yes", "done;"), ("--", "Create a new ensemble")])
def test_rescue_lists_the_voters_to_stop_before_it_asks_or_writes(
    survivor, monkeypatch, told, option, step
):
    asked = others_say(monkeypatch, rescue, told)
    before, _after = run(rescue, option, survivor, typed="n\n").output.split(step)
    assert f"replica 2 at {asked[0]}" in before
    assert f"replica 3 at {asked[1]}" in before
    assert ("Stop that ensemble first" if told else "Stop them first") in before


def test_a_rescue_names_a_damaged_entry_and_the_uncommitted_one_before_it(survivor, monkeypatch):
    others_say(monkeypatch, rescue, None)
    with closing(Storage.open(survivor, 1)) as storage:
        last = storage.log.last_index
    spoil(survivor, last)
    done = run(rescue, survivor, "--yes")
    assert (done.exit_code, f"lost: entry {last}, which is damaged" in done.output) == (0, True)
    assert f"acknowledged: entries {last - 1} to {last - 1}" in done.output
