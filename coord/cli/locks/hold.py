"""Runs a command while holding a lock or a leadership (a hold), for `coord lock` and `elect`.

The servers confirm the hold up to a deadline. A separate process, `coord.cli.child.guardian`, ends
the command before then. The exit status is the command's own, unless the hold was refused or lost.

No signal ends a process of another user, as behind `sudo`. The hold is kept while one is left.
"""

import os
import signal
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from typing import TYPE_CHECKING, Final, Literal

import attrs
import trio

from coord.cli.child import guardian
from coord.cli.child.guardian_pipes import GuardianProcess, start_guardian
from coord.cli.child.running import Child, Running, is_ending
from coord.cli.child.start_failures import start_failure
from coord.cli.connecting import say_if_guessed
from coord.cli.output import NOT_YET, UNAVAILABLE, warn
from coord.client import (
    Client,
    ClientConfig,
    Held,
    LayoutName,
    LockLost,
    Reservation,
    ZooKeeperError,
)
from coord.frozen import define
from coord.wire.reservations import TIME_MS_MAX

if TYPE_CHECKING:
    from coord.cli.child.session_closing import Farewell
    from coord.cli.holders.survey import Party

Hold = Held | Reservation

START_S: Final = 1.0
"""--at-least reserves this much more, because the command starts a little later."""
GRACE_SHARE: Final = 0.1
"""The time between SIGTERM and the deadline, as a share of the session timeout."""
TELL_SHARE: Final = 0.05
"""The interval between deadlines sent to the guardian, as a share of the session timeout."""
WIND_UP_SHARE: Final = 0.4
"""After a forwarded SIGTERM, descendants may outlive the command by this share of the session
timeout before their grace period begins: a script dies at once, while its program still saves."""
SAME_STOP_S: Final = 0.1
"""A supervisor that signals every process may reach this one so much later than the command."""
KILL_S: Final = 5.0
"""A process that has got SIGKILL and outlives it this long is reported and left."""
LEFT_POLL_S: Final = 0.01
KEEP_POLL_S: Final = 0.2
EXPIRED_SHARE: Final = 0.5
"""After a loss, the session counts as expired if no server answers for this share of its
timeout."""
QUIET_WAIT_S: Final = 0.5
"""A command that has waited this long names the holder."""
HOLDER_WITHIN_S: Final = 1.0
"""A refused command allows the servers this long to name the holder."""
_AFTER_A_SIGNAL: Final = range(129, 160)
"""The exit statuses of a command that a signal has ended, also as a shell passes them on."""


