"""How the state machine applies entries: repeated writes, determinism, and corrupted requests."""

import itertools
import random
from collections.abc import Iterable

import attrs
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from coord.base import jute
from coord.base.wire import requests as r
from coord.base.wire.errors import ZooKeeperError
from coord.base.wire.multi import MultiOperation, MultiRequest
from coord.base.wire.numbers import OpCode
from coord.base.wire.records import Acl, Id
from coord.core.operations import batch
from coord.core.operations.context import Caller
from coord.core.operations.machine import StateMachine
from coord.core.operations.sessions import AttachRequest, Internal
from coord.core.operations.table import ANSWERS, LAYOUTS
from coord.core.state.dict_store import DictStore
from coord.core.state.tree import recompute_digest
from tests.operations.server import ADDRESS, SETTINGS, TIME_MS, RecordingAudience, founded
from tests.operations.shell import OPEN, MachineShell

ATTACH = batch.encode_operation(
    batch.operation_head(0, 0, ()),
    batch.encode_request(Internal.ATTACH, jute.encode(AttachRequest(0, b"", 4000))),
)
HEAD = batch.operation_head(1, 1, (ADDRESS,))


def operation(opcode: OpCode, request: object, head: bytes = HEAD) -> bytes:
    return batch.encode_operation(head, batch.encode_request(opcode, jute.encode(request)))


def create(path: str, flags: int = 0) -> bytes:
    return operation(OpCode.CREATE, r.CreateRequest(path, b"x", OPEN, flags))


def entry(*bundles: bytes) -> bytes:
    return batch.encode_entry(TIME_MS, bundles)


def outcomes(audience: RecordingAudience) -> list[tuple]:
    """Return a tuple for each write that the state machine has applied, even with an error.

    It has the proposing replica's id and start number, the write's number, its zxid and its error.
    """
    return [each[1:6] for each in audience.heard if each[0] == "applied"]


def begun() -> StateMachine:
    """Return a new state machine with one session, which the first write of replica 1 opened."""
    machine = founded()
    machine.apply(entry(batch.encode_bundle(1, 1, 1, [ATTACH])), RecordingAudience())
    return machine


def test_an_entry_has_the_documented_layout_and_round_trips():
    operation = batch.encode_operation(batch.operation_head(1, 2, ()), b"\0\0\0\5body")
    assert operation == bytes.fromhex(
        "0000001a" "0000000000000001" "00000002" "0004" "00000000" "00000005"
    ) + b"body"  # fmt: skip
    bundle = batch.encode_bundle(3, 4, 5, [operation])
    assert bundle == bytes.fromhex("03000000040000000000000005000000010000001e") + operation
    assert batch.count_in(bundle) == 1
    entry = batch.encode_entry(6, [bundle])
    assert entry == bytes.fromhex("0000000000000006") + bundle
    assert batch.time_of(entry) == 6
    (found,) = batch.bundles_of(entry)
    assert (found.replica, found.start, found.first, found.size) == (3, 4, 5, 1)
    assert (found.at, found.end) == (8 + 21, len(entry))
    assert batch.operation_at(entry, found.at) == (1, 2, bytes(4), 5, len(entry) - 4, len(entry))


