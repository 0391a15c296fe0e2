"""The programs that clients run on the real client library, and their numbered invariants.

A *hold* is a client's possession of a lock, an election or a lease. Its *body* is the code in the
`with` block, which the library cancels if the hold is lost.

50. A lock, an election or a lease has one holder: when a body begins, no other body runs that obeys
    its cancellation, and no other hold reports that it has time left. No client can stop a body
    that ignores its cancellation: 52 protects the data from such a body.
51. Each holder's token is greater than that of every holder before.
52. A former holder's write, under its guard or through a fence, is refused once a later holder has
    written. Such writes are applied in the order of their tokens.
53. A client counts a lock's remaining time from no later than the replica's last reply, and a
    lease's from no later than the moment when its last renewal was applied.
54. No acknowledged write is lost, and no refused write is stored.
55. Each entry of a queue is finished exactly once.
56. A counter counts each addition exactly once.
57. A cache never goes back. After `sync` it has every write that was acknowledged before.
58. In the end a cache equals the tree, without being asked to sync.
59. After the faults have ended, every client begins another step and completes it.
65. `changes` yields every write after its start, whole, once and in order, or raises StartTooOld.
66. A reader of a configuration holds only states that were valid releases, and never goes back.
67. In the end it holds the last valid release.
"""

import random
from collections import Counter
from contextlib import asynccontextmanager, suppress
from functools import partial

import attrs

from coord import client
from tests.simulation.invariant_table import exercised
from tests.simulation.invariants import Violation, require

LEASE_SECONDS = 1.2
CONVERGENCE_SECONDS = 10


class Program:
    """The workload of one run. Each client repeats `step`; in the end a new client runs `audit`."""

    outlasts_refusals = True
    """Whether this workload survives an operator's removing its password or grant for a while.

    Only then may a seed add those faults: see lockouts.py.
    """
    refusals: tuple[type[Exception], ...] = ()
    """The errors to tolerate while the clients' password or grant is removed; else empty."""

    def __init__(self, rng: random.Random, counts: Counter[str]) -> None:
        self.rng = rng
        self.steps = 0
        self.is_over = False
        """Whether the faults have ended."""
        self._counts = counts
        self._names = 0

    def require(self, condition: bool, rule: str) -> None:
        require(condition, rule)
        self._counts[exercised(int(rule[:2]))] += 1

    def new_name(self) -> str:
        self._names += 1
        return f"{self._names:04}"

    def padding(self) -> bytes:
        """Draw a znode's data: none, 3 kB, 9 kB, or 70 kB, too much for the write-ahead file."""
        return b"x" * self.rng.choices((0, 3000, 9000, 70_000), (12, 3, 3, 1))[0]

    async def work(self, user, zk: client.Client) -> None:
        while not self.is_over:
            await self._try(user, zk)
            await user.flavour.sleep(self.rng.expovariate(1 / 0.4))
        while not await self._try(user, zk):
            pass
        self._counts[exercised(59)] += 1

    async def _try(self, user, zk: client.Client) -> bool:
        try:
            await self.step(user, zk)
        except (client.LockLost, client.OutcomeUnknown, client.SessionChanged) as error:
            self._counts[f"raised {type(error).__name__}"] += 1
            return False
        except self.refusals as error:
            await self._rest_after(user, error)
            return False
        self.steps += 1
        return True

    async def _rest_after(self, user, refusal: Exception) -> None:
        self._counts[f"raised {type(refusal).__name__}"] += 1
        await user.flavour.sleep(0.1)

    async def _insist(self, user, call):
        while True:
            try:
                return await call()
            except self.refusals as error:
                await self._rest_after(user, error)

    async def step(self, user, zk: client.Client) -> None:
        raise NotImplementedError

    async def audit(self, zk: client.Client) -> None:
        raise NotImplementedError


