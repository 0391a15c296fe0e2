"""The guardian on Linux: it is the command's parent, and adopts each orphan of the command.

So it finds all descendants even after `coord lock` was killed. The rules of
`coord.cli.child.guardian` apply to all of them, not only to the command's group. It reads three
more lines:

    start HEX      start the command; HEX is its marshalled words and environment
    session HEX    the session of `coord lock`, as `session_closing.close_session` takes it
    spare          the command has ended by itself: `end` is only for its group

On a second pipe it reports `forked PID`, `started 0` or `failed ERRNO`, then `stopped SIGNAL` for
each stop of the command, `ending 0` before it sends SIGTERM to all, `exited CODE`, and `empty 0`
once no descendant is left.

1. No signal of `BLOCKED` ends the guardian: a supervisor may signal every process of a service. One
   that the command sends to its parent is passed on to `coord lock`.
2. To kill, the guardian repeats SIGKILL until the kernel says that it has no child.
3. Only then, and only if `coord lock` has died, does the guardian close the session. Until then it
   keeps that session alive: the guardian cannot kill a process that runs as another user.
4. The forked child itself reports `forked PID`, before it executes the command. So `coord lock`
   learns the pid even if the guardian dies right after the fork.
"""

import _thread
import marshal
import os
import select
import signal
import stat
import sys
from contextlib import suppress

from coord.cli.child import descendants
from coord.cli.child.guardian import BLOCKED, KILL, Guardian, clock
lazy from coord.cli.child.session_closing import ATTEMPT_S, Farewell, close_session

assert sys.platform == "linux"

KILL_S = 0.5
"""After `coord lock` has died, the guardian tries this long to kill the command. If processes
survive, it then resumes the session of `coord lock` to keep the lock held."""
AGAIN_S = 0.02
"""The longest pause before SIGKILL is sent again. It does not apply while a process is left that
this user may not signal, because quick retries would not help."""
REAPED_MAX = 100
"""The guardian looks at the clock after this many exits, however fast the command forks."""


