"""Quotas: which znodes count, which writes are refused, and that all replicas count alike."""

from random import Random

import attrs
import pytest

from coord.base import jute
from coord.base.wire.multi import MultiOperation, MultiRequest
from coord.base.wire.numbers import OpCode
from coord.core.operations import batch
from coord.core.operations.machine import StateMachine
from coord.core.operations.sessions import Internal, ReapRequest
from coord.core.state import record as znode
from coord.core.state.paths import child_of
from coord.core.state.store import Store
from coord.core.state.tree import recompute_digest
from coord.core.state.ttl_and_containers import reapable
from tests.operations.quotas import LIMITS, QUOTA, STATS, limited
from tests.operations.server import SETTINGS, TIME_MS, LoneReplica, RecordingAudience, configuration
from tests.operations.shell import MachineShell, answers, read

USED = f"get {STATS}"
FAILING = f"multi delete {LIMITS} + delete /none"


COUNTED = [
    ("what is there is counted, the top included", "get /a", "count=2,bytes=8"),
    ("null has no bytes", "create /a/c null", "count=3,bytes=8"),
    ("far below counts", "create /a/b/c x", "count=3,bytes=9"),
    ("a longer name next to it does not", "create /ab x", "count=2,bytes=8"),
    ("the end of a session counts", "2: create:1 /a/e; 2: close", "count=2,bytes=8"),
    ("an old container does not", "container /a/c; wait 999999; reap", "count=2,bytes=8"),
    ("a multi counts", "multi delete /a/b + set /a xyzz", "count=1,bytes=4"),
    ("a failed one does not", "multi create /a/c + delete /a/b + delete /none", "count=2,bytes=8"),
    ("without limits nothing is counted", f"delete {LIMITS}; create /a/c", "count=2,bytes=8"),
    ("the nearest quota counts", f"{limited('', '/a/in')}; create /a/in/c", "count=4,bytes=16"),
]
"""Each case is (title, script, the quota's expected usage afterwards)."""
LIMITED = [
    ("a hard limit of znodes", "countHardLimit=2", "create /a/c", "-125"),
    ("up to it there is room", "countHardLimit=3", "create /a/c", "/a/c"),
    ("a hard limit of bytes, for a create", "byteHardLimit=9", "create /a/c xy", "-125"),
    ("for new data, before the version", "byteHardLimit=9", "set /a/b sevenxx 9", "-125"),
    ("a node without data takes no bytes", "byteHardLimit=8", "create /a/c null", "/a/c"),
    ("what was deleted makes room", "countHardLimit=2", "delete /a/b; create /a/c", "/a/c"),
    ("a soft limit refuses nothing", "count=1,bytes=1", "create /a/c xy", "/a/c"),
    ("that it exists comes first", "countHardLimit=2", "create /a/b", "-110"),
    ("other paths are free", "countHardLimit=2", "create /c", "/c"),
    ("-1 is no limit", "countHardLimit=-1,byteHardLimit=-1", "create /a/c", "/a/c"),
    ("what is no number is none", "countHardLimit=two", "create /a/c", "/a/c"),
    ("a part of a multi", "countHardLimit=3", "multi create /a/c + create /a/d", "0 | -125"),
    ("it may be changed", "count=9", f"set {LIMITS} countHardLimit=2; create /a/c", "-125"),
    ("a multi that fails ends none", "countHardLimit=2", f"{FAILING}; create /a/c", "-125"),
    ("counting changes no version", "count=9", f"create /a/c; stat {STATS} version", "0"),
    ("but the length", "count=9", f"create /a/c; stat {STATS} data_length", "15"),
]
"""Each case is (title, limits, script, expected reply to its last command)."""

test_a_script_answers = answers(
    *((title, f"{limited('count=-1')}; {script}; {USED}", used) for title, script, used in COUNTED),
    *((title, f"{limited(limits)}; {script}", last) for title, limits, script, last in LIMITED),
)


def test_quota_znodes_are_ordinary_until_the_format_level_enforces_them():
    """Format level 1 must ignore quotas as the first release does, or replicas would diverge."""
    shell = MachineShell(attrs.evolve(SETTINGS, format_level=1))
    assert shell.run(limited("countHardLimit=2") + "; create /a/c") == "/a/c"
    assert shell.run(USED) == "count=0,bytes=0"
    shell.server.machine.configure(configuration(), TIME_MS)
    assert shell.run(USED) == "count=3,bytes=9"
    assert shell.run("create /a/d") == "-125"


# The recorded usage equals a recount, however writes and reads are interleaved.
BEGIN = f"create {LIMITS} countHardLimit=3 + create:1 {STATS}"
PATHS = ("/a", "/a/b", "/a/c", "/a/b/d", "/a/b/e", "/a/b/d/f", "/ab", f"{STATS}/g")
WRITES = (
    *["create {} {}", "create:1 {} {}", "container {} {}", "ttl:5 {} 1000 {}", "set {} {}"] * 2,
    *["delete {}", "delete {}", "create {} {} + delete {}", "set {} {} + create {} {}"],
    *[f"delete {STATS}", f"delete {LIMITS}", f"create {LIMITS} countHardLimit=4"],
    *[f"create {STATS}", BEGIN, BEGIN, f"set {LIMITS} byteHardLimit=20", "close"],
)


