"""A sidecar: it carries out what the rules decide, one action at a time."""

import signal
import socket
from collections.abc import AsyncIterable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

import attrs
import trio

from coord.base.frozen import define
from coord.client import (
    Away,
    BadArguments,
    BadVersion,
    Cache,
    Client,
    Held,
    LockLost,
    NoAuth,
    NoChildrenForEphemerals,
    NodeExists,
    NoNode,
    Session,
    ZooKeeperError,
)
from coord.programs.failover import znodes
from coord.programs.failover.driver import Driver, Duty, Order, StepError, VotingDriver, time_limit
from coord.programs.failover.rules import succession, term, timing, voting
from coord.programs.failover.rules.actions import (
    UNINTERRUPTED,
    Action,
    Outcome,
    Probe,
    Task,
    task_of,
)
from coord.programs.failover.rules.decisions import decide
from coord.programs.failover.rules.memory import Membership, Memory, Role
from coord.programs.failover.rules.standing import unused_advice
from coord.programs.failover.rules.state import Election, Report, View
from coord.programs.failover.znodes import ALIVE, STATE, RefusedError, encoded, member

_MISCONFIGURED: Final = (NoAuth, BadArguments, NoNode, NoChildrenForEphemerals)
_ROUNDING_S: Final = 0.001
_SUCCESSES: Final = {
    Task.PROMOTE: "is promoted",
    Task.DEMOTE: "is demoted",
    Task.REWIND: "is rewound",
}


def this_host() -> str:
    """Return the host's name, and on Linux what tells it from its clones and its earlier boots."""
    with suppress(OSError):
        boot = Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii")
        return f"{socket.gethostname()} {boot.strip()}"
    return socket.gethostname()


