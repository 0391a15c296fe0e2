"""`coord dev`: a whole ensemble on loopback, one process for each replica."""

import ctypes
import errno
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from types import FrameType
from typing import NoReturn

import click
import trio

import coord
from coord import unix
from coord.cli.console import WRONG, give_up
from coord.cli.guardian import KILL
from coord.cli.hangups import Hangups
from coord.cli.hold import GuardianProcess
from coord.cli.running import Child, start_child, start_failure, taken_signals
from coord.cli.servers import monitor
from coord.cli.stderr import log_options
from coord.quorums import QuorumError, excerpt, parse
from coord.storage.file_systems import SCRATCH
from coord.storage.scratch import scratch_folder
from coord.wire.address import Address

SERVES_WITHIN_S = 120.0
"""A start takes 1 s, but up to 30 s on a busy machine."""
ENDS_WITHIN_S = 5.0
"""A replica that takes longer to stop is killed."""
PEER_PORT_OFFSET = 2888 - 2181
"""ZooKeeper's usual distance between client port and peer port."""
CONSOLE_PORT_OFFSET = 1000
_prctl = getattr(ctypes.CDLL(None), "prctl", None)
_PR_SET_PDEATHSIG = 1
_ENDING = (signal.SIGINT, signal.SIGTERM)
"""These stop the ensemble. `Hangups` turns a terminal's hang-up into SIGTERM."""


@click.command(context_settings={"ignore_unknown_options": True, "allow_interspersed_args": False})
@click.option("--replicas", default=3, show_default=True, type=click.IntRange(1, 15))
@click.option("--quorums", default="majority", show_default=True, help="Text of a quorum system.")
@click.option("--data", type=click.Path(path_type=Path), help="Keep the data in this folder.")
@click.option("--host", default="127.0.0.1", show_default=True, help="As ::1: where to listen.")
@click.option("--port", default=2181, show_default=True, type=click.IntRange(1, 64000))
@click.option("--ttl", is_flag=True, help="Permit znodes with a time to live.")
@click.option("--console", is_flag=True, help="Serve a page that shows the ensemble.")
@log_options
@click.argument("command", nargs=-1, type=click.UNPROCESSED)
def dev(  # noqa: PLR0913 - one for each option
    replicas: int,
    quorums: str,
    data: Path | None,
    host: str,
    port: int,
    ttl: bool,  # noqa: FBT001 - click's way
    console: bool,  # noqa: FBT001
    command: tuple[str, ...],
    **log: str,
) -> None:
    """Run a local ensemble for development until Ctrl-C, or as long as COMMAND runs.

    COMMAND finds the addresses in COORD_HOSTS. Its exit status becomes that of `coord dev`.
    """
    try:
        parse(quorums, range(1, replicas + 1))
    except QuorumError as error:
        _refuse(f"--quorums {excerpt(quorums)}: {error}")
    try:
        first = Address.parse(f"[{host.strip('[]')}]:{port}")
    except ValueError as error:
        _refuse(f"--host: {error}")
    _refuse_taken_ports(first, replicas, console=console)
    hangups: Hangups = click.get_current_context().obj
    with _folder(data, replicas) as folder, _Signals() as signals:
        status = 0
        ensemble = _Ensemble(folder, replicas, _rules(quorums, ttl=ttl), first, log)
        ensemble.environment |= {} if data else {SCRATCH: "1"}
        hangups.pass_on(ensemble.rotate_logs)
        if command:
            hangups.keep_nohup()
        if console:
            ensemble.serve_consoles()
        try:
            ensemble.start(signals)
            if command:
                status = trio.run(_run_beside, command, ensemble.hosts, signals)
            else:
                print(_greeting(ensemble), flush=True)
                with signals.raised():
                    ensemble.wait()
                status = 1  # all replicas have exited by themselves
        except _EndedError as ended:
            status = 128 + ended.number if command else 0
        finally:
            ensemble.stop()
    sys.exit(status)


def _refuse_taken_ports(first: Address, replicas: int, *, console: bool) -> None:
    for offset in (0, PEER_PORT_OFFSET, *([CONSOLE_PORT_OFFSET] if console else [])):
        for number in _ports(first.port + offset, replicas):
            if fault := _fault(first.host, number):
                _refuse(fault)


def _rules(quorums: str, *, ttl: bool) -> list[str]:
    return [f"quorums = {_quoted(quorums)}", f"ttl = {str(ttl).lower()}"]


class _EndedError(Exception):
    """A signal asks the ensemble to stop."""

    def __init__(self, number: int) -> None:
        super().__init__(number)
        self.number = number