@define(eq=False, kw_only=True)
class Holding(Running):
    """One run of `coord lock` or `coord elect`."""

    what: Literal["lock", "lead"]
    """The method of `Client` that takes the hold."""
    data: str
    layout: LayoutName
    wait: bool
    session_timeout: float | None
    """In seconds; None leaves it to the environment."""
    timeout: float | None = None
    """How many seconds to wait for PATH; None: for ever, unless `wait` is false."""
    skip: bool = False
    """Whether to try once, and to count a refusal as a success."""
    at_least: float | None = None
    """For how many seconds from the command's start PATH stays taken."""
    _ended: str | None = None
    _deadline: float = 0.0
    _told: set[int] = attrs.field(factory=set, init=False)
    """The forwarded signals that have asked the command to end."""
    _survivors: str = attrs.field(default="", init=False)
    """The processes of the command that still ran when the hold was over."""

    def _settings(self) -> ClientConfig:
        config = super()._settings()
        timeout_s = self.session_timeout or config.session_timeout
        # The session must outlive this process, until the guardian has ended the command.
        return attrs.evolve(config, session_timeout=timeout_s, release_on_crash=False)

    def _take(self, number: int) -> bool:
        if is_ending(number):
            self._told.add(number)
        return super()._take(number)

    async def _work(self, zk: Client) -> None:
        timeout_s = zk.session.timeout
        limit_s = self.timeout if self.wait and not self.skip else 0
        await say_if_guessed()
        waiting = trio.CancelScope()
        if limit_s != 0:
            zk._nursery.start_soon(self._tell_of_wait, zk, waiting)  # noqa: SLF001
        try:
            with start_guardian(timeout_s * GRACE_SHARE) as own_guardian:
                self._own.add(own_guardian.pid)
                self._entrust(zk, own_guardian)
                async with self._hold(zk, limit_s, waiting) as held:
                    waiting.cancel()
                    self._entrust(zk, own_guardian)  # the first session may have expired
                    await self._run(zk, held, own_guardian)
        except trio.WouldBlock as late:
            waiting.cancel()
            # TimedOut replaces the lock's refusal. Without a refusal, no server has answered.
            if self.skip and isinstance(late.__context__, trio.WouldBlock):
                self._status = 0
            else:
                why = await self._holder(zk)
                self._give_up(f"{why}, so {self.command[0]} was not run; try again later", NOT_YET)
        except LockLost as lost:
            self._ended = lost.reason
        finally:
            waiting.cancel()
        self._own.clear()
        if self._ended is not None:
            self._give_up(f"{self.path} was lost: {self._ended}. {self._fate()}", UNAVAILABLE)

    def _entrust(self, zk: Client, own_guardian: GuardianProcess) -> None:
        if self.at_least is None:  # a session neither keeps nor ends a reservation
            own_guardian.entrust(_farewell(zk))

    def _hold(
        self, zk: Client, limit_s: float | None, waiting: trio.CancelScope
    ) -> AbstractAsyncContextManager[Hold]:
        if self.at_least is not None:
            return self._reserved(zk, self.at_least + START_S, limit_s, waiting)
        take = zk.lock if self.what == "lock" else zk.lead
        return take(self.path, os.fsencode(self.data), layout=self.layout, timeout=limit_s)

    @asynccontextmanager
    async def _reserved(
        self, zk: Client, seconds: float, limit_s: float | None, waiting: trio.CancelScope
    ) -> AsyncIterator[Hold]:
        renewal_s = max(1, zk.session.timeout)
        seconds = min(max(seconds, renewal_s), TIME_MS_MAX / 1000)
        ticket = await zk.reserve(self.path, seconds, os.fsencode(self.data), timeout=limit_s)
        waiting.cancel()  # no session shows that this reservation is our own
        block = zk.reservation(self.path, ticket.id, timeout=limit_s, takeover=renewal_s)
        held = None
        try:
            async with block as held:
                held._stay(0)  # noqa: SLF001  (until the job starts)
                yield held
        finally:
            if held is None:  # other hosts must not skip a job that has never started
                zk._take_back(ticket)

    def _fate(self) -> str:
        """Say what has become of the command after a loss."""
        if self._survivors:
            return (
                "The command still runs, perhaps beside the next holder's: this user may not signal"
                f" {self._survivors}. End that by hand, and check its work"
            )
        fate = "ran on until now" if self._has_named else "was stopped"
        return f"The command {fate}, and may be unfinished: check its work before you run it again"

    def _advice_on_survivors(self) -> str:
        own = "lock" if self.what == "lock" else "elect"
        return (
            f"{self.path} is kept, if possible, until that ends or you end it. Next time run `sudo"
            f" coord {own} …`"
        )

    async def _tell_of_wait(self, zk: Client, waiting: trio.CancelScope) -> None:
        with waiting:
            await trio.sleep(QUIET_WAIT_S)
            if holder := await self._other_holder(zk):
                warn(
                    f"waiting: {self._held_by(holder)}. The command starts by itself when its turn"
                    " comes"
                )

    async def _holder(self, zk: Client) -> str:
        """Say why the hold was not granted."""
        if not zk.standing.is_connected:
            return f"no server answered while this command waited for {self.path}"
        with trio.move_on_after(HOLDER_WITHIN_S):
            if holder := await self._other_holder(zk):
                return self._held_by(holder)
        return f"{self.path} is held by another client"

    def _held_by(self, holder: object) -> str:
        return (
            f"{self.path} is {'held' if self.what == 'lock' else 'led'} by another client, {holder}"
        )

    async def _other_holder(self, zk: Client) -> "Party | None":
        from coord.cli.holders.survey import Survey  # a free lock needs none of it

        with suppress(ZooKeeperError):
            holder = await Survey(zk).first_holder(self.path)
            if not (holder and holder.znode and holder.znode.stat.ephemeral_owner == zk.session.id):
                return holder
        return None

    def _variables(self, held: Hold) -> dict[str, str]:
        prefix = "COORD_LOCK" if self.what == "lock" else "COORD_TERM"
        return self._environment() | {
            f"{prefix}_PATH": self.path,
            f"{prefix}_TOKEN": str(held.token),
            f"{prefix}_ZNODE": self._znode(held),
        }

    def _znode(self, held: Hold) -> str:
        """Return the hold's znode below the chroot, as a client with the same hosts sees it."""
        return f"{self.path.rstrip('/')}/{held.guard().path.rpartition('/')[2]}"

    async def _run(self, zk: Client, held: Hold, own_guardian: GuardianProcess) -> None:
        """Run the command, and leave none of its processes behind, except daemons."""
        timeout_s = zk.session.timeout
        self._deadline = guardian.clock() + held.seconds_left()
        try:
            child = self._child = own_guardian.start(
                self.command, self._variables(held), self._deadline
            )
        except OSError as error:
            self._ended = own_guardian.finish()
            if self._ended is None:
                self._status = start_failure(self.command, error)
            return
        if isinstance(held, Reservation):
            held._stay(self.at_least or 0)  # noqa: SLF001
        with child:
            try:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(
                        self._prolong, held, child, own_guardian, timeout_s * TELL_SHARE
                    )
                    self._status = await child.wait()
                    if not self._told and self._status != 128 + guardian.KILL:
                        await _outlast(child, SAME_STOP_S)
                    if signal.SIGTERM in self._told:
                        await _outlast(child, timeout_s * WIND_UP_SHARE)
                    elif not self._told and self._status not in _AFTER_A_SIGNAL:
                        child.spare_daemons()
                    nursery.cancel_scope.cancel()
            finally:
                with trio.CancelScope(shield=True):
                    self._survivors = await self._end(child, own_guardian)
                    await self._keep(zk, held, child)
                self._child = None
                self._ended = own_guardian.finish()

    async def _prolong(
        self, held: Hold, child: Child, own_guardian: GuardianProcess, interval_s: float
    ) -> None:
        told = True
        while told:
            self._deadline = guardian.clock() + held.seconds_left()
            told = own_guardian.tell(self._deadline)
            await trio.sleep(interval_s if told else 0)
        child.signal(guardian.KILL)

    async def _end(self, child: Child, own_guardian: GuardianProcess) -> str:
        """End the command's remaining processes, within the grace period and the deadline.

        Return the names of those that are out of reach.
        """
        if not child.has_left_some:
            return ""
        ends_at = min(self._deadline, guardian.clock() + own_guardian.grace_s)
        if own_guardian.tell(f"end {ends_at}"):
            await _outlast(child, ends_at - guardian.clock())
        return await self._kill(child)

    async def _kill(self, child: Child) -> str:
        with trio.move_on_after(KILL_S):
            while True:
                child.signal(guardian.KILL)
                await trio.sleep(LEFT_POLL_S)
                if not child.has_left_some:
                    return ""
                if names := child.out_of_reach():
                    return names
        warn(
            f"a process of {self.command[0]} is still there after SIGKILL, perhaps because it waits"
            " for a disk: look for it with ps"
        )
        await child.wait()
        return ""

    async def _keep(self, zk: Client, held: Hold, child: Child) -> None:
        """Stay in the hold's block while processes survive, unless the znode is gone.

        A hold that counts as lost still keeps others out if its session was resumed in time.
        """
        while self._survivors:
            self._name(self._survivors)
            await trio.sleep(KEEP_POLL_S)
            is_gone = held.lost is not None and not await _exists(zk, self._znode(held))
            self._survivors = await self._kill(child)
            if is_gone:
                return


