"""What `coord status` says of slow disks, and of replicas that are starved of processor time."""

import re

import pytest

from coord.core.status.diagnosis import WELL, diagnose
from tests.status.rows import replica, reports


def diagnosed(states, **figures):
    """Diagnose an ensemble led by replica 1. `states` has a word for each replica.

    Each word is the name of a gauge that is 1 for that replica, or "unasked".
    """
    usual = {"leader": "1", "starved": "0"}
    rows = [
        replica(i, "leader" if i == 1 else "follower", **usual | {state: "1"}, **figures)
        for i, state in enumerate(states.split(), 1)
        if state != "unasked"
    ]
    return diagnose(reports(rows))


@pytest.mark.parametrize(
    ("states", "finding"),
    [
        ("serving starved serving", "starved: replica 2. .* more processor time"),
        ("starved starved starved", "starved: replicas 1, 2 and 3. .* more processor time"),
        ("serving serving disk_slow", "the disk is very slow at replica 3"),
    ],
)
def test_a_slow_replica_is_named_and_changes_no_exit_status(states, finding):
    verdict = diagnosed(states)
    assert verdict.exit_status == WELL
    assert re.match(finding, verdict.findings[-1])


@pytest.mark.parametrize(
    ("states", "figures", "advice"),
    [
        ("starved serving serving", {}, ["move 2"]),
        ("starved starved serving", {}, ["move 3"]),
        ("starved disk_slow serving", {}, ["move 3"]),
        ("starved behind serving", {}, []),
        ("starved tree_stale serving", {}, ["move 3"]),
        ("starved serving serving", {"leader_sites": "a", "site_3": "a"}, ["move 3"]),
        ("starved serving serving", {"lossy": "1_2"}, ["move 3"]),
        ("starved serving serving", {"round_trip_ms_1_3": "1"}, ["move 3"]),
        ("starved unasked unasked", {}, ["move"]),
        ("starved starved starved serving", {}, []),  # replica 4 has no vote
        ("starved disk_hangs serving", {}, []),
        ("starved serving serving", {"lossy": "2_3"}, []),
        ("starved serving", {"counting": "1 2", "quorums": "simple L=3 R=1"}, []),
        ("starved serving", {"counting": "1 2"}, []),
        ("starved serving serving", {"quorums": "simple L=1 R=3"}, []),
        ("serving starved serving", {}, []),
    ],
)
def test_a_starved_leader_is_to_be_moved_only_where_that_helps(states, figures, advice):
    said = " ".join(diagnosed(states, **figures).findings)
    assert re.findall(r"`coord leader (move ?\d*)`", said) == advice
    assert ("pins the leader" in said) == bool(advice)


def test_a_replica_of_an_older_release_is_not_called_unstarved():
    rows = [replica(1, "leader", leader="1", starved="1"), replica(2), replica(3)]
    assert "leader move" not in diagnose(reports(rows)).findings[-1]