class Locking(Program):
    """Clients take one lock, and create znodes (the *ledger*) while they hold it.

    Each write has a *guard*, a check that fails once the lock is lost. Some holders stall and lose
    the lock, and their late writes must be refused.
    """

    def __init__(self, rng: random.Random, counts: Counter[str]) -> None:
        super().__init__(rng, counts)
        self._token = 0
        self._holds: list[client.Held | client.Lease] = []
        self._heeding: set[int] = set()
        """The tokens of the holders whose `with` blocks are running and can be cancelled."""
        self._late: list[client.Held | client.Lease] = []
        """The holds whose `with` blocks are running and ignore their cancellation."""
        self._written: dict[str, bool] = {}
        """By path: whether a holder's create was acknowledged or refused, where that is known."""

    def take(self, zk: client.Client):
        return zk.lock("/lock", prove=self.rng.choice(("ping", "sync")))

    def duration(self, zk: client.Client) -> float:
        return zk.session.timeout

    def proved_from(self, user) -> float:
        return user.line.answered_at

    def _check_proof(self, user, held, duration: float) -> None:
        if left := held.seconds_left():
            proved = user.line.world.clock.current_time() + left - self.proved_from(user)
            self.require(proved <= duration, f"53: a hold of {duration} s counts on {proved} s")

    async def step(self, user, zk: client.Client) -> None:
        async with self.take(zk) as held:
            token = held.token
            duration = self.duration(zk)
            rivals = [each.token for each in self._holds if each.seconds_left()]
            self.require(not rivals and not self._heeding, f"50: {token} holds beside another")
            user.line.world.excuses["50, a cancellation is ignored"] += bool(self._late)
            self.require(token > self._token, f"51: token {token} comes after {self._token}")
            self._token = token
            self._holds.append(held)
            user.line.after_reply = partial(self._check_proof, user, held, duration)
            user.line.after_reply()
            try:
                if self.is_over or self.rng.random() < 0.75:
                    await self._work_under(user, held)
                    await self._write(zk, held)
                else:
                    await self._outstay(user, held, duration)
            finally:
                self._holds.remove(held)
                user.line.after_reply = None

    async def _work_under(self, user, held) -> None:
        self._heeding.add(held.token)
        seconds = 0 if self.is_over else self.rng.choice((0.02, 0.1, 0.8))
        if seconds > 0.5:  # long enough for a renewal, whose reply then comes late
            user.line.lag(seconds)
        try:
            await user.flavour.sleep(seconds)
            await self._linger(user)
        finally:
            self._heeding.remove(held.token)

    async def _linger(self, user) -> None:
        """In a run with congested links, often keep the lock for several session timeouts.

        That gives the holder's replica time to fall far behind.
        """
        world = user.line.world
        if world.faults.congestion and self.rng.random() < 0.4:
            self._counts["a holder lingers"] += 1
            until = world.clock.current_time() + 8 * world.plan.tick_ms / 1000
            while not self.is_over and world.clock.current_time() < until:
                await user.flavour.sleep(0.3)

    async def _outstay(self, user, held, duration: float) -> None:
        """Cut the holder off until its lock has expired, but stay in its `with` block.

        A later holder may then send a write that is conditional on this lost hold. That write must
        be refused.
        """
        self._late.append(held)
        user.line.silence(duration + 1.2)
        try:
            await user.flavour.stand_still(duration + 1.2)
        finally:
            self._late.remove(held)

    async def protect(self, zk: client.Client, held, transaction) -> None:
        transaction.add(held.guard())

    async def _write(self, zk: client.Client, held) -> None:
        if not await self._is_written(zk, held):
            return
        for former in list(self._late):
            if former.token < held.token:
                is_refused = not await self._is_written(zk, former)
                self.require(is_refused, f"52: {former.token} has written after {held.token}")

    async def _is_written(self, zk: client.Client, held) -> bool:
        path = f"/ledger-{self.new_name()}-{held.token}"
        try:
            async with zk.transaction() as transaction:
                await self.protect(zk, held, transaction)
                transaction.create(path, self.padding())
        except client.NoNode, client.BadVersion, client.StaleToken, client.LockLost:
            self._written[path] = False
        else:
            self._written[path] = True
        return self._written[path]

    async def audit(self, zk: client.Client) -> None:
        paths = [f"/{name}" for name in await zk.get_children("/") if name.startswith("ledger")]
        for path, is_written in self._written.items():
            self.require((path in paths) == is_written, f"54: {path}, acknowledged: {is_written}")
        async with zk.batch() as batch:
            stats = {path: batch.exists(path) for path in paths}
        paths.sort(key=lambda path: stats[path].result().czxid)
        tokens = [int(path.rpartition("-")[2]) for path in paths]
        self.require(tokens == sorted(tokens), f"52: the ledger has the tokens {tokens}")