@define(eq=False)
class Sidecar:
    """One member of the election at a path."""

    _zk: Client
    _path: str
    _memory: Memory
    _driver: Driver
    _say: Callable[[str], None]
    _clock: Callable[[], float]
    """The client's clock."""

    _least_timeout: float = attrs.field(
        default=attrs.Factory(lambda self: self._memory.timeout, takes_self=True), init=False
    )
    """The T that the operator has asked for."""
    _cache: Cache | None = attrs.field(default=None, init=False)
    _view: View = attrs.field(factory=View, init=False)
    _published: int = attrs.field(default=0, init=False)
    """The number of the cache's state that `_view` shows."""
    _sessions: set[int] = attrs.field(factory=set, init=False)
    """The sessions in which this process has tried to join."""
    _proof: tuple[Session, Held] | None = attrs.field(default=None, init=False)
    """A session, and a hold that tells how long the session is sure to last."""
    _last_token: int | None = attrs.field(default=None, init=False)
    """The token of the last term under this sidecar's name, for its demotion."""
    _notice: str = attrs.field(default="", init=False)
    _signal: int = attrs.field(default=0, init=False)
    _news: trio.Event = attrs.field(factory=trio.Event, init=False)
    _acting: trio.CancelScope = attrs.field(factory=trio.CancelScope, init=False)
    _running: trio.CancelScope = attrs.field(factory=trio.CancelScope, init=False)

    async def run(self, signals: AsyncIterable[int]) -> int:
        """Work until SIGINT or SIGTERM comes, and return its number.

        Raises RefusedError if another sidecar takes over, SIGINT cannot demote, or the servers
        lower T. It also raises their refusal of its login or its path. If it has joined, it demotes
        its copy first.
        """
        memory = self._memory
        try:
            with self._running:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._take_signals, signals)
                    for task in (self._follow_znodes, self._tick, self._work):
                        nursery.start_soon(task)
        except ExceptionGroup as group:
            # Rule 5. If its login was revoked, for example, no successor can take over.
            has_joined = memory.membership is not Membership.NEW
            if has_joined and not succession.is_harmless(self._view, memory):
                await self._act(Task.DEMOTE, self._view)
            error = _first(group)
            raise error from error.__cause__
        finally:
            has_left = memory.is_leaving and succession.is_harmless(self._view, memory)
            if self._sessions and not has_left:
                with suppress(Away):
                    self._zk.export_session()  # Rule 7: a successor has T to take over
        if succession.is_replaced(self._view, memory):
            raise RefusedError(f"another sidecar has taken over as {memory.name}, so this one ends")
        if memory.is_leaving and not has_left:
            raise RefusedError(f"{memory.name} may still be a primary: its demotion has failed")
        return self._signal

    async def _take_signals(self, signals: AsyncIterable[int]) -> None:
        async for self._signal in signals:
            self._memory.is_leaving |= self._signal == signal.SIGINT
            self._running.deadline = trio.current_time() + self._memory.timeout
            self._look()

    async def _follow_znodes(self) -> None:
        async with self._zk.cache(self._path) as cache, trio.open_nursery() as nursery:
            await cache.sync()
            if STATE not in cache and "/" in cache and cache["/"].data:
                raise RefusedError(
                    f"{self._path} has data, but no election, so nothing was done. Choose another"
                    " PATH, or delete this one"
                )
            self._accept_timeout(self._zk.session)
            self._cache = cache
            nursery.start_soon(self._prove_session)
            async for _ in cache.states():
                self._look()

    def _accept_timeout(self, session: Session) -> None:
        """Take the session's timeout for T, unless it is lower: a demotion may need T/3."""
        if session.timeout < self._least_timeout - _ROUNDING_S:
            raise RefusedError(
                f"--timeout is {self._least_timeout:g}s, but the servers allow {session.timeout:g}s"
                " at most. Give that --timeout to all sidecars, or raise session_max_ms"
            )
        self._memory.timeout = session.timeout

    async def _prove_session(self) -> None:
        """Hold a lock that all sidecars share, for the care that the client takes of a holder.

        Proofs by `sync` would not do: without a hold, the client leaves a hanging replica too late.
        """
        while True:
            with suppress(LockLost, ZooKeeperError, Away):
                async with self._zk.read_lock(self._path + ALIVE) as held:
                    self._proof = self._zk.session, held
                    self._look()
                    await trio.sleep_forever()
            await trio.sleep(timing.GLANCE * self._memory.timeout)

    async def _tick(self) -> None:
        while True:
            await trio.sleep(timing.GLANCE * self._memory.timeout)
            self._look()

    def _look(self) -> None:
        """Update the memory, interrupt an action whose premise is gone, and wake the worker."""
        memory, now = self._memory, self._clock()
        session = self._read_cache()
        view, is_joined = self._view, session in self._sessions
        if is_joined and self._proof and self._proof[0].id == session:
            self._accept_timeout(self._proof[0])  # each new connection may change it
            memory.trusted_until = now + self._proof[1].seconds_left()
        if memory.observe(view, now, is_joined=is_joined):
            self._acting.cancel()
        if view.election.holder == memory.name:
            self._last_token = view.election.token
        may_exit = self._signal and succession.may_exit(view, memory, now)
        if may_exit or succession.is_replaced(view, memory):
            self._running.cancel()
        elif (notice := self._why_it_waits(now)) != self._notice:
            self._notice = notice
            if notice:
                self._say(notice)
        self._news.set()

    def _read_cache(self) -> int | None:
        """Update the view. Return the session that owns the report under this sidecar's name."""
        if (cache := self._cache) is None:
            return None
        if cache.published != self._published:
            blank = self._memory.blank_election
            known = self._view.election if self._published else blank
            self._view = znodes.view_of(cache, if_missing=blank, if_spoilt=known)
            self._published = cache.published
        name = self._memory.name
        return cache[member(name)].stat.ephemeral_owner if name in self._view.reports else None

    def _why_it_waits(self, now: float) -> str:
        memory, view = self._memory, self._view
        if view.is_spoilt:
            return znodes.spoilt_advice(self._path)
        if not memory.is_joined and memory.name in view.reports and memory.role is Role.DEMOTED:
            host = view.reports[memory.name].host_name
            return (
                f"a sidecar on {host} has the name {memory.name}. This one waits until it is gone"
            )
        if not memory.is_trusted(now) and term.may_stay(view, memory):
            return f"{memory.name} stays the primary without coord, while its commits succeed"
        if not memory.is_trusted(now):
            return f"{memory.name} cannot be the primary until this sidecar is in touch with coord"
        return unused_advice(self._path) if view.election.is_unused else ""

    async def _work(self) -> None:
        while True:
            self._look()
            await trio.lowlevel.checkpoint_if_cancelled()
            self._news, self._acting = trio.Event(), trio.CancelScope()
            action = decide(self._view, self._memory, now := self._clock())
            if action is None or (action is Task.JOIN and self._cache is None):
                with trio.move_on_after(self._memory.seconds_until_due(now)):
                    await self._news.wait()
            elif action in UNINTERRUPTED:
                # Rule 17: not even a signal ends a rewind.
                with trio.CancelScope(shield=action is Task.REWIND):
                    await self._act(action, self._view)
            else:
                with self._acting:
                    await self._act(action, self._view)

    async def _act(self, action: Action, view: View) -> None:
        memory, task = self._memory, task_of(action)
        memory.begin(action, self._clock())
        try:
            outcome = Outcome(probe=await self._carry_out(action, view))
        except StepError as error:
            outcome = Outcome(str(error), error.cause)
        except ZooKeeperError as error:
            if isinstance(error, _MISCONFIGURED) and memory.membership is Membership.NEW:
                raise  # a wrong login or path must not cost a copy its role
            outcome = Outcome(f"a write below {self._path} has failed: {type(error).__name__}")
        fault_before, flaws_before = memory.faults.get(task), memory.report.flaws
        memory.end(task, view, self._clock(), outcome)
        if (fault := memory.faults[task]) and fault != fault_before:
            self._say(f"{memory.name}: {fault}")
        elif not fault and task in _SUCCESSES:
            self._say(f"{memory.name} {_SUCCESSES[task]}")
        if (flaws := memory.report.flaws) and flaws != flaws_before:
            self._say(f"{memory.name}: {flaws}")

    async def _carry_out(self, action: Action, view: View) -> Probe | None:
        """Return what the action has found, if it is a probe."""
        task, driver = task_of(action), self._driver
        order = self._order(task, view.election)
        match task:
            case Task.PROBE:
                return await driver.probe(order)
            case Task.PROMOTE:
                await driver.promote(order)
            case Task.DEMOTE:
                await driver.demote(order)
            case Task.FOLLOW:
                await driver.follow(order)
            case Task.DETACH | Task.REWIND:
                assert isinstance(driver, VotingDriver)
                await (driver.detach if task is Task.DETACH else driver.rewind)(order)
            case Task.STAY:
                assert isinstance(driver, VotingDriver)
                limit = timing.SHORT_LIMIT * order.timeout  # Rule 16
                with time_limit(limit, "no other voter has acknowledged a test commit"):
                    await driver.stay(order)
            case _:
                with trio.move_on_after(timing.SHORT_LIMIT * self._memory.timeout):
                    await self._write(action, view)
        return None

    def _order(self, task: Task, election: Election) -> Order:
        memory, is_demotion = self._memory, task is Task.DEMOTE
        is_holder = election.holder == memory.name
        duty = Duty.PRIMARY if is_holder and not is_demotion else Duty.STANDBY
        return Order(
            name=memory.name,
            timeout=memory.timeout,
            duty=Duty.EITHER if election.is_unused and memory.role is Role.UNTOUCHED else duty,
            token=self._last_token if is_demotion else election.token,
            primary=election.primary,
            unfenced=tuple(name for name in election.unfenced if name != memory.name),
            voters=voting.of_term(election, memory.report.voters) if is_holder else election.voters,
            floor=election.floor,
            spare_s=max(memory.trusted_until - self._clock(), 0) if memory.is_joined else 0,
        )

    async def _write(self, action: Action, view: View) -> None:
        """Write, and wait until the cache shows the result, so that the next decision sees it."""
        zk, path, cache = self._zk, self._path, self._cache
        assert cache is not None
        if STATE not in cache:
            with suppress(NodeExists):
                await zk.create(path + STATE, encoded(self._memory.blank_election), makepath=True)
        else:
            with suppress(BadVersion, NodeExists, NoNode):  # the view was outdated
                if isinstance(action, Report):
                    await zk.set(path + member(self._memory.name), encoded(action))
                elif isinstance(action, Election):
                    async with zk.transaction() as transaction:
                        znodes.store(transaction, path, view, action)
                else:
                    await self._join(view, cache)
        await cache.sync()

    async def _join(self, view: View, cache: Cache) -> None:
        path, name, report = self._path, self._memory.name, self._memory.report
        own = member(name)
        self._sessions.add(self._zk.session.id)
        async with self._zk.transaction() as transaction:
            # This changes the election's version, so nobody ends a term whose holder is back.
            znodes.store(transaction, path, view, view.election.listing({name: report}))
            if own in cache:
                transaction.delete(path + own)
            transaction.create(path + own, encoded(report), ephemeral=True)


def _first(group: ExceptionGroup[Exception]) -> Exception:
    error = group.exceptions[0]
    return _first(error) if isinstance(error, ExceptionGroup) else error
