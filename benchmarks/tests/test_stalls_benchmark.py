"""The `stalls` benchmark really stalls the servers' disks, and exits with the right status.

A lost lock, a lost connection or an election gives status 1 with coord, but not with ZooKeeper.
"""

import logging

import pytest

from benchmarks import stalls
from tests.support.runs import KINDS
from tests.support.servers import zookeeper_missing
from tests.support.stalling_disks import disks_missing


@pytest.fixture(autouse=True)
def needs_disks_and_zookeeper():
    if reason := disks_missing() or zookeeper_missing():
        pytest.skip(reason)


@pytest.mark.zookeeper
def test_a_short_stall_of_all_disks_pauses_the_writes_of_both_systems(monkeypatch, capsys):
    monkeypatch.setitem(stalls.ROWS, "all", stalls.ROWS["all"]._replace(seconds=2))
    monkeypatch.setattr(stalls, "TICK_MS", None)  # servers with long timeouts
    monkeypatch.setattr(stalls, "SPREAD_S", 0)
    monkeypatch.setattr(stalls, "AFTERMATH_S", 0)
    assert stalls.main(["--rows", "all", "--holders", "1"]) == 0
    _headings, title, *lines = capsys.readouterr().out.splitlines()
    assert title == "all: all disks, 2 s"
    for kind, line in zip(KINDS, lines, strict=True):
        *counts, _read_s, write_s = line.split()
        assert counts == [kind, "0", "0", "0"]
        assert float(write_s) >= 1
    assert not logging.getLogger("coord.client").handlers  # one would alter later tests' log lines


@pytest.mark.parametrize("harm", ["locks", "connections", "elections"])
def test_only_a_harm_with_coord_gives_status_1(monkeypatch, harm):
    cost = stalls.StallCost(0, 0, 0, 0.1, 0.1)._replace(**{harm: 1})
    monkeypatch.setattr(stalls, "measure", lambda *_arguments: cost)
    assert stalls.main(["--servers", "coord"]) == 1
    assert stalls.main(["--servers", "zookeeper"]) == 0