class Leasing(Locking):
    def take(self, zk: client.Client):
        return zk.lease("/lease", LEASE_SECONDS)

    def duration(self, zk: client.Client) -> float:
        return LEASE_SECONDS

    def proved_from(self, user) -> float:
        return user.line.world.renewed_at


class Electing(Locking):
    """Clients take turns to lead.

    Until the faults end, a leader behind which several contenders wait resigns in favour of the
    last. That deletes the znodes of the contenders in between.
    """

    @asynccontextmanager
    async def take(self, zk: client.Client):
        async with zk.lead("/election", self.new_name().encode()) as term:
            yield term
            waiting = (await zk.describe_lock("/election")).waiting
            if len(waiting) > 1 and not self.is_over:
                with suppress(LookupError):  # that contender has left meanwhile
                    await term.resign_to(waiting[-1].data)


class Fencing(Locking):
    """Like `Locking`, but a write is refused if its fencing token is outdated (`zk.fence`)."""

    async def protect(self, zk: client.Client, held, transaction) -> None:
        await zk.fence("/fence").admit(held.token, transaction)


class Queueing(Program):
    """Each client puts an entry into a queue, then claims one and finishes it.

    The finishing transaction creates a znode named after the entry, which reveals a second finish.
    """

    def __init__(self, rng: random.Random, counts: Counter[str]) -> None:
        super().__init__(rng, counts)
        self._put: list[str] = []

    def _queue(self, zk: client.Client):
        return zk.queue("/queue", attempts=1000, bucket_entries=3)

    async def step(self, user, zk: client.Client) -> None:
        name = self.new_name()
        await self._queue(zk).put(name.encode())
        self._put.append(name)
        async with self._queue(zk).claim() as claim:
            await user.flavour.sleep(self.rng.choice((0, 0.3)))
            await self._finish(claim)

    async def _finish(self, claim) -> None:
        try:
            async with claim.finish() as transaction:
                transaction.create(f"/done-{claim.data.decode()}", self.padding())
        except client.NodeExists:
            require(False, f"55: entry {claim.data} is finished twice")

    async def audit(self, zk: client.Client) -> None:
        while await self._queue(zk).size():
            async with self._queue(zk).claim() as claim:
                await self._finish(claim)
        names = await zk.get_children("/")
        for name in self._put:
            self.require(f"done-{name}" in names, f"55: entry {name} was never finished")


class Adding(Program):
    def __init__(self, rng: random.Random, counts: Counter[str]) -> None:
        super().__init__(rng, counts)
        self._begun = 0
        self._sums: list[int] = []

    async def step(self, user, zk: client.Client) -> None:
        self._begun += 1
        self._sums.append(await zk.counter("/counter").add(1))
        self.require(len(set(self._sums)) == len(self._sums), f"56: the sums are {self._sums}")

    async def audit(self, zk: client.Client) -> None:
        total = await zk.counter("/counter").get()
        self.require(total >= max(self._sums), f"54: the counter is back at {total}")
        self.require(total <= self._begun, f"56: {self._begun} additions make {total}")


