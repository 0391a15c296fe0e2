"""Work that takes many entries, such as deleting a large session's znodes or counting a quota.

The leader finishes that work, and requests that do not depend on it are served meanwhile. Other
tests check how much a replica takes on at once: entries to apply, costly reads and pipelined
writes.
"""

from functools import partial
from struct import pack
from types import SimpleNamespace

import pytest

from coord.base import jute
from coord.base.wire import requests as r
from coord.base.wire.numbers import CreateFlag, OpCode
from coord.base.wire.reservations import Act, ChangeReservationRequest, ReserveRequest
from coord.core.operations.slices import Budget
from coord.core.replica.clients.back_pressure import TOUCHED_BYTES_MAX
from coord.core.replica.clients.origin import Origin
from coord.core.replica.driver_interface import ClientLimits
from coord.core.replica.writes.long_steps import LAGGING_EVERY_MS, NOTICE_MS, LongSteps
from coord.core.state.record import data_of
from tests.replica.ensemble import ServedEnsemble
from tests.replica.served import OPEN, Served

SMALL = Budget(session=4, entry=2, counted=4)
MANY = 100
LIST_A = r.GetChildrenRequest("/a", watch=False)
QUOTA = "/zookeeper/quota/a"


def filled(*arguments, **plan):
    """Return an ensemble, and a follower's client that owns `MANY` ephemeral znodes."""
    ensemble = ServedEnsemble.led(*arguments, budget=SMALL, **plan)
    owner = ensemble.client(ensemble.followers[0])
    owner.create("/a")
    for number in range(MANY):
        owner.create(f"/a/{number}", b"abc", CreateFlag.EPHEMERAL)
    ensemble.run(200)
    assert len(owner.replies()) == MANY + 1
    return ensemble, owner


@pytest.mark.parametrize("quorums", ["majority", "simple L=2 R=2 F=3"])
@pytest.mark.parametrize("is_leader_lost", [False, True])
def test_a_close_is_answered_when_its_last_znode_is_gone_and_others_go_on(quorums, is_leader_lost):
    ensemble, owner = filled(3, quorums)
    machine = owner.served.clients.machine
    other = ensemble.client(owner.served.id)
    watcher = ensemble.client(owner.served.id)
    for number in range(MANY):
        watcher.exists(f"/a/{number}", watch=True)
    watcher.replies()
    close = owner.send(OpCode.CLOSE_SESSION)
    ensemble.until(lambda: machine.ephemeral_count < MANY)
    write = other.create("/b")
    listing = watcher.send(OpCode.GET_CHILDREN, LIST_A)
    ensemble.until(lambda: machine.store.get(b"/b") is not None)
    assert machine.ephemeral_count > MANY * 3 // 4
    if is_leader_lost:
        ensemble.stop(ensemble.leader)
    ensemble.until(lambda: machine.ephemeral_count <= SMALL.entry)
    assert owner.replies() == []
    ensemble.until(lambda: machine.ephemeral_count == 0)
    assert owner.replies() == [(close, 0, b"")]
    assert owner.is_cut
    assert other.xids() == [write]
    ensemble.run(50)
    *events, reply = watcher.replies()
    assert ([each[0] for each in events], reply) == ([-1] * MANY, (listing, 0, bytes(4)))