class Parent(Guardian):
    """A guardian that starts the command itself."""

    def __init__(self, grace_s: float, orders: int, reports: int, woken: int) -> None:
        super().__init__(grace_s, self._send_to_all)
        self._orders = orders
        self._reports = reports
        self._woken = woken
        """Readable after a SIGCHLD."""
        self._holder = os.getppid()
        self._session = b""
        self._command = 0
        self._spares = False
        self._is_empty = True
        self._is_abandoned = False
        """Whether the input has ended."""

    def run(self) -> int:
        """Guard the command, and return the exit status."""
        status = self.watch(self._take)
        if self._is_abandoned and self._session:
            self._close_session()
        if self._is_abandoned and (names := self._describe_unkillable()):
            _warn(f"the command still runs, and no lock is kept for it: end {names} by hand")
        return status

    def _close_session(self) -> None:
        """Keep the dead `coord lock`'s session alive until the command is gone, then close it."""
        if names := self._describe_unkillable():
            _warn(
                f"the holder was killed, and its command still runs: this user may not signal"
                f" {names}. The lock is kept until you end that, or it ends"
            )
        farewell: Farewell = marshal.loads(self._session)
        while not close_session(*farewell, ends_within=self._kill_within):
            if self._kill_within(ATTEMPT_S):
                return

    def _describe_unkillable(self) -> str:
        return descendants.describe_unkillable(descendants.below(os.getpid()))

    def read(self, line: bytes) -> None:
        """Handle one line of input."""
        word, _space, rest = line.partition(b" ")
        if word == b"start":
            self._start(*marshal.loads(bytes.fromhex(rest.decode())))
        elif word == b"session":
            self._session = bytes.fromhex(rest.decode())
        elif word == b"spare":
            self._spares = not self.has_signalled
        elif word == b"done" or self.group:
            super().read(line)
        else:  # the first deadline comes before the command
            self.deadline = float(line)

    def kill(self) -> None:
        """Repeat SIGKILL until no descendant is left, or `coord lock` gives up or has died."""
        self.has_signalled = self.is_over = True
        while not self._kill_within(KILL_S) and not self._is_abandoned:
            pass

    def _kill_within(self, seconds: float) -> bool:
        """Repeat SIGKILL until all descendants are gone, or `coord lock` sends the line `done`.

        Return False if neither happens within `seconds`.
        """
        ends_at = clock() + seconds
        while self._has_left_some():
            if (left_s := ends_at - clock()) <= 0:
                return False
            self._signal(KILL)
            if b"done" in (self._take(left_s if self._describe_unkillable() else AGAIN_S) or b""):
                self._is_abandoned = False
                break
        return True

    @property
    def _is_sparing(self) -> bool:
        return self._spares and self.was_requested and not self._is_abandoned

    def _has_left_some(self) -> bool:
        return descendants.has_members(self.group) if self._is_sparing else not self._is_empty

    def _send_to_all(self, group: int, number: int) -> None:
        if self._is_sparing:
            os.killpg(group, number)
        elif not self._is_empty:
            if number == signal.SIGTERM:
                self._report("ending", 0)
            descendants.signal_all(os.getpid(), group, number)

    def _take(self, seconds: float) -> bytes | None:
        watched = select.poll()  # `select` fails behind a thousand inherited descriptors
        watched.register(self._woken, select.POLLIN)
        if not self._is_abandoned:
            watched.register(self._orders, select.POLLIN)
        ready = dict(watched.poll(seconds * 1000))
        if self._woken in ready:
            os.read(self._woken, 4096)
            self._reap()
        if self._orders not in ready:
            return None
        piece = os.read(self._orders, 1 << 16)
        self._is_abandoned = not piece
        return piece

    def _start(self, command: list[bytes], environment: dict[bytes, bytes]) -> None:
        if clock() >= self.deadline - self.grace_s:
            self.kill()
            return
        self._follow_rotation()
        while signal.sigtimedwait(BLOCKED, 0):
            pass  # it came while `coord lock` waited, and is not the command's
        failure, failing = os.pipe()
        try:
            if (pid := os.fork()) == 0:
                _become(command, environment, self._reports, failing)
        except OSError as error:
            self._report("failed", error.errno or 0)
            return
        os.close(failing)
        if number := os.read(failure, 16):  # a successful exec closes the pipe
            os.waitpid(pid, 0)
            self._report("failed", int(number))
            return
        self.group = self._command = pid
        self._is_empty = False
        self._report("started", 0)
        _thread.start_new_thread(self._pass_on_signals, ())

    def _follow_rotation(self) -> None:
        """Take over the log files that `coord lock` has reopened while it waited."""
        for descriptor in (1, 2):
            with suppress(OSError):
                name = f"/proc/{self._holder}/fd/{descriptor}"
                old = os.fstat(descriptor)
                if stat.S_ISREG(old.st_mode) and not os.path.samestat(old, os.stat(name)):
                    os.dup2(new := os.open(name, os.O_WRONLY | os.O_APPEND), descriptor)
                    os.close(new)

    def _reap(self) -> None:
        for _ in range(REAPED_MAX):
            try:
                pid, status = os.waitpid(-1, os.WNOHANG | os.WUNTRACED)
            except ChildProcessError:
                self._is_empty = True
                self._report("empty", 0)
                return
            if not pid:
                return
            if pid == self._command and os.WIFSTOPPED(status):
                self._report("stopped", os.WSTOPSIG(status))
            elif pid == self._command:
                self._command = 0  # another descendant may get this id
                self._report("exited", os.waitstatus_to_exitcode(status))
        signal.raise_signal(signal.SIGCHLD)  # go on after a look at the clock

    def _report(self, word: str, number: int) -> None:
        with suppress(OSError):  # `coord lock` is dead, or is stopped and the pipe is full
            os.write(self._reports, f"{word} {number}\n".encode())

    def _pass_on_signals(self) -> None:
        """Follow rule 1, in a thread. A sender that has exited may have been the command's."""
        while True:
            came = signal.sigwaitinfo(BLOCKED)
            sender: int | None = came.si_pid
            while sender and sender != os.getpid():
                sender = descendants.parent_of(sender)
            if sender != 0 and os.getppid() == self._holder:
                os.kill(self._holder, came.si_signo)


def _warn(sentence: str) -> None:
    with suppress(OSError):
        os.write(2, os.fsencode(f"coord: {sentence}\n"))


def _become(
    command: list[bytes], environment: dict[bytes, bytes], reports: int, failing: int
) -> None:
    """Turn a fork into the command. It keeps the descriptors that `coord lock` has inherited."""
    try:
        os.setpgid(0, 0)
        descendants.die_with_parent()
        os.write(reports, b"forked %d\n" % os.getpid())
        for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them
            signal.signal(number, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, BLOCKED)
        os.execvpe(command[0], command, environment)
    except OSError as error:
        os.write(failing, str(error.errno).encode())
    finally:
        os._exit(127)


def main() -> None:
    """Run the guardian: `GRACE_SECONDS ORDERS REPORTS`. It starts with the signals blocked."""
    orders, reports = map(int, sys.argv[2:])
    woken, wake = os.pipe()
    for descriptor in (orders, reports):
        os.set_inheritable(descriptor, False)  # noqa: FBT003
    for descriptor in (reports, woken, wake):
        os.set_blocking(descriptor, False)
    signal.set_wakeup_fd(wake, warn_on_full_buffer=False)
    signal.signal(signal.SIGCHLD, lambda *_: None)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGCHLD})
    descendants.adopt_orphans()
    os._exit(Parent(float(sys.argv[1]), orders, reports, woken).run())