class Caching(Program):
    """Each client writes to a subtree, and checks its own `zk.cache` of the whole subtree.

    It writes rising numbers to its own znodes, and creates and deletes one more.
    """

    outlasts_refusals = False  # a refusal ends the cache's block

    def __init__(self, rng: random.Random, counts: Counter[str]) -> None:
        super().__init__(rng, counts)
        self._acknowledged: dict[str, bytes] = {}
        self._caches: dict[object, client.Cache] = {}
        self._seen: dict[object, dict[str, bytes]] = {}
        self._writers = 0

    async def work(self, user, zk: client.Client) -> None:
        self._writers += 1
        async with zk.cache("/cached") as self._caches[user]:
            await super().work(user, zk)
            self._writers -= 1
            while self._writers:
                await user.flavour.sleep(0.1)
            for _ in range(10 * CONVERGENCE_SECONDS):
                if self._look(user) == self._acknowledged:
                    break
                await user.flavour.sleep(0.1)
            self.require(self._look(user) == self._acknowledged, "58: a cache stays behind")

    def _look(self, user) -> dict[str, bytes]:
        cache = self._caches[user]
        before = self._seen.get(user, {})
        seen = self._seen[user] = {name: cache[f"/{name}"].data for name in cache.children()}
        self.require(_includes(seen, before), f"57: a cache went from {before} to {seen}")
        return seen

    async def step(self, user, zk: client.Client) -> None:
        name = f"{user.number}-{self.rng.randrange(2)}"
        number = self.new_name().encode()
        await zk.put(f"/cached/{name}", number)
        self._acknowledged[name] = number
        await self._toggle(zk, f"flag-{user.number}")
        self._look(user)
        if not self.is_over and self.rng.random() < 0.3:
            before = dict(self._acknowledged)
            await self._caches[user].sync()
            self.require(_includes(self._look(user), before), "57: a cache is behind after sync")

    async def _toggle(self, zk: client.Client, name: str) -> None:
        if name in self._acknowledged:
            await zk.delete(f"/cached/{name}", idempotent=True)
            del self._acknowledged[name]
        else:
            await zk.put(f"/cached/{name}", b"")
            self._acknowledged[name] = b""

    async def audit(self, zk: client.Client) -> None:
        for name, number in self._acknowledged.items():
            znode = None
            with suppress(client.NoNode):
                znode = await zk.get(f"/cached/{name}")
            self.require(znode is not None and znode.data == number, f"54: {name} is {znode}")


class Tailing(Program):
    """Each client writes transactions, and follows those of all clients with `zk.changes`.

    Each transaction leaves a znode behind, from which the final check knows what readers must have
    got.
    """

    def __init__(self, rng: random.Random, counts: Counter[str]) -> None:
        super().__init__(rng, counts)
        self._streams: dict[object, client.ChangeStream] = {}
        self._since: dict[object, int] = {}
        self._read: list[tuple[int, client.ChangeSet]] = []
        """Each transaction that a reader got, as (the zxid it had read up to, the transaction)."""

    async def step(self, user, zk: client.Client) -> None:
        await zk.ensure_path("/tail")
        name = self.new_name()
        if user not in self._streams or self.rng.random() < 0.2:  # as after a restart of the reader
            self._streams[user] = zk.changes("/tail", since=self._since.setdefault(user, 0))
        async with zk.transaction() as transaction:
            transaction.create(f"/tail/{name}", name.encode() + self.padding())
            transaction.create("/tail/brief", name.encode())
            transaction.delete("/tail/brief")
            transaction.create(f"/tail-{name}", b"beside it")
        own = (await zk.exists(f"/tail/{name}")).czxid
        try:
            while self._since[user] < own and (self.is_over or self.rng.random() < 0.9):
                written = await anext(self._streams[user])
                self._read.append((self._since[user], written))
                self._since[user] = written.zxid
        except client.StartTooOld:
            self._counts["raised StartTooOld"] += 1
            self._since[user] = own
            del self._streams[user]

    async def audit(self, zk: client.Client) -> None:
        created = client.EventType.NODE_CREATED
        deleted = client.EventType.NODE_DELETED
        model = {(await zk.exists("/tail")).czxid: [(created, "/tail", b"")]}
        for name in await zk.get_children("/tail"):
            data, stat = await zk.get(f"/tail/{name}")
            brief = [(created, "/tail/brief", name.encode()), (deleted, "/tail/brief", None)]
            model[stat.czxid] = [(created, f"/tail/{name}", data), *brief]
        for since, (zxid, changes) in self._read:
            due = min((each for each in model if each > since), default=None)
            self.require(zxid == due, f"65: after zxid {since} came {zxid}, not {due}")
            is_whole = [change[:3] for change in changes] == model[zxid]
            self.require(is_whole, f"65: zxid {zxid} came with other changes")