def test_writes_under_way_when_a_large_session_ends_are_applied_before_its_first_sweep():
    ensemble, owner = filled(3)
    machine = owner.served.clients.machine
    other = ensemble.client(ensemble.followers[1])
    owner.send(OpCode.CLOSE_SESSION)
    sent = []
    while not other.served.clients.machine.large_ending:
        sent += [other.set("/a", b"x"), other.exists("/a"), other.set("/a", b"y")]
        ensemble.run(1)
    ensemble.run(NOTICE_MS // 2)
    assert machine.ephemeral_count == MANY
    assert other.xids() == sent


def test_a_small_session_that_ends_does_not_wait_for_a_large_one():
    ensemble, owner = filled(3)
    machine = owner.served.clients.machine
    small = ensemble.client(owner.served.id)
    small.create("/lock", flags=CreateFlag.EPHEMERAL)
    ensemble.run(50)
    owner.send(OpCode.CLOSE_SESSION)
    small.send(OpCode.CLOSE_SESSION)
    ensemble.until(lambda: small.is_cut)
    assert machine.store.get(b"/lock") is None
    assert machine.ephemeral_count > MANY * 3 // 4


def test_sweeps_slow_down_while_the_flush_of_the_tree_lags():
    ensemble, owner = filled(3)
    machine = ensemble[ensemble.leader].clients.machine
    machine.store.lags = lambda: True
    owner.send(OpCode.CLOSE_SESSION)
    ensemble.until(lambda: machine.ephemeral_count < MANY)
    ensemble.run(4 * LAGGING_EVERY_MS)
    assert 3 <= (MANY - machine.ephemeral_count) // SMALL.entry <= 5
    del machine.store.lags
    ensemble.run(5 * LAGGING_EVERY_MS)
    assert machine.ephemeral_count == 0


def test_a_replica_that_gets_a_snapshot_midway_ends_as_the_others():
    ensemble, owner = filled(3, flush_every=3)
    machine = owner.served.clients.machine
    away = ensemble.followers[1]
    ensemble.hosts[away].wipe()
    owner.send(OpCode.CLOSE_SESSION)
    ensemble.until(lambda: machine.ephemeral_count < MANY * 3 // 4)
    ensemble.start(away)
    ensemble.until(lambda: bool(ensemble[away].clients.machine.ending))
    ensemble.until(lambda: not machine.ending and ensemble.is_level())
    assert ensemble.counts["snapshot installed"]
    assert ensemble[away].clients.machine.digest == machine.digest


@pytest.mark.parametrize("is_leader_lost", [False, True])
def test_the_current_leader_counts_a_quota_over_many_znodes(is_leader_lost):
    ensemble, owner = filled(3)
    store = owner.served.clients.machine.store
    stats = f"{QUOTA}/zookeeper_stats"
    for path in (QUOTA, f"{QUOTA}/zookeeper_limits", stats):
        owner.create(path)
    ensemble.until(lambda: store.get(stats.encode()) is not None)
    assert data_of(store.get(stats.encode())) == b"count=101,bytes=0"
    if is_leader_lost:
        ensemble.stop(ensemble.leader)
    ensemble.until(lambda: data_of(store.get(stats.encode())) == b"count=101,bytes=300")


def test_a_round_that_has_taken_its_time_leaves_entries_to_the_next_one():
    ensemble, owner = filled(3, busy_ms=0, log_kept=1000)
    late = ensemble.followers[1]
    ensemble.pause(late)
    for number in range(20):
        owner.create(f"/{number}")
        ensemble.run(20)
    ensemble.resume()
    replica = ensemble[late].replica
    ensemble.until(lambda: replica.is_behind)
    before = replica.applied.index
    assert replica.can_go_on
    ensemble[late].round([])
    assert replica.applied.index == before + 1
    ensemble.until(ensemble.is_level)


@pytest.mark.parametrize("is_behind_write", [False, True])
def test_costly_reads_with_short_replies_take_turns(is_behind_write):
    served = Served()
    client = served.attached()
    times = iter(range(1000))
    served.clock = lambda: next(times)  # each read takes 1 ms
    if is_behind_write:
        client.create("/a")
    body = jute.encode(r.GetEphemeralsRequest("/none"))
    client.ask([pack(">ii", xid, OpCode.GET_EPHEMERALS) + body for xid in range(100, 200)])
    served.commit()
    turns = []
    while xids := [xid for xid in client.take() if xid >= 100]:
        turns.append(xids)
        served.clients.now_ms += 1
    assert max(map(len, turns)) == ClientLimits().busy_ms
    assert [xid for turn in turns for xid in turn] == list(range(100, 200))


def test_a_pipeline_of_short_writes_to_large_znodes_makes_several_entries():
    served = Served()
    client = served.attached()
    client.create("/a", bytes(10**6))
    served.commit()
    client.take()
    sent = [client.send(OpCode.SET_ACL, r.SetAclRequest("/a", OPEN, -1)) for _ in range(100)]
    answered = []
    while pending := len(served.clients.origin.pending):
        assert pending <= TOUCHED_BYTES_MAX // 10**6 + 1
        served.commit()
        answered += client.take()
    assert answered == sent


@pytest.mark.parametrize(("lock_bytes", "most"), [(0, 129), (10**6, 17)])
def test_pipelined_reservations_and_releases_are_proposed_in_bounded_batches(lock_bytes, most):
    served = Served()
    client = served.attached()
    client.create("/a", bytes(lock_bytes))
    served.commit()
    client.take()
    keys = [b"%d" % number for number in range(2 * most)]
    reserves = [ReserveRequest("/a", b"", OPEN, key, 1000, 1000) for key in keys]
    releases = [ChangeReservationRequest("/a", key, 0, Act.RELEASE) for key in keys]
    steps = (OpCode.RESERVE, reserves, 5 * len(keys)), (OpCode.CHANGE_RESERVATION, releases, 0)
    for opcode, requests, znodes in steps:
        sent = [client.send(opcode, each) for each in requests]
        answered = []
        while pending := len(served.clients.origin.pending):
            assert pending <= most
            served.commit()
            answered += client.take()
        assert (answered, served.clients.machine.ephemeral_count) == (sent, znodes)


def test_sweeps_are_proposed_only_when_the_last_ones_are_applied():
    origin = Origin(1, 1)
    steps = LongSteps(origin)
    machine = SimpleNamespace(
        ending={7: b""}, large_ending={}, store=SimpleNamespace(lags=lambda: False)
    )
    for number in (1, 2):
        for _ in range(2):
            steps.sweep(machine, 0)
        assert len(origin.pending) == 1
        origin.resolve(1, number)


def test_a_stopped_count_releases_its_state_and_restarts():
    counted = []

    def counting(state: str):
        try:
            while True:
                counted.append(state)
                yield None
        finally:
            counted.append("closed")

    steps = LongSteps(Origin(1, 1))
    for state in ("old", "new"):
        steps.count(SimpleNamespace(counting=partial(counting, state)))
        steps.stop()
    assert counted == ["old", "closed", "new", "closed"]


def test_a_restarted_replica_applies_its_whole_committed_log_in_its_first_round():
    ensemble, owner = filled(3, busy_ms=0, log_kept=1000, flush_every=1000)
    restarted = ensemble.followers[1]
    for number in range(20):
        owner.create(f"/{number}")
        ensemble.run(20)
    ensemble.stop(restarted)
    ensemble.start(restarted)
    life = ensemble[restarted]
    life.round([])
    assert life.replica.applied.index == life.replica.node.commit_index > 10


def test_a_finished_count_makes_way_for_the_next_one():
    origin = Origin(1, 1)
    steps = LongSteps(origin)
    machine = SimpleNamespace(counting=lambda: iter([(b"/a", 1, 2, 3)]))
    for number in (1, 2):
        for _ in range(3):
            steps.count(machine)
        assert (len(origin.pending), steps.counting) == (1, None)
        origin.resolve(1, number)


def test_a_costly_read_counts_even_if_it_fails(served, client):
    times = iter(range(1000))
    served.clock = lambda: next(times)  # each read takes 1 ms
    for _ in range(100):
        client.send(OpCode.GET_CHILDREN, r.GetChildrenRequest("/none", watch=False))
    assert len(client.xids()) == ClientLimits().busy_ms


def test_a_deposed_leader_stops_counting(ensemble):
    leader = ensemble[ensemble.leader].replica
    leader.machine.counting = lambda: (None for _ in range(10**9))
    ensemble.until(lambda: leader._long_steps.counting is not None)
    leader.node.resign()
    ensemble.await_leader(other_than=leader.id)
    assert leader._long_steps.counting is None