class Reader(RecordingAudience):
    """After each write of a log entry, sends a read and checks the quota's recorded usage."""

    def __init__(self, client) -> None:
        super().__init__()
        self.client = client

    def write_applied(self, *outcome) -> None:
        self.client.ask(*read("exists", ["/"])[:2])
        check_count(self.client.server.machine.store)


def check_count(store: Store) -> None:
    """If /a has a quota, assert that its recorded usage equals a recount of the subtree."""
    told, waiting, nodes, size = store.get(STATS.encode()), [b"/a"], 0, 0
    if told is None or store.get(LIMITS.encode()) is None:
        return
    for path in waiting:
        record = store.get(path)
        if record is not None:
            nodes, size = nodes + 1, size + znode.data_length_of(record)
            waiting += [child_of(path, name) for name in store.children(path)]
    assert znode.data_of(told) == b"count=%d,bytes=%d" % (nodes, size)


def drawn(chance: Random) -> tuple[int, object]:
    made = []
    for part in chance.choice(WRITES).split(" + "):
        verb, *words = part.split()
        blanks = [chance.choice(PATHS), "x" * chance.randrange(9) or "null"]
        made.append(read(verb, [blanks.pop(0) if word == "{}" else word for word in words])[:2])
    if len(made) == 1:
        return made[0]
    return OpCode.MULTI, MultiRequest(tuple(MultiOperation(*each) for each in made))


def operation(client, opcode, request):
    return client.operation(opcode, jute.encode(request))


@pytest.mark.parametrize("seed", range(10))
def test_replicas_count_alike_and_right(seed):
    """Two replicas apply the same random writes, and must record the same, correct usage.

    One replica serves a read after each write. The other restarts after each log entry.
    """
    chance, read_from, restarted = Random(seed), LoneReplica(), LoneReplica()
    clients = [read_from.connect(), read_from.connect()]
    restarted.connect(), restarted.connect()
    for replica, client in zip((read_from, restarted), clients, strict=True):
        for path in ("/a", QUOTA, LIMITS, STATS):
            replica.write(operation(client, *read("create", [path, "countHardLimit=9"])[:2]))
    for _ in range(60):
        time_ms = read_from.time_ms + chance.choice((1, 1, 400_000))
        found = reapable(read_from.machine.store, time_ms, 9)
        writes = [(Internal.REAP, ReapRequest(*each)) for each in found]
        writes += [drawn(chance) for _ in range(chance.randrange(1, 8))]
        operations = [operation(chance.choice(clients), *each) for each in writes]
        bundle = batch.encode_bundle(1, 1, read_from.n + 1, operations)
        for replica, audience in (
            (read_from, Reader(clients[0])),
            (restarted, RecordingAudience()),
        ):
            replica.time_ms = time_ms
            replica.n += len(operations)
            replica.machine.apply(batch.encode_entry(time_ms, [bundle]), audience)
            check_count(replica.machine.store)
            assert replica.machine.digest == recompute_digest(replica.machine.store)
        assert read_from.machine.digest == restarted.machine.digest
        restarted.machine = StateMachine(restarted.machine.store)
        for number, client in enumerate(clients):
            if read_from.machine.session(client.session_id) is None:
                clients[number] = read_from.connect()
                restarted.connect()


@pytest.mark.parametrize("is_read", [False, True])
def test_a_count_that_ends_with_a_session_refuses_nothing_after_it(is_read):
    replica = LoneReplica()
    owner, other = replica.connect(), replica.connect()
    limits = f"create {LIMITS} countHardLimit=1"
    for command in ("create /a", "create:1 /a/b", f"create {QUOTA}", limits, f"create:1 {STATS}"):
        verb, *words = command.split()
        replica.write(operation(owner, *read(verb, words)[:2]))
    close, create = read("close", [])[:2], read("create", ["/a/c"])[:2]
    operations = [operation(owner, *close), operation(other, *create)]
    bundle = batch.encode_bundle(1, 1, replica.n + 1, operations)
    audience = Reader(other) if is_read else RecordingAudience()
    replica.machine.apply(batch.encode_entry(replica.time_ms, [bundle]), audience)
    assert replica.machine.store.children(b"/a") == [b"c"]


@pytest.mark.parametrize(
    ("level", "size", "answer"), [(8, 1024, "-125"), (8, 1025, "/a/c"), (7, 1025, "-125")]
)
def test_from_level_8_on_only_the_first_kibibyte_of_the_limits_counts(level, size, answer):
    shell = MachineShell(attrs.evolve(SETTINGS, format_level=level))
    shell.run(limited("countHardLimit=2".rjust(size, ",")))
    assert shell.run("create /a/c") == answer


@pytest.mark.parametrize("limits", ["count=2", "count=2,countHardLimit=-1"])
def test_a_soft_limit_is_reported_where_there_is_no_hard_one(limits):
    shell = MachineShell()
    assert shell.run(f"{limited(limits)}; create /a/c") == "/a/c"
    assert ("over quota", "/a", "znodes", 2) in shell.server.audience.heard


def test_a_soft_limit_beside_a_hard_one_is_ignored():
    shell = MachineShell()
    shell.run(limited("count=2,countHardLimit=3"))
    assert [shell.run(f"create /a/{name}") for name in "cd"] == ["/a/c", "-125"]
