"""The processes of the server on this host, which Linux's /proc shows, and its programs."""

import os
import signal
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

import trio

from coord.base.host import unix
from coord.programs.failover.driver import StepError
from coord.programs.failover.postgres.debian import Installation
from coord.programs.failover.postgres.facts import position_in
from coord.programs.failover.postgres.folder import PROMOTING, STANDBY, Folder, Rewind
from coord.programs.failover.postgres.polling import Polling

_NAMES: Final = ("postgres\n", "postmaster\n")
_STATUS_LINE: Final = 7
"""The line of postmaster.pid that says `starting`, `ready`, `standby` or `stopping`."""
_START_S: Final = 1
"""How long the command that starts the server is watched for a failure. It may run on."""


class Control(NamedTuple):
    """What the control file says, also of a server that does not run."""

    state: str
    """Such as `shut down`, `in production` or `in archive recovery`."""
    least_timeline: int
    least_position: int
    """A standby takes connections only once it has replayed so far, on `least_timeline`."""


class Server:
    """The server of one data folder."""

    def __init__(self, installation: Installation) -> None:
        self.installation = installation
        self.folder = Folder(installation.data)
        self._place: os.stat_result | None = None
        """The data folder, in which all of the server's processes work, even if it is unmounted."""
        self._pid = 0

    def postmaster(self) -> int | None:
        """Return the pid of the server's first process, if that runs."""
        pid = self.folder.read("postmaster.pid").partition(b"\n")[0]
        if not self._is_own(self._pid):
            with suppress(OSError):
                self._place = self.folder.path.stat()
                self._pid = int(pid) if pid.isdigit() else 0
        return self._pid if self._is_own(self._pid) else None

    def status(self) -> str:
        """Return what the running server says of itself; "" if it does not run."""
        if self.postmaster() is None:
            return ""
        lines = self.folder.read("postmaster.pid").decode(errors="replace").splitlines()
        return "".join(lines[_STATUS_LINE : _STATUS_LINE + 1]).strip() or "starting"

    async def control(self) -> Control:
        """Read the control file. If that fails, the state is ""."""
        with suppress(StepError, KeyError):
            lines = (
                each.partition(":") for each in (await self.run("pg_controldata")).splitlines()
            )
            fields = {label: value.strip() for label, _, value in lines}
            return Control(
                fields["Database cluster state"],
                int(fields["Min recovery ending loc's timeline"]),
                position_in(fields["Minimum recovery ending location"]),
            )
        return Control("", 0, 0)

    def send(self, number: int, pid: int | None = None) -> None:
        """Send a signal to one of the server's processes, by default to its first."""
        postmaster = self.postmaster()
        if (pid := pid or postmaster) and self._is_own(pid):
            with suppress(ProcessLookupError):
                os.kill(pid, number)

    async def stop(self, fast_s: float, immediate_s: float) -> bool:
        """Return once no process is left, and tell whether the server has stopped in order.

        Only such a stop sends the last WAL to the standbys.
        """
        was_running = self.postmaster() is not None
        is_orderly = was_running and await self._ends(signal.SIGINT, fast_s)
        if not is_orderly:
            await self._ends(unix.SIGQUIT, immediate_s)
        async for _ in Polling():  # a backend can outlive the first process, and commit
            if not (left := self._processes()):
                break
            for pid in left:
                self.send(unix.SIGKILL, pid)
        return is_orderly

    def demand_whole_folder(self) -> None:
        """Leave a folder alone that is being filled or rewound, or is only a mount point."""
        if self.folder.rewind() is not Rewind.NONE:
            raise StepError("it stays out until its rewind has ended")
        if not self.folder.has("global/pg_control"):
            raise StepError(f"{self.folder.path} has no database: mount its volume, or rebuild it")

    async def start(self) -> None:
        """Have the stopped server started as a standby. It may not answer yet."""
        self.demand_whole_folder()
        self.folder.write(STANDBY)
        self.folder.remove(PROMOTING)
        command = self.installation.start
        try:
            process = await trio.lowlevel.open_process(
                command, stdin=subprocess.DEVNULL, **self._apart()
            )
        except OSError as error:
            raise StepError(f"{command[0]} cannot be run: {error.strerror}. Mend PGSTART") from None
        with trio.move_on_after(_START_S):
            if status := await process.wait():
                raise StepError(f"{command[0]} has exited with {status}: see the sidecar's log")

    async def until_ready(self) -> None:
        """Return once the server takes connections."""
        async for _ in Polling():
            if self.status() == "ready":
                return

    async def run(self, program: str, *arguments: str, holding: Sequence[int] = ()) -> str:
        """Run one of PostgreSQL's programs on the folder, as its owner, and return the output."""
        try:
            done = await trio.run_process(
                [self.installation.programs / program, "-D", self.folder.path, *arguments],
                capture_stdout=True,
                stderr=subprocess.STDOUT,
                check=False,
                pass_fds=holding,
                **self._as_owner(),
            )
        except OSError as error:
            raise StepError(f"{program} cannot be run: {error}") from None
        output = done.stdout.decode(errors="replace")
        if done.returncode:
            said = output.partition(f"{program}: error: ")[2] or f"status {done.returncode}"
            raise StepError(f"{program} has failed: {' '.join(said.split())}")
        return output

    def owner(self) -> str:
        """Return the name of the server's user."""
        with suppress(OSError, KeyError):
            return self.folder.path.owner()
        return "postgres"

    def home(self) -> Path | None:
        """Return the home folder of the server's user."""
        with suppress(RuntimeError):
            return Path(f"~{self.owner()}").expanduser()
        return None

    def _apart(self) -> dict[str, Any]:
        """Return the options of a process without the sidecar's signals and logins."""
        hidden = ("COORD_", "REPLICATION")
        variables = {key: value for key, value in os.environ.items() if not key.startswith(hidden)}
        if home := self.home():  # libpq gives up TLS if it cannot look into its HOME
            variables["HOME"] = str(home)
        with suppress(KeyError, OSError):  # libpq would not fall back on the user's own file
            if Path(variables["PGPASSFILE"]).owner() != self.owner():
                del variables["PGPASSFILE"]
        return {"env": variables, "cwd": "/", "start_new_session": True}

    def _as_owner(self) -> dict[str, Any]:
        options, owner = self._apart(), self.folder.path.stat()
        options["env"]["LC_ALL"] = "C"
        if unix.geteuid() == 0:
            groups = unix.getgrouplist(self.owner(), owner.st_gid)
            options |= {"user": owner.st_uid, "group": owner.st_gid, "extra_groups": groups}
        return options

    async def _ends(self, number: int, seconds: float) -> bool:
        self.send(number)
        with trio.move_on_after(seconds):
            async for _ in Polling():
                if self.postmaster() is None:
                    return True
        return False

    def _processes(self) -> list[int]:
        pids = (int(each.name) for each in Path("/proc").glob("[0-9]*"))
        return list(filter(self._is_own, pids))

    def _is_own(self, pid: int) -> bool:
        """Whether this is a living process of the server. A pid alone may have been reused."""
        with suppress(OSError):
            is_postgres = Path(f"/proc/{pid}/comm").read_text("ascii", "replace") in _NAMES
            if is_postgres and self._place:
                return os.path.samestat(Path(f"/proc/{pid}/cwd").stat(), self._place)
        return False
