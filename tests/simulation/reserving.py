"""A run that mixes reservations and `zk.lock` on one path, while clocks jump and replicas pause.

A reservation is a lock that lasts for a TTL instead of a session. Its *ticket* is the id with
which any client can resume it in a `with` block.

The invariants in programs.py apply: a lock has one holder (50), and fencing tokens rise (51). Two
`with` blocks that resume one ticket count as two holders, but share their token. In addition:

80. A reservation is granted only at the head of the queue, and no other holder enters meanwhile.
81. Unless it is released or withdrawn, a reservation lasts for every TTL that it was granted, even
    if clocks jump.
82. A reservation expires at most `LATE` after its TTL. Each new leader adds `LATE` again. Time does
    not count while there is no leader or quorum, or while a voter, its disk or its link stalls.
83. No renewal succeeds after a reservation's end.
84. One write creates all znodes of a reservation, and one deletes them all.
85. A client never assumes that its reservation is valid for longer than the servers granted.
86. Withdrawing an abandoned request removes neither a holder nor a waiter that has since retried.
"""

import random
from collections import Counter
from contextlib import asynccontextmanager, suppress

import attrs
import trio

from coord import client
from coord.base import jute
from coord.base.wire.locks.names import sort_names
from coord.base.wire.numbers import EventType, OpCode
from coord.base.wire.opcodes import EXCHANGES
from coord.base.wire.reservations import ENDINGS, SIGN, Act, ReservationReply, ReserveRequest, Stage
from coord.core.consensus.log import EntryKind, LogEntry
from coord.core.operations import batch
from coord.core.operations.context import Audience
from coord.core.operations.machine import StateMachine
from coord.core.quorums import parse
from coord.core.state.dict_store import DictStore
from tests.simulation.clock import DRIFT_PPM_MAX, MS
from tests.simulation.combinations import combined
from tests.simulation.flavours import SECOND
from tests.simulation.invariant_table import exercised
from tests.simulation.invariants import SLACK_US, require
from tests.simulation.library import LibraryRun, LibraryWorld, draw_library_plan
from tests.simulation.plan import Plan, draw_quorums, sometimes, with_congestion, with_fast
from tests.simulation.programs import Locking

LOCK = "/lock"
LATE = SECOND
"""How late a reservation may expire. Each leader change may add this much, because a new leader may
not know the time that has passed since the last logged clock update."""
CHECK_INTERVAL = 20 * MS


@attrs.define
class ExpiryBounds:
    """The earliest and latest time at which a reservation may expire, in simulated microseconds."""

    stage: int
    earliest: int = 0
    latest: int = 0
    asks: int = 0
    delays: Counter[str] = attrs.Factory(Counter)
    """By cause, such as a new leader: how far the latest allowed expiry has been put off."""