def _includes(newer: dict[str, bytes], older: dict[str, bytes]) -> bool:
    """Whether no znode's number in the cache contents `newer` is below that in `older`.

    The znodes that `Caching` creates and deletes have empty data, so they may vanish.
    """
    return all(newer.get(name, b"") >= number for name, number in older.items())


@attrs.frozen
class Released:
    serial: int = attrs.field(validator=attrs.validators.ge(0))
    files: dict[str, int]


class Releasing(Program):
    """The first client publishes versions (*releases*) of a configuration subtree, some invalid.

    All clients read it with `zk.config`, and the other clients take a lock inside the subtree.
    """

    def __init__(self, rng: random.Random, counts: Counter[str]) -> None:
        super().__init__(rng, counts)
        self._releases: list[tuple[int, dict[str, int]]] = []
        """Each version of the configuration that was sent, even if it was lost on its way."""
        self._latest: tuple[int, dict[str, int]] | None = None
        """The last valid version of the configuration that was applied."""
        self._writers = 0

    async def work(self, user, zk: client.Client) -> None:
        place = 0

        def took(value: Released) -> None:
            nonlocal place
            state = value.serial, value.files
            self.require(state in self._releases, f"66: {state} was no release")
            self.require(state in self._releases[place:], f"66: a reader went back to {state}")
            place = self._releases.index(state, place)

        def checked(value: Released) -> None:
            try:
                took(value)
            except Violation as violation:  # the library would only log it
                user.line.world.clock.fail(violation)

        self._writers += 1
        name = f"reader-{user.number}"
        async with zk.config("/app", Released, on_change=checked, name=name) as config:
            await super().work(user, zk)
            self._writers -= 1
            while self._writers:
                await user.flavour.sleep(0.1)
            for _ in range(10 * CONVERGENCE_SECONDS):
                if config.release and attrs.astuple(config.current) == self._latest:
                    return
                await user.flavour.sleep(0.1)
            self.require(False, f"67: a reader stays behind {self._latest}")

    async def step(self, user, zk: client.Client) -> None:
        if user.number != 1:
            async with zk.lock("/app/locks/job"):
                return
        await zk.ensure_path("/app/files")
        await zk.sync()
        names = await zk.get_children("/app/files")
        files = {name: int((await zk.get(f"/app/files/{name}")).data) for name in names}
        serial = await zk.exists("/app/serial") and int((await zk.get("/app/serial")).data)
        for _ in range(self.rng.choice((1, 8, 20))):
            serial, files = await self._publish(zk, serial, files)

    async def _publish(self, zk: client.Client, serial: int | None, before: dict[str, int]):
        """Publish the next version of the configuration in one transaction.

        It deletes a file (a znode), or sets and adds some, or both. A version with a negative
        serial is invalid. Return the new serial and files.
        """
        number = int(self.new_name())
        files = dict(before)
        async with zk.transaction() as release:
            if len(files) > 2:
                del files[gone := self.rng.choice(sorted(files))]
                release.delete(f"/app/files/{gone}")
            if self.is_over or len(files) == len(before) or self.rng.random() < 0.8:
                write = release.create if serial is None else release.set_data
                serial = number if self.is_over or self.rng.random() < 0.9 else -number
                write("/app/serial", b"%d" % serial)
                for name in self.rng.sample(sorted(files), len(files) // 2):
                    files[name] = number
                    release.set_data(f"/app/files/{name}", b"%d" % number)
                for name in (f"a{number}", f"b{number}")[: 1 + (len(files) < 5)]:
                    files[name] = number
                    release.create(f"/app/files/{name}", b"%d" % number)
            self._releases.append((serial, files))
        self._latest = (serial, files) if serial >= 0 else self._latest
        return serial, files

    async def audit(self, zk: client.Client) -> None:
        names = await zk.get_children("/app/files")
        self.require(set(names) == set(self._latest[1]), f"54: the files are {names}")
