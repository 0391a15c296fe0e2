"""A replica's own status figures: majority lag, TLS clients, counter resets and warnings."""

import json

from coord.core.status.admin_pages import page
from coord.core.status.diagnosis import VOTER_LOST, WELL, diagnose
from coord.core.status.four_letter_words import answer
from coord.core.status.quorums import majority_lag
from coord.core.status.status import Status
from tests.replica.ensemble import ServedEnsemble
from tests.status.moments import exported
from tests.status.rows import reports, row_of


def test_committed_entries_that_no_majority_has_yet_are_exported():
    """With a replication quorum of 1, `coord_majority_lag` counts commits that no majority has."""
    ensemble = ServedEnsemble.led(3, "simple L=3 R=1")
    leader = ensemble.leader
    client = ensemble.client(leader)
    assert exported(ensemble) == (0, 0)
    ensemble.pause(*ensemble.followers)
    before = ensemble[leader].node.commit_index
    for number in range(5):
        client.create(f"/{number}")
        ensemble.run(25)
    assert ensemble[leader].node.commit_index - before == 5
    assert exported(ensemble) == (5, 5)
    ensemble.resume()
    ensemble.run(500)
    assert exported(ensemble) == (0, 0)
    assert all(majority_lag(ensemble[number].node) == 0 for number in (1, 2, 3))


def test_an_entry_decided_by_a_fast_quorum_is_on_a_majority():
    ensemble = ServedEnsemble.led(5, "simple L=3 R=3 F=4")
    client = ensemble.client(ensemble.followers[0])
    for number in range(20):
        client.create(f"/{number}")
        ensemble.run(10)
        assert exported(ensemble) == (0, 0)


def test_clients_over_tls_are_listed_apart():
    ensemble = ServedEnsemble.led(1)
    plain = ensemble.client(1)
    secure = ensemble.client(1)
    secure.is_secure = True
    told = json.loads(page("/commands/cons", Status(ensemble[1].replica)).body)
    kinds = ("connections", "secure_connections")
    found = [[each["session_id"] for each in told[kind]] for kind in kinds]
    assert found == [[f"0x{each.connection.session_id:x}"] for each in (plain, secure)]


def test_a_reset_clears_the_words_figures_and_not_the_metrics():
    ensemble = ServedEnsemble.led(1)
    ensemble.client(1).create("/a")
    ensemble.run(100)

    def told(word: str) -> object:
        ensemble[1].replica.reset_counts(word)
        return answer(word, Status(ensemble[1].replica))

    before = told("mntr"), page("/metrics", Status(ensemble[1].replica))
    assert b"\nReceived: 0\n" not in told("srvr")
    assert (told("crst"), told("srst")) == (b"Connection stats reset.\n", b"Server stats reset.\n")
    assert b"\nReceived: 0\nSent: 0\n" in told("srvr")
    assert b"recved=0,sent=0" in told("cons")
    assert (told("mntr"), page("/metrics", Status(ensemble[1].replica))) == before


def test_contact_with_another_ensemble_warns_and_fails_only_the_strict_status_check():
    replica = ServedEnsemble.led(1)[1].replica
    replica.links.foreign[2] = replica.now_ms
    row = row_of(Status(replica))
    assert row["coord_warnings"] == "1"
    assert "replica 2 of another ensemble" in row["coord_warning_1"]
    assert diagnose(reports([row])).status_for(1, strict=True) == VOTER_LOST
    assert diagnose(reports([row])).status_for(1) == WELL
