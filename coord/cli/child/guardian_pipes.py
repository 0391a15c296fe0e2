"""Starts a guardian and talks to it: the end of the pipes that `coord lock` or `dev` holds."""

import marshal
import os
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import IO, TYPE_CHECKING, Final

from coord.base.host import unix
from coord.cli.child import guardian
from coord.cli.child.job_environment import job_environment
from coord.cli.child.running import Child
lazy from coord.cli.child.session_closing import Farewell

if sys.platform != "win32" and (TYPE_CHECKING or unix.IS_HERE):
    from coord.cli.child import descendants
    from coord.cli.child.unix_groups import GuardiansChild


_LOSSES: Final = {0: None, 1: "no server confirmed in time that it is still held"}
"""Maps the guardian's exit status to the reason why the hold counts as lost."""


def _program(module: str) -> list[str]:
    root = str(Path(guardian.__file__).parents[3])
    name = f"coord.cli.child.{module}"
    line = f"import sys; sys.path.append({root!r}); from {name} import main; main()"
    return [sys.executable, "-I", "-S", "-c", line]


@contextmanager
def _signals_blocked() -> Iterator[None]:
    """A process that is started in this block inherits the mask, before its first instruction."""
    if not unix.IS_HERE:
        yield
        return
    before = unix.pthread_sigmask(unix.SIG_BLOCK, guardian.BLOCKED)
    try:
        yield
    finally:
        unix.pthread_sigmask(unix.SIG_UNBLOCK, {*guardian.BLOCKED} - before)


class GuardianProcess(AbstractContextManager["GuardianProcess"]):
    """A guardian of one process group or job object. As a context manager, it is dismissed."""

    def __init__(self, grace_s: float = 0.0) -> None:
        self.grace_s = grace_s
        with _signals_blocked():
            self._process, self._input = self._spawn()

    def _spawn(self) -> tuple[subprocess.Popen[bytes], IO[bytes]]:
        process = subprocess.Popen(
            [*_program("guardian" if unix.IS_HERE else "windows_jobs"), str(self.grace_s)],
            stdin=subprocess.PIPE,
            start_new_session=unix.IS_HERE,  # Ctrl-C must not reach it
            creationflags=getattr(subprocess, "CREATE_NEW_PROCESS_GROUP", 0),
        )
        assert process.stdin is not None
        return process, process.stdin

    def __exit__(self, *_exception: object) -> None:
        self.finish()

    @property
    def pid(self) -> int:
        """The guardian's process id."""
        return self._process.pid

    def start(self, command: Sequence[str], variables: Mapping[str, str], until: float) -> Child:
        """Start the command, which must have ended at `until`. Raises OSError."""

        def announce(group: int) -> None:
            self.tell(f"{group}\n{until}")

        if unix.IS_HERE:  # in the fork, so that the command never runs unknown to the guardian
            return Child(command, variables, prepare=lambda: announce(os.getpid()))
        child = Child(command, variables)
        announce(child.group)
        return child

    def entrust(self, session: Farewell) -> None:
        """Do nothing: this guardian cannot see that all descendants are gone."""

    def tell(self, what: object) -> bool:
        """Send a line. Return False if the guardian is dead."""
        self._resume()
        try:
            self._input.write(f"{what}\n".encode())
            self._input.flush()
        except OSError, ValueError:  # Windows calls a broken pipe EINVAL
            return False
        return True

    def _resume(self) -> None:
        """Continue a guardian that somebody has stopped: it would guard nothing."""
        if hasattr(signal, "SIGCONT") and self._process.returncode is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, signal.SIGCONT)

    def finish(self) -> str | None:
        """Dismiss the guardian. Return why the command had to be ended, or None."""
        self.tell("done")
        with suppress(OSError):
            self._input.close()
        return _LOSSES.get(
            self._process.wait(), "the guardian process, which supervises the command, has ended"
        )


if sys.platform != "win32":

    class ParentProcess(GuardianProcess):
        """A guardian that is the command's parent: see `coord.cli.child.linux_guardian`."""

        _entrusted: Farewell | None = None

        def _spawn(self) -> tuple[subprocess.Popen[bytes], IO[bytes]]:
            # If the guardian is killed, its orphans come to this process. With other children, as
            # after a script's `exec`, they could not be told from the orphans of those.
            self._adopts = not descendants.has_children()
            descendants.adopt_orphans(adopts=self._adopts)
            (orders, ordering), (reported, reports) = os.pipe(), os.pipe()
            self._reports = open(reported, "rb", buffering=0)  # noqa: SIM115
            try:
                for descriptor in (orders, reports):
                    os.set_inheritable(descriptor, True)  # noqa: FBT003
                words = [*_program("linux_guardian"), *map(str, (self.grace_s, orders, reports))]
                # It stays in this session, where the command needs the terminal.
                process = subprocess.Popen(words, close_fds=False, process_group=0)
            finally:
                os.close(orders)
                os.close(reports)
            return process, open(ordering, "wb")

        def start(
            self, command: Sequence[str], variables: Mapping[str, str], until: float
        ) -> Child:
            """Have the guardian start the command. Raises OSError."""
            words = [*map(os.fsencode, command)]
            environment = {
                os.fsencode(name): os.fsencode(text)
                for name, text in job_environment(variables).items()
            }
            self.tell(f"{until}\nstart {marshal.dumps((words, environment)).hex()}")
            return GuardiansChild(
                self._process, self._reports.fileno(), self.tell, adopts=self._adopts
            )

        def entrust(self, session: Farewell) -> None:
            """Tell the session that the guardian is to close if this process is killed."""
            if session != self._entrusted:
                self._entrusted = session
                self.tell(f"session {marshal.dumps(session).hex()}")

        def finish(self) -> str | None:
            """Dismiss the guardian. The daemons that it has spared go to init."""
            descendants.adopt_orphans(adopts=False)
            self._reports.close()
            return super().finish()


def start_guardian(grace_s: float = 0.0) -> GuardianProcess:
    """Start the kind of guardian that reaches the most processes on this system."""
    if sys.platform != "win32" and unix.IS_HERE and descendants.can_be_found():
        return ParentProcess(grace_s)
    return GuardianProcess(grace_s)