class Witness(Audience):
    """Checks the grants and expiries of reservations (locks with a TTL).

    It replays the log on its own state machine, and judges by the requests, replies and watch
    events, not by the servers' records.
    """

    def __init__(self, world: LibraryWorld) -> None:
        self._world = world
        self._machine = StateMachine(DictStore())
        self.living: dict[int, ExpiryBounds] = {}
        """The expiry bounds of each live reservation, keyed by its fencing token."""
        self._queue: dict[str, int] = {}
        """The czxid of each child of the lock."""
        self._requests: dict[tuple[int, int, int], object] = {}
        self._multis: set[tuple[int, int, int]] = set()
        self._withdrew: set[int] = set()
        """The fencing tokens of the waiters that have timed out and deleted their own znodes."""
        self._events: Counter[tuple[int, int]] = Counter()
        """Counts the watch events of the current write, by event type and fencing token."""
        self._leaders = 0
        world.timeline.after(CHECK_INTERVAL, self._check_deadlines)

    def _require(self, condition: bool, rule: str) -> None:
        require(condition, rule)
        self._world.counts[exercised(int(rule[:2]))] += 1

    def apply(self, entry: LogEntry) -> None:
        if entry.kind == EntryKind.CONFIGURATION:
            self._machine.configure(entry.payload, 0)
        elif entry.kind == EntryKind.OPERATIONS:
            for bundle in batch.bundles_of(entry.payload):
                end = bundle.at
                for n in range(bundle.first, bundle.first + bundle.size):
                    *_, opcode, at, end = batch.operation_at(entry.payload, end)
                    if opcode in (OpCode.RESERVE, OpCode.CHANGE_RESERVATION):
                        request, _ = jute.decode(EXCHANGES[opcode][0], entry.payload, at)
                        self._requests[bundle.replica, bundle.start, n] = request
                    elif opcode == OpCode.MULTI:
                        self._multis.add((bundle.replica, bundle.start, n))
            self._machine.apply(entry.payload, self)

    def changed(self, event: int, path: bytes, zxid: int, acl: bytes) -> None:
        if path.startswith(f"{LOCK}/".encode()) and event != EventType.NODE_DATA_CHANGED:
            name = path.decode().rpartition("/")[2]
            token = self._queue.setdefault(name, zxid)
            if event == EventType.NODE_DELETED:
                del self._queue[name]
            if name.startswith(SIGN):
                self._events[event, token] += 1

    def write_applied(self, replica, start, n, zxid, error, body) -> None:
        request = self._requests.pop((replica, start, n), None)
        if request is not None and request.path == LOCK and not error:
            self._answered(request, jute.decode_all(ReservationReply, body))
        events = self._events
        self._events = Counter()
        for (event, token), count in events.items():
            self._require(count == len(ENDINGS), f"84: a write has {count} znodes of {token}")
            if event == EventType.NODE_DELETED and (promised := self.living.pop(token, None)):
                early = promised.earliest - self._world.timeline.now
                if (replica, start, n) in self._multis and promised.stage == Stage.WAITING:
                    self._withdrew.add(token)
                else:
                    self._require(early <= 0, f"81: {token} has ended {early // MS} ms early")

    def _answered(self, request, reply: ReservationReply) -> None:
        token = reply.token
        is_held = reply.stage == Stage.HELD
        if getattr(request, "act", None) == Act.WITHDRAW:
            self._withdrawn(request, reply)
        elif reply.stage == Stage.REFUSED:
            self._world.counts["a second block is refused"] += hasattr(request, "block")
        elif isinstance(request, ReserveRequest):
            self._promise(token, reply.stage, request.time_ms if is_held else request.wait_ms)
            self.living[token].asks += 1
        elif token in self._withdrew:
            self._require(not is_held, f"80: {token} holds without its znodes")
        elif token not in self.living:
            self._require(reply.stage == Stage.OVER, f"83: a request has revived {token}")
        elif request.act == Act.RELEASE or (request.act == Act.LEAVE and not is_held):
            del self.living[token]
        elif request.act == Act.WAIT:
            if not is_held:  # a block probes a holder with WAIT, which renews nothing
                self._promise(token, reply.stage, request.time_ms)
        elif request.act != Act.LEAVE:
            self._promise(token, reply.stage, request.time_ms or reply.time_ms)

    def _withdrawn(self, request, reply: ReservationReply) -> None:
        self._world.counts["a withdrawal is refused"] += reply.stage == Stage.REFUSED
        if reply.stage in (Stage.WAITING, Stage.HELD):
            ended = self.living.pop(reply.token)
            has_departed = ended.stage == Stage.WAITING and ended.asks == request.block
            self._require(has_departed, f"86: {reply.token} was withdrawn after it came back")

    def _promise(self, token: int, stage: int, time_ms: int) -> None:
        promised = self.living.get(token)
        now = self._world.timeline.now
        if promised is None or promised.stage != stage:
            promised = self.living[token] = ExpiryBounds(stage)
        if stage == Stage.HELD:
            # Count only contenders: a released lock's companion znodes may be deleted slightly
            # later.
            contenders = sort_names(self._queue)[0]
            first = min(self._queue[each.name] for each in contenders)
            self._require(first == token, f"80: {token} holds behind {first}")
        drift = time_ms * DRIFT_PPM_MAX // 1000 + SLACK_US
        promised.earliest = max(promised.earliest, now + time_ms * MS - drift)
        if (latest := now + time_ms * MS + LATE) > promised.latest:
            promised.latest = latest
            promised.delays.clear()

    def _check_deadlines(self) -> None:
        world = self._world
        now = world.timeline.now
        leaders = world.counts["role established"]
        delays = Counter({"a new leader": LATE * (leaders - self._leaders)})
        self._leaders = leaders
        if trouble := self._trouble():
            delays[trouble] = CHECK_INTERVAL
        for token, promised in self.living.items():
            promised.latest += delays.total()
            promised.delays += delays
            self._require(now <= promised.latest, f"82: {token} ends too late")
            for cause, delay in promised.delays.items():
                if now > promised.latest - delay:
                    world.excuses[f"82, {cause}"] += 1
        world.timeline.after(CHECK_INTERVAL, self._check_deadlines)

    def _trouble(self) -> str:
        """Return what may keep a reservation's expiry from committing now, or "".

        An expiry is a write: it needs a leader's quorum.
        """
        world = self._world
        network = world.network
        now = world.timeline.now
        if world.leader is None:
            return "no leader or quorum"
        in_force = world.hosts[world.leader].life.node._journal.configurations.in_force
        systems = [parse(each.quorums, each.voters()) for each in in_force]
        voters = {world.leader}.union(*(each.voters() for each in in_force))
        if not all(each.is_replication_quorum(voters & {*world.living}) for each in systems):
            return "no leader or quorum"
        held = [link for link, until in network.held_until.items() if until > now]
        if any(map(voters.issuperset, (*network.cut, *network.congested_until, *held))):
            return "a stalled link"
        hosts = (each for each in world.hosts.values() if each.id in voters)
        is_stalled = any(max(each.paused_until, each.slow_until) > now for each in hosts)
        return "a stalled voter or disk" if is_stalled else ""