class _Ensemble:
    """The processes of the replicas."""

    def __init__(
        self,
        folder: Path,
        replicas: int,
        rules: Sequence[str],
        first: Address,
        log: Mapping[str, str],
    ) -> None:
        """`first` is replica 1's client address. `log` holds options for `coord serve`.

        `rules` are the lines of the configuration that all replicas share.
        """
        self._options = [f"--{key.replace('_', '-')}={value}" for key, value in log.items()]
        self._folder = folder
        self._rules = rules
        host, port = first.host, first.port
        self._clients = [Address(host, number) for number in _ports(port, replicas)]
        port += PEER_PORT_OFFSET
        self._peers = [Address(host, number) for number in _ports(port, replicas)]
        self._processes: list[subprocess.Popen[bytes]] = []
        self._guards = ExitStack()
        """Without prctl, a guardian kills each replica if this process is killed."""
        self.hosts = ",".join(map(str, self._clients))
        self.environment = os.environ | {"PYTHONPATH": _python_path()}
        self.consoles: list[Address] = []

    def serve_consoles(self) -> None:
        """Give each replica that is started from now on an admin address."""
        self.consoles = [
            Address(each.host, each.port + CONSOLE_PORT_OFFSET) for each in self._clients
        ]

    def start(self, signals: "_Signals") -> None:
        """Start all replicas and wait until the ensemble serves."""
        for place in range(len(self._clients)):
            path = self._folder / f"replica-{place + 1}.toml"
            try:
                path.touch(0o600)
                path.write_text(self._config(place + 1), encoding="utf-8")
            except OSError as error:
                _refuse(f"cannot write {path}: {error.strerror}; name another folder with --data")
            guard = None if _prctl else self._guards.enter_context(GuardianProcess())
            self._processes.append(
                subprocess.Popen(
                    # -P: import the installed coord, not sources in the current folder.
                    [sys.executable, "-P", "-m", "coord", "serve", *self._options, str(path)],
                    env=self.environment,
                    start_new_session=True,
                    preexec_fn=partial(_prepare_replica, guard),
                )
            )
        deadline = time.monotonic() + SERVES_WITHIN_S
        with signals.raised():
            while not all(map(_serves, self._clients)):
                self.check()
                if time.monotonic() > deadline:
                    _refuse(f"the ensemble did not serve within {SERVES_WITHIN_S:.0f} s")
                time.sleep(0.05)

    def check(self) -> None:
        """Exit if a replica has exited. The replica has printed its reason."""
        for place, process in enumerate(self._processes, 1):
            if process.poll() is not None:
                self.stop()
                _refuse(f"replica {place} ended with status {process.returncode}")

    def wait(self) -> None:
        """Report each replica that exits, without restarting it. Return when all have exited."""
        reported: set[int] = set()
        while len(reported) < len(self._processes):
            for place, process in enumerate(self._processes, 1):
                if process.poll() is not None and place not in reported:
                    reported.add(place)
                    print(f"replica {place} ended with status {process.returncode}", flush=True)
            time.sleep(0.2)

    def stop(self) -> None:
        """Stop all replicas. Another signal kills them at once."""
        for number in _ENDING:
            signal.signal(number, self._kill)
        for process in self._processes:
            if process.poll() is None:
                process.terminate()
        deadline = time.monotonic() + ENDS_WITHIN_S
        for process in self._processes:
            try:
                process.wait(max(0.0, deadline - time.monotonic()))
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
        self._guards.close()

    def rotate_logs(self) -> None:
        """Make the replicas reopen their log, which is the file that this process writes to."""
        for process in self._processes:
            process.send_signal(unix.SIGHUP)

    def _kill(self, _signal: int, _frame: object) -> None:
        for process in self._processes:
            process.kill()

    def processes(self) -> str:
        """Process ids for people who want to kill one."""
        return ", ".join(
            f"replica {place}: pid {process.pid}"
            for place, process in enumerate(self._processes, 1)
        )

    def _config(self, own: int) -> str:
        folder = (self._folder / f"replica-{own}").resolve()
        lines = [
            f"id = {own}",
            f"data_dir = {_quoted(str(folder).replace('$', '$$'))}",
            *self._rules,
            *[f'admin_address = "{place}"' for place in self.consoles[own - 1 : own]],
        ]
        for place, (client, peer) in enumerate(zip(self._clients, self._peers, strict=True), 1):
            lines += [
                "",
                "[[replicas]]",
                f"id = {place}",
                f'peer = "{peer}"',
                f'client = "{client}"',
            ]
        return "\n".join(lines) + "\n"


async def _run_beside(command: tuple[str, ...], hosts: str, signals: "_Signals") -> int:
    """Run a command and forward signals to it. Return its exit status."""
    with trio.open_signal_receiver(*taken_signals()) as arriving:
        with signals.raised():
            pass  # a signal that came before the command stops the ensemble
        with GuardianProcess() as guard:  # kills the command's group if this process is killed
            try:
                child = start_child(
                    command, {"COORD_HOSTS": hosts}, prepare=lambda: guard.tell(os.getpid())
                )
            except OSError as error:
                return start_failure(command, error)
            with child:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(_forward, arriving, child)
                    status = await child.wait()
                    nursery.cancel_scope.cancel()
    return status