A, B, SEQUENTIAL, ORPHAN = create("/a"), create("/b"), create("/s-", 2), create("/no/a")
EXACTLY_ONCE = {
    "writes follow one another": [(1, 1, 2, [A, B], [(2, 2, 0), (3, 3, 0)])],
    "what is done is skipped": [(1, 1, 2, [SEQUENTIAL], [(2, 2, 0)]), (1, 1, 2, [SEQUENTIAL], [])],
    "only what is new is applied": [(1, 1, 2, [A], [(2, 2, 0)]), (1, 1, 2, [A, B], [(3, 3, 0)])],
    "what would leave a gap is skipped": [(1, 1, 3, [A], []), (1, 1, 2, [A], [(2, 2, 0)])],
    "a newer start begins with one": [(1, 9, 2, [A], []), (1, 9, 1, [A], [(1, 2, 0)])],
    "an older start is over": [(1, 2, 1, [A], [(1, 2, 0)]), (1, 1, 2, [B], []), (1, 1, 1, [B], [])],
    "replicas count by themselves": [(200, 5, 1, [A], [(1, 2, 0)]), (1, 1, 2, [B], [(2, 3, 0)])],
    "what failed is done": [(1, 1, 2, [ORPHAN], [(2, 2, -101)]), (1, 1, 2, [A], [])],
    "an empty one is nothing": [(1, 1, 2, [], []), (1, 2, 1, [], []), (1, 1, 2, [A], [(2, 2, 0)])],
}
"""For each case, a list of bundles (replica, start, first, operations, accepted writes).

An accepted write is (its number, zxid, error).
"""


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("title", EXACTLY_ONCE)
def test_a_write_is_applied_once(title, restarts):
    machine = begun()
    for replica, start, first, operations, accepted in EXACTLY_ONCE[title]:
        audience = RecordingAudience()
        machine.apply(entry(batch.encode_bundle(replica, start, first, operations)), audience)
        assert outcomes(audience) == [(replica, start, *each) for each in accepted]
        if accepted:
            assert machine.origin(replica) == (start, accepted[-1][0])
            assert machine.zxid == accepted[-1][1]
        if restarts:
            machine = StateMachine(machine.store)
    assert machine.origin(7) == (0, 0)


def test_the_state_is_empty_before_the_first_configuration():
    machine = StateMachine(DictStore())
    assert not machine.is_founded
    assert (machine.zxid, machine.node_count, machine.origin(1)) == (0, 0, (0, 0))
    machine = founded()
    assert machine.is_founded
    assert (machine.zxid, machine.node_count, machine.time_ms) == (0, 4, TIME_MS)
    assert machine.digest == recompute_digest(machine.store)


def test_a_write_reports_its_changes_then_a_sessions_end_then_its_outcome():
    machine = founded()
    audience = RecordingAudience()
    close = operation(OpCode.CLOSE_SESSION, r.CloseSessionRequest())
    machine.apply(entry(batch.encode_bundle(1, 1, 1, [ATTACH, create("/e", 1), close])), audience)
    kinds = [each[0] for each in audience.heard]
    created = ["changed", "changed", "applied"]
    assert kinds == ["attached", "applied", *created, "changed", "changed", "ended", "applied"]


# Random writes, from a seed.

NAMES = ["a", "b", "c"]
ACLS = [
    OPEN,
    (Acl(1, Id("world", "anyone")),),
    (Acl(31, Id("auth", None)),),
    (Acl(31, Id("ip", "127.0.0.1")), Acl(31, Id("ip", "127.0.0.1"))),
    (),
    None,
]


def random_request(rng: random.Random, depth: int = 0) -> tuple[OpCode, object]:
    path = "/" + "/".join(rng.choices(NAMES, k=rng.choice([1, 1, 1, 2, 2, 3])))
    path = rng.choice([path] * 20 + ["/", "", "x", path + "/", path + "\0", "/zookeeper/config"])
    data = rng.choice([None, b"", b"x", b"y" * 50])
    version, acl = rng.choice([-1, -1, -1, 0, 1, -2]), rng.choice(ACLS[:1] * 10 + ACLS)
    flags = rng.choice([0, 0, 0, 1, 2, 3, 4, 5, 6, 7, -1])
    plain = [
        (OpCode.CREATE, r.CreateRequest(path, data, acl, flags)),
        (OpCode.CREATE, r.CreateRequest(path, data, acl, 0)),
        (OpCode.CREATE2, r.CreateRequest(path, data, acl, rng.choice([0, 1, 2, 3]))),
        (OpCode.CREATE_CONTAINER, r.CreateRequest(path, data, acl, 4)),
        (OpCode.CREATE_TTL, r.CreateTtlRequest(path, data, acl, 5, rng.choice([-1, 0, 1, 1000]))),
        (OpCode.DELETE, r.DeleteRequest(path, version)),
        (OpCode.SET_DATA, r.SetDataRequest(path, data, version)),
    ]
    if depth:
        return rng.choice([*plain, (OpCode.CHECK, r.CheckRequest(path, version))])
    if rng.random() < 0.02:
        return OpCode.CLOSE_SESSION, r.CloseSessionRequest()
    parts = [random_request(rng, 1) for _ in range(rng.randint(0, 4))]
    return rng.choice(
        [
            *plain,
            *plain,
            (OpCode.SET_ACL, r.SetAclRequest(path, acl, version)),
            (OpCode.MULTI, MultiRequest(tuple(MultiOperation(*part) for part in parts))),
        ]
    )