class Reserving(Locking):
    """A workload whose clients take one lock by `zk.lock` or by a reservation with a TTL.

    Several clients may try to resume the same reservation by its id (*ticket*), as if a queue had
    delivered one job twice.
    """

    outlasts_refusals = False

    def __init__(self, rng: random.Random, counts: Counter[str], witness: Witness) -> None:
        super().__init__(rng, counts)
        self._witness = witness
        self._ticket: client.Ticket | None = None
        self._callers = 0

    async def step(self, user, zk: client.Client) -> None:
        with suppress(TimeoutError), user.line.world.refusals.checking(zk, LOCK):
            if (draw := self.rng.random()) < 0.15:
                await self._reserve(zk)
            elif draw < 0.4 and isinstance(zk, client.Client):
                for _ in range(3):
                    await self._serve_caller(zk)
            else:
                await super().step(user, zk)

    async def _serve_caller(self, zk: client.Client) -> None:
        """Act as an HTTP gateway whose caller may time out, disconnect or retry elsewhere."""
        self._callers += self.rng.random() < 0.4
        holder = f"caller {self._callers - self.rng.randrange(2)}"
        wait = self.rng.choice((0, 0.02, 0.1, 0.5))
        with trio.move_on_after(self.rng.choice((0.001, 0.05, 2))):
            await zk._reservations.take_for_caller(LOCK, holder, 1, b"", wait=wait)

    async def _reserve(self, zk: client.Client) -> None:
        seconds = self.rng.choice((1, 1, 3, 4))
        timeout = self.rng.choice((0, 0.3, None, None))
        self._ticket = await zk.reserve(LOCK, seconds, timeout=timeout)

    @asynccontextmanager
    async def take(self, zk: client.Client):
        if (draw := self.rng.random()) < 0.25:
            block = super().take(zk)
        else:
            if draw < 0.6 or self._ticket is None:
                await self._reserve(zk)
            how = {"timeout": self.rng.choice((0, 0.1, 4)), "takeover": self.duration(zk)}
            block = zk.reservation(LOCK, self._ticket.id, **how)
        async with block as held:
            holders = {t for t, each in self._witness.living.items() if each.stage == Stage.HELD}
            self.require(holders <= {held.token}, f"80: {held.token} begins beside {holders}")
            if held.token == self._token and holders:
                self._counts["a second block takes over"] += 1
                self._token -= 1
            yield held

    def _check_proof(self, user, held, duration: float) -> None:
        super()._check_proof(user, held, duration)
        if hasattr(held, "seconds") and (left := held.seconds_left()):
            promised = self._witness.living.get(held.token, ExpiryBounds(Stage.OVER))
            more = user.line.world.timeline.now + left * SECOND - promised.earliest
            self.require(more <= 0, f"85: {held.token} counts on {more // MS} ms too much")

    async def _write(self, zk: client.Client, held) -> None:
        """Write under the lock, then check that holders that have lost it can no longer write.

        `Locking._write` checks holders with a lower fencing token, but clients that resume one
        reservation share a token. So this method checks the holders that were already cut off
        (`_late`) when the write began.
        """
        earlier = list(self._late)
        if await self._is_written(zk, held):
            for former in earlier:
                is_refused = not await self._is_written(zk, former)
                self.require(is_refused, f"52: {former.token} has written after {held.token}")

    async def audit(self, zk: client.Client) -> None:
        await super().audit(zk)
        while self._witness.living:  # noqa: ASYNC110 - invariant 82 limits this
            await trio.sleep(0.1)


class ReservingWorld(LibraryWorld):
    def __init__(self, plan: Plan, *, is_traced: bool = False) -> None:
        super().__init__(plan, is_traced=is_traced)
        self.witness = Witness(self)

    def applied_first(self, entry: LogEntry) -> None:
        super().applied_first(entry)
        self.witness.apply(entry)


def draw_reserving_plan(seed: int) -> Plan:
    """Return the seed's library plan with other faults, which go on for longer than a TTL."""
    plan = draw_library_plan(seed)
    rng = random.Random(f"reservations {seed}")
    faults = attrs.evolve(
        plan.faults,
        access=0,
        cut_in_flush=plan.faults.cut_in_flush / 4,
        wall_jump=500,
        pause=sometimes(rng, 0.7, 1000, 2000),
        resign=sometimes(rng, 0.4, 1500),
        clog=sometimes(rng, 0.3, 1500),
        unlink=sometimes(rng, 0.3, 1500),
        duplicates=rng.choice((0.0, 0.05)),
    )
    other = with_fast(rng, draw_quorums(rng, plan.replicas), plan.replicas)
    plan = attrs.evolve(
        plan,
        faults=faults,
        faulty_ms=6000,
        clients=3,
        quorums=rng.choice((plan.quorums, plan.quorums, other)),
        has_local_sessions=rng.random() < 0.3,
    )
    return with_congestion(plan)


class ReservingRun(LibraryRun):
    world_class = ReservingWorld

    def __init__(self, plan: Plan, *, is_traced: bool = False) -> None:
        super().__init__(plan, is_traced=is_traced)
        self.program = Reserving(self.program.rng, self.world.counts, self.world.witness)

    @staticmethod
    def draw_plan(seed: int) -> Plan:
        return combined(draw_reserving_plan(seed))