async def _forward(arriving: AsyncIterator[int], child: Child) -> None:
    async for number in arriving:
        child.signal(number)


def _prepare_replica(guard: GuardianProcess | None) -> None:
    """Run in a new replica's process: make it die with this one, even after SIGKILL."""
    signal.signal(unix.SIGHUP, signal.SIG_IGN)  # until the replica installs its handler
    if guard is not None:
        guard.tell(os.getpid())
    elif _prctl is not None:  # at once, because the next `coord dev` needs the ports
        _prctl(_PR_SET_PDEATHSIG, KILL)


def _greeting(ensemble: _Ensemble) -> str:
    shown = "".join(f"Console: http://{place}/console\n" for place in ensemble.consoles[:1])
    program = "coord" if shutil.which("coord") else f"{sys.executable} -m coord"
    return (
        f"Serving on {ensemble.hosts}\n{shown}"
        f"({ensemble.processes()})\n"
        "Try, in another terminal:\n"
        f"  {program} status --hosts {ensemble.hosts}\n"
        f"  {program} shell --hosts {ensemble.hosts} -- create /hello world\n"
        f"  {program} shell --hosts {ensemble.hosts} -- get /hello\n"
        "Any ZooKeeper client can use these addresses. Ctrl-C ends the ensemble."
    )


def _refuse(sentence: str) -> NoReturn:
    give_up(sentence, WRONG)


def _python_path() -> str:
    """Return a PYTHONPATH that makes the replicas run the same coord as this process."""
    own = str(Path(coord.__file__).resolve().parents[1])
    inherited = os.environ.get("PYTHONPATH")
    return own if not inherited else os.pathsep.join((own, inherited))


def _ports(first: int, count: int) -> list[int]:
    return list(range(first, first + count))


def _fault(host: str, port: int) -> str:
    """Return why a replica cannot listen there, or ""."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with socket.socket(family) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((host, port))
        except OSError as error:
            if error.errno == errno.EADDRINUSE:
                return f"port {port} on {host} is in use; choose other ports with --port"
            return f"--host {host}: {error.strerror}"
    return ""


def _serves(place: Address) -> bool:
    try:
        return monitor(place.host, place.port).get("coord_serving") == "1"
    except OSError:
        return False


def _quoted(text: str) -> str:
    escaped = text.replace("\\", "\\\\").replace('"', '\\"')
    return f'"{escaped}"'


@contextmanager
def _folder(data: Path | None, replicas: int) -> Iterator[Path]:
    with ExitStack() as stack:
        try:
            if data is None:
                place = Path(tempfile.gettempdir())
                data = stack.enter_context(scratch_folder("coord-dev-", place))
            data.mkdir(0o700, parents=True, exist_ok=True)
            kept = _replicas_kept(data)
        except OSError as error:
            _refuse(f"no folder for the data: {error}; name one with --data")
        # With another number, the replicas would wait forever for the original members.
        if kept not in (0, replicas):
            _refuse(
                f"{data} has the data of an ensemble of {kept}: start it with --replicas {kept}"
            )
        yield data


def _replicas_kept(data: Path) -> int:
    """Return the number of replicas last started here, or 0 if none has data left."""
    file = data / "replica-1.toml"
    if not (file.is_file() and any(data.glob("replica-*/identity.json"))):
        return 0
    return file.read_text(encoding="utf-8").splitlines().count("[[replicas]]")


class _Signals:
    """Turns SIGINT and SIGTERM into an exception, so that no replica is left behind.

    The exception is raised only where every started process is known. It is raised once: a second
    signal must not interrupt the shutdown that the first one began.
    """

    def __init__(self) -> None:
        self._are_raised = False
        self._noted = 0
        """The last signal that was not raised yet, or 0."""

    def __enter__(self) -> "_Signals":
        self._before = {number: signal.signal(number, self._come) for number in _ENDING}
        return self

    def __exit__(self, *_exception: object) -> None:
        for number, handler in self._before.items():
            signal.signal(number, handler)

    @contextmanager
    def raised(self) -> Iterator[None]:
        """In this block a signal raises _EndedError, even if it came before the block."""
        self._are_raised = True
        try:
            if self._noted:
                self._come(self._noted, None)
            yield
        finally:
            self._are_raised = False

    def _come(self, number: int, _frame: FrameType | None) -> None:
        if self._are_raised:
            self._are_raised = False
            self._noted = 0
            raise _EndedError(number)
        self._noted = number