def random_operations(seed: int, count: int = 150) -> list[bytes]:
    """Return random writes of a few sessions, some with a wrong session or connection number."""
    rng = random.Random(seed)
    operations = [ATTACH] * 3
    for _ in range(count):
        if rng.random() < 0.05:
            operations.append(ATTACH)
            continue
        if rng.random() < 0.1:  # several creates in a row under one parent
            operations += [create(rng.choice(["/s", "/a/s"]), rng.choice([0, 2, 3]))] * 5
        opcode, request = random_request(rng)
        identities = rng.choice([(), (ADDRESS,), (ADDRESS, Id("digest", "bob:x"))])
        head = batch.operation_head(rng.randint(1, 8), rng.choice([1] * 9 + [2]), identities)
        operations.append(operation(opcode, request, head))
    return operations


def applied(operations: list[bytes], cuts: Iterable[int]) -> tuple[StateMachine, RecordingAudience]:
    """Apply the operations to a new machine, split into log entries at the indexes `cuts`."""
    machine, audience = founded(), RecordingAudience()
    for first, last in itertools.pairwise([0, *sorted(set(cuts)), len(operations)]):
        machine.apply(entry(batch.encode_bundle(1, 1, first + 1, operations[first:last])), audience)
    return machine, audience


@pytest.mark.parametrize("seed", range(8))
def test_the_same_entries_give_the_same_state_and_results_however_they_are_cut(seed):
    print(f"seed {seed}")
    operations = random_operations(seed)
    one, heard = applied(operations, [])
    everywhere = range(1, len(operations))
    for cuts in (random.Random(seed).sample(everywhere, 30), everywhere):
        other, heard_too = applied(operations, cuts)
        assert one.digest == other.digest
        assert heard.heard == heard_too.heard
    assert one.store.__dict__["_nodes"] == other.store.__dict__["_nodes"]
    assert recompute_digest(one.store) == one.digest
    # Not everything fails, and not everything succeeds.
    errors = [each[4] for each in outcomes(heard)]
    assert 20 < sum(error == 0 for error in errors) < len(errors)


# When children are created in a row, the parent's record is written only once for all of them.
class ReadingAudience(RecordingAudience):
    """Reads the root's Stat right after each write is applied, as a pipelining client would."""

    def __init__(self, shell: MachineShell) -> None:
        super().__init__()
        self.shell = shell
        self.seen: list[str] = []

    def write_applied(self, replica, start, n, zxid, error, body) -> None:
        self.seen.append(self.shell.run("stat / num_children,cversion,pzxid"))


def test_a_read_between_two_creates_sees_the_first():
    shell = MachineShell()
    machine, reader = shell.server.machine, ReadingAudience(shell)
    twice = (MultiOperation(OpCode.CREATE, r.CreateRequest("/m", b"", OPEN, 0)),) * 2
    operations = [A, B, A, operation(OpCode.MULTI, MultiRequest(twice)), SEQUENTIAL]
    machine.apply(entry(batch.encode_bundle(1, 1, 2, operations)), reader)
    assert reader.seen == ["2 0 2", "3 1 3", "3 1 3", "3 1 3", "4 2 6"]
    assert recompute_digest(machine.store) == machine.digest


# Corrupted requests.

