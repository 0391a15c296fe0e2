"""Under random writes, the history read from a backup matches the states that a replica had.

The backup is a folder of `coord backup --follow`. Reading a znode's history from it skips the
logged writes that seem irrelevant to that znode, which must change no result.
"""

import random
from contextlib import suppress

import pytest

from coord.base import jute
from coord.base.wire.errors import ZooKeeperError
from coord.base.wire.numbers import OpCode
from coord.base.wire.records import StatRecord
from coord.base.wire.requests import PlaceRequest
from coord.base.wire.reservations import Act, ChangeReservationRequest, ReserveRequest
from coord.core.operations.machine import StateMachine
from coord.core.operations.sessions import ElapseRequest, Internal, SessionRequest
from coord.core.operations.slices import BUDGET, Budget, descend
from coord.server.history import recorder
from coord.server.history.changes import ZnodeVersion
from tests.history.folders import FollowedNight
from tests.history.random_workloads import PATHS, live_through
from tests.operations.shell import OPEN

pytestmark = pytest.mark.costly


def states_in(store):
    return {path.decode(): ZnodeVersion.of(record) for path, record in descend(store, b"/")}


class VersionWitness:
    """Notes the znodes that each log entry has changed, as the replica's store has them."""

    def __init__(self, machine):
        self.machine = machine
        self.apply = machine.apply
        self.states = states_in(machine.store)
        self.seen = {}
        machine.apply = self.watch

    def watch(self, payload, audience):
        self.apply(payload, audience)
        before = self.states
        self.states = states_in(self.machine.store)
        for path in before | self.states:
            if before.get(path) != self.states.get(path):
                self.seen[self.machine.zxid, path] = self.states.get(path)


def require_same(night, witness):
    for path, is_recursive in [*((each, False) for each in PATHS), ("/a/a", True), ("/b", True)]:
        told = {}
        first = {}
        for each in night.changes(path, is_recursive=is_recursive):
            if each.action != "found in a backup":
                first.setdefault((each.zxid, each.path), each.before)
                told[each.zxid, each.path] = each.after
        below = (f"{path}/",) if is_recursive else ()
        assert {key: state for key, state in told.items() if state != first[key]} == {
            key: state
            for key, state in witness.seen.items()
            if key[1] == path or key[1].startswith(below)
        }


@pytest.mark.parametrize("seed", range(12))
def test_the_history_is_what_the_replica_went_through(tmp_path, monkeypatch, seed):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    budget = Budget(1, 1, 2000) if seed % 2 else BUDGET  # sessions end in slices
    monkeypatch.setattr(recorder, "BUDGET", budget)
    chance = random.Random(seed)
    night = FollowedNight(tmp_path, "create /a; create /b")
    logged = night.replica.server.machine
    logged._machine = StateMachine(logged.store, budget=budget)
    witness = VersionWitness(logged)
    live_through(night, chance, chance.choice([30, 80, 200]))
    while logged.ending:
        night.replica.server.internal(Internal.SWEEP, SessionRequest(next(iter(logged.ending))))
    night.add_log()
    require_same(night, witness)
    night.close()


def reserve_at_random(night, chance, paths):
    server = night.replica.server
    client = night.replica.connection(4)
    path = chance.choice(paths)
    key = chance.choice([b"a", b"b"])
    time_ms = chance.randrange(3)
    with suppress(ZooKeeperError):
        if chance.random() < 0.6:
            client.ask(OpCode.RESERVE, ReserveRequest(path, b"", OPEN, key, 3, time_ms))
        else:
            change = ChangeReservationRequest(path, key, 0, chance.choice([*Act]), time_ms)
            client.ask(OpCode.CHANGE_RESERVATION, change)
    server.internal(Internal.ELAPSE, ElapseRequest(server.machine.zxid, chance.randrange(2)))


@pytest.mark.parametrize("seed", range(6))
def test_replayed_history_matches_the_replica_with_reservations_before_and_after_the_backup(
    tmp_path, monkeypatch, seed
):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    chance = random.Random(seed)
    night = FollowedNight(tmp_path, "create /a; create /b")
    for _ in range(5):
        reserve_at_random(night, chance, PATHS)
    night.add_log()
    night.back_up()
    night.writer.keep(1)
    witness = VersionWitness(night.replica.server.machine)
    paths = chance.sample(PATHS, 2)
    for _ in range(20):
        reserve_at_random(night, chance, paths)
        live_through(night, chance, seed % 3)
    night.add_log()
    require_same(night, witness)
    night.close()


def test_a_migration_moves_the_zxids_ahead(tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    night = FollowedNight(tmp_path)
    night.run("auth digest super:test; create /p")
    stat = jute.encode(StatRecord(900, 950, 1, 2, 7, 0, 0, 0, 1, 0, 900))
    night.replica.connection(1).ask(OpCode.PLACE, PlaceRequest("/p/new", b"p", OPEN, stat, 0, 0))
    night.run("set /app a")
    assert night.told("/p/new") == ["created 7 p"]
    assert night.changes("/app")[-1].zxid == 951
    night.close()