async def _exists(zk: Client, znode: str) -> bool:
    """Whether a server confirms the znode of a lost hold, before its session must have expired."""
    with trio.move_on_after(zk.session.timeout * EXPIRED_SHARE):
        while True:
            with suppress(ZooKeeperError):
                return await zk.exists(znode) is not None
            await trio.sleep(KEEP_POLL_S)
    return False


async def _outlast(child: Child, seconds: float) -> None:
    """Wait until nothing of the command is left, for at most this long."""
    with trio.move_on_after(max(0.0, seconds)):
        while True:  # on most systems no event tells when the child's own children have exited
            if not child.has_left_some:
                return
            await trio.sleep(LEFT_POLL_S)


def _farewell(zk: Client) -> "Farewell":
    """Return what the guardian needs to close this client's session."""
    loop, session = zk._calls.loop, zk.session  # noqa: SLF001
    files = None
    if (tls := loop.config.tls) is not None:
        ca, certificate, key = (str(e) if e else None for e in (tls.ca, tls.certificate, tls.key))
        files = ca, certificate, key, tls.check_hostname
    identities = [(each.scheme, each.credential) for each in loop.identities]
    timeout_ms = round(session.timeout * 1000)
    return [*loop.servers], files, identities, (timeout_ms, session.id, session.password)