REQUESTS = [
    (OpCode.SET_ACL, r.SetAclRequest("/a", ACLS[3], -1)),
    (OpCode.EXISTS, r.ExistsRequest("/a", True)),
    (OpCode.GET_DATA, r.GetDataRequest("/a", True)),
    (OpCode.GET_ACL, r.GetAclRequest("/a")),
    (OpCode.GET_EPHEMERALS, r.GetEphemeralsRequest("/a")),
    (OpCode.AUTH, r.AuthRequest(0, "digest", b"bob:bob")),
    (OpCode.ADD_WATCH, r.AddWatchRequest("/a", 1)),
    (OpCode.REMOVE_WATCHES, r.RemoveWatchesRequest("/a", 3)),
    (OpCode.SET_WATCHES2, r.SetWatches2Request(1, ("/a",), ("/b",), ("/",), ("/a",), ("/a",))),
    (OpCode.RECONFIG, r.ReconfigRequest(None, "1", None, -1)),
]


@st.composite
def mangled(draw) -> tuple[int, bytes]:
    """Draw an op code and a request body, with up to three random corruptions of its bytes."""
    opcode, request = draw(
        st.one_of(
            st.integers(0, 10**6).map(lambda seed: random_request(random.Random(seed))),
            st.sampled_from(REQUESTS),
        )
    )
    body = bytearray(jute.encode(request))
    for _ in range(draw(st.integers(0, 3))):
        at = draw(st.integers(0, len(body)))
        piece = draw(st.sampled_from([b"", b"\0", b"\xff", b"\xff" * 4, b"/", b"\x7f" * 4]))
        body[at : at + draw(st.integers(0, 4))] = piece
    if draw(st.booleans()):
        opcode = draw(st.sampled_from(sorted([*ANSWERS, *LAYOUTS])))
    return opcode, bytes(body)


@settings(max_examples=2 * settings().max_examples)
@given(st.lists(mangled(), min_size=1, max_size=8))
@example([(OpCode.SET_DATA, b"\0\0\0\2\xff\xfe\0\0\0\0\0\0\0\0")])
@example([(OpCode.CREATE, b"\0\0\0\3/\xff\xfe" + jute.encode(r.SetAclRequest("", OPEN, 0)))])
def test_apply_handles_every_request_that_check_accepts(requests):
    machine, audience = founded(), RecordingAudience()
    writes = [ATTACH, create("/a"), create("/a/b", 1)]
    caller = Caller(1, (ADDRESS,), "watcher", lambda *event: None)
    for opcode, body in requests:
        frame = bytes(4) + opcode.to_bytes(4, signed=True) + body
        try:
            if opcode in ANSWERS:
                assert isinstance(machine.answer(caller, opcode, frame), bytes)
            else:
                machine.check(opcode, frame)
                writes.append(batch.encode_operation(HEAD, frame[4:]))
        except ZooKeeperError:
            pass
    machine.apply(entry(batch.encode_bundle(1, 1, 1, writes)), audience)
    assert len(outcomes(audience)) == len(writes) == machine.zxid
    assert machine.digest == recompute_digest(machine.store)


@pytest.mark.parametrize(("level", "time_ms"), [(1, 9), (7, 4)])
def test_the_time_of_the_state_follows_a_clock_that_is_set_back_by_the_newer_rules(level, time_ms):
    """At format level 7, the state machine's time goes back with the log entries' times.

    Level 1 keeps the rules of coord's first release, in which the time never goes back.
    """
    machine = founded(attrs.evolve(SETTINGS, format_level=level))
    for entry_ms in (9, 4):
        machine.apply(batch.encode_entry(TIME_MS + entry_ms, []), RecordingAudience())
    assert machine.time_ms == TIME_MS + time_ms


@pytest.mark.parametrize(("level", "left"), [(1, "0"), (7, "-101")])
def test_only_at_level_1_a_reap_checks_the_time_of_day(level, left):
    shell = MachineShell(attrs.evolve(SETTINGS, format_level=level))
    shell.run("ttl:5 /t 1000")
    zxid = shell.server.machine.zxid
    shell.server.reap(b"/t", zxid, zxid)
    assert shell.run("exists /t") == left
