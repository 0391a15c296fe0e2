"""Runs a command while holding a lock or a leadership (a hold), for `coord lock` and `elect`.

The servers confirm the hold up to a deadline. A separate process, `coord.cli.guardian`, ends the
command before then. The exit status is the command's own, unless the hold was refused or lost.
"""

import subprocess
import sys
from contextlib import AbstractContextManager, suppress
from pathlib import Path
from typing import IO, Final, Literal

import attrs
import trio

from coord import unix
from coord.cli import guardian
from coord.cli.console import NOT_YET, UNAVAILABLE
from coord.cli.running import Child, Running
from coord.client import Client, ClientConfig, Held, LayoutName, LockLost
from coord.frozen import define

GRACE_SHARE: Final = 0.1
"""The time between SIGTERM and the deadline, as a share of the session timeout."""
TELL_SHARE: Final = 0.05
"""The interval between deadlines sent to the guardian, as a share of the session timeout."""
LEFT_POLL_S: Final = 0.01
_GUARDIAN_OF_JOBS: Final = (
    f"import sys; sys.path.append({str(Path(guardian.__file__).parents[2])!r});"
    " from coord.cli.jobs import guard; guard()"
)


_LOSSES: Final = {0: None, 1: "no server confirmed in time that it is held"}
"""Maps the guardian's exit status to the reason why the hold counts as lost."""


class GuardianProcess(AbstractContextManager["GuardianProcess"]):
    """Starts a guardian and talks to it. As a context manager, it dismisses the guardian."""

    def __init__(self, grace_s: float = 0.0) -> None:
        self.grace_s = grace_s
        program = [guardian.__file__] if unix.IS_HERE else ["-c", _GUARDIAN_OF_JOBS]
        self._process = subprocess.Popen(
            [sys.executable, "-I", "-S", *program, str(grace_s)],
            stdin=subprocess.PIPE,
            start_new_session=unix.IS_HERE,  # Ctrl-C must not reach it
            creationflags=getattr(subprocess, "CREATE_NEW_PROCESS_GROUP", 0),
        )
        assert self._process.stdin is not None
        self._input: IO[bytes] = self._process.stdin

    def __exit__(self, *_exception: object) -> None:
        self.finish()

    def tell(self, what: object) -> bool:
        """Send a line. Return False if the guardian is dead."""
        try:
            self._input.write(f"{what}\n".encode())
            self._input.flush()
        except (OSError, ValueError):  # Windows calls a broken pipe EINVAL
            return False
        return True

    def finish(self) -> str | None:
        """Dismiss the guardian. Return why the command had to be ended, or None."""
        self.tell("done")
        with suppress(OSError):
            self._input.close()
        return _LOSSES.get(self._process.wait(), "its guardian ended")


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
    _ended: str | None = None
    _deadline: float = 0.0

    def _settings(self) -> ClientConfig:
        config = super()._settings()
        return attrs.evolve(config, session_timeout=self.session_timeout or config.session_timeout)

    async def _work(self, zk: Client) -> None:
        take, timeout_s = zk.lock if self.what == "lock" else zk.lead, zk.session.timeout
        try:
            with GuardianProcess(timeout_s * GRACE_SHARE) as guard:
                hold = take(self.path, self.data.encode(), layout=self.layout, wait=self.wait)
                async with hold as held:
                    await self._run(held, guard, zk.session.timeout * TELL_SHARE)
        except trio.WouldBlock:
            self._give_up(f"{self.path} is held by another client", NOT_YET)
        except LockLost as lost:
            self._ended = lost.reason
        if self._ended is not None:
            self._give_up(f"{self.path} was lost: {self._ended}", UNAVAILABLE)

    async def _run(self, held: Held, guard: GuardianProcess, interval_s: float) -> None:
        """Run the command, and leave none of its processes behind."""
        self._deadline = guardian.clock() + held.seconds_left()
        prefix = "COORD_LOCK" if self.what == "lock" else "COORD_TERM"
        variables = {
            f"{prefix}_PATH": self.path,
            f"{prefix}_TOKEN": str(held.token),
            # The path is relative to the chroot, as a client with the same COORD_HOSTS sees it.
            f"{prefix}_ZNODE": f"{self.path}/{held.guard().path.rpartition('/')[2]}",
        }
        if (child := self._start(variables)) is None:
            return
        with child:
            try:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._prolong, held, child, guard, interval_s)
                    self._status = await child.wait()
                    nursery.cancel_scope.cancel()
            finally:
                with trio.CancelScope(shield=True):
                    await self._end(child, guard)
                self._child = None
                self._ended = guard.finish()

    async def _prolong(
        self, held: Held, child: Child, guard: GuardianProcess, interval_s: float
    ) -> None:
        told = guard.tell(child.group)
        while told:
            self._deadline = guardian.clock() + held.seconds_left()
            told = guard.tell(self._deadline)
            await trio.sleep(interval_s)
        child.signal(guardian.KILL)

    async def _end(self, child: Child, guard: GuardianProcess) -> None:
        """End the command's remaining processes, within the grace period and the deadline."""
        if not child.has_left_some:
            return
        ends_at = min(self._deadline, guardian.clock() + guard.grace_s)
        if guard.tell(f"end {ends_at}"):
            with trio.move_on_after(max(0.0, ends_at - guardian.clock())):
                await child.wait()
                while True:  # no event tells when the child's own children have exited
                    if not child.has_left_some:
                        break
                    await trio.sleep(LEFT_POLL_S)
        child.signal(guardian.KILL)
        await child.wait()
