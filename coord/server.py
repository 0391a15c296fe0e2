"""The composition root: opens the storage, builds one replica, runs its tasks in one nursery."""

import gc
import logging
import os
import platform
import random
import secrets
import signal
import socket
import time
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from functools import cache, partial
from importlib import import_module
from pathlib import Path
from shlex import quote
from types import FunctionType
from typing import Final, TypeVar

import attrs
import trio

from coord import jute
from coord.config import Config
from coord.consensus.configuration import CHANCE_BITS, ensemble_number
from coord.consensus.settings import NodeSettings
from coord.credentials import CredentialError
from coord.operations.slices import Slices
from coord.replica.audit import Entry
from coord.replica.divergence import StateDiffersError
from coord.replica.driver import ClientLimits, RecoveredState, ReplicaSettings
from coord.replica.links import ForeignEnsembleError, OutdatedFolderError, RemovedError
from coord.replica.measurements import Measurements
from coord.replica.messages import MemberAddresses
from coord.replica.origin import OvertakenError
from coord.replica.replica import Replica
from coord.sasl import logins
from coord.state.genesis import FORMAT_LEVEL, SEVENTH_RULES, NewerReleaseError, Settings
from coord.state.store import Store
from coord.status.event_log import Level, Line
from coord.status.four_letter_words import answer, refusal
from coord.status.status import Status, status_of
from coord.storage.errors import (
    DamagedEntry,
    DamagedLog,
    DamagedTree,
    DataFolderError,
    StorageError,
)
from coord.storage.file_systems import doubts
from coord.storage.folder import give_to_owner
from coord.storage.founding import rescue_last_disk
from coord.storage.recovery import way_out
from coord.storage.storage import Storage
from coord.storage.write_ahead import UNDER_WAY_MAX
from coord.tasks.address_file import AddressFile
from coord.tasks.backups import LiveBackups
from coord.tasks.checkpointer import Checkpointer
from coord.tasks.chores import Chore, Chores
from coord.tasks.client_connections import ClientSocket
from coord.tasks.faults import FAILED_ANSWER, Complaints, Containment
from coord.tasks.lifecycle import before_a_signal, can_begin, hand_over
from coord.tasks.listeners import Listeners
from coord.tasks.lost_disks import LostDisks
from coord.tasks.open_files import OpenFiles
from coord.tasks.poller import Poller
from coord.tasks.replica_loop import ReplicaLoop, clock_ms
from coord.tasks.reporting import Reporter
from coord.tasks.resources import (
    DiskSpace,
    MemoryTrimmer,
    disk_use,
    process_usage,
    take_descriptors,
)
from coord.tasks.service_manager import ServiceManager
from coord.tasks.sockets import ListenError, listen
from coord.tasks.writer import Writer
from coord.wire.records import Id

LOG = logging.getLogger(__name__)
AUDIT_LOG = logging.getLogger("coord.audit")
AUDIT_LOG.setLevel(logging.INFO)  # whatever --log-level says
E = TypeVar("E", bound=Exception)
Task = Callable[[], Awaitable[None]]
STARTS_SINCE = 1 << 16
"""More than may have followed the start that shows first: a log is applied from its beginning."""
GARBAGE_OBJECTS = 50_000
"""New objects before the collector looks at the young ones: little here is cyclic."""
LATE_IMPORTS = ("encodings.idna", "encodings.latin_1", "encodings.unicode_escape", "_strptime")
"""What is imported only at its first use: by then an upgrade may have replaced its files."""
EVENTS_KEPT = 100
DELETIONS_KEPT = 4096
"""The most deletes that the console can take from the replica at a time."""
RELOADS_MAX = 3
"""Without an end of the process: one that needs more has a fault that no other state mends."""


class StartError(Exception):
    """The replica cannot start; one sentence that says why."""


class StopError(Exception):
    """The replica had to stop; one sentence that says why."""


class Server:
    """One replica with all its parts; its `Driver`."""

    def __init__(self, config: Config, storage: Storage, service_manager: ServiceManager) -> None:
        """Raises what a damaged tree, or a newer one, raises; the storage is open then."""
        self.config = config
        self._storage = storage
        self._began_empty = storage.is_new
        self._started_ms = clock_ms()
        self._poller = Poller()
        self._writers = [Writer(self._poller, "log writer") for _ in range(UNDER_WAY_MAX)]
        self._flusher = Writer(self._poller, "tree flusher")
        self.complain = Complaints(self.warn).say
        self._containment = Containment(self.complain)
        self._checkpointer = Checkpointer(
            storage, self._flusher, self.complain, lambda: self.replica.disk_reserve
        )
        self.backups = LiveBackups(self._checkpointer)
        try:
            self.replica = Replica(
                _settings_of(config, storage.log.disk_id, self.wall_ms()),
                _recovered_from(storage),
                self._checkpointer,
                self,
                random.SystemRandom().randint,
                Measurements(process_usage, partial(disk_use, config.data_dir)),
            )
        except BaseException:
            self._stop()
            raise
        self.loop = ReplicaLoop(
            self.replica, self._poller, storage.log, self._writers, self._checkpointer
        )
        self._disk_space = DiskSpace(
            config.data_dir,
            self._checkpointer.file_bytes,
            storage.map_space,
            lambda: storage.log.reusable_bytes,
            self.replica.disk_reserve,
        )
        self._open_files = OpenFiles(storage, self._is_spare, self.tell)
        self._events: deque[tuple[int, Line]] = deque(maxlen=EVENTS_KEPT)
        """The newest lines about the ensemble and their times, for the console."""
        self._reporter = Reporter(
            self.replica, config, service_manager, self._tell_event, lambda: self.loop.is_writing
        )

    # ------------------------------------------------------------------------ Driver of the replica

    def now_ms(self) -> int:
        """Milliseconds since boot."""
        return clock_ms()

    def wall_ms(self) -> int:
        """Milliseconds since 1970."""
        return time.time_ns() // 1_000_000

    def send(self) -> None:
        """Send what was put out."""
        self._poller.flush_all()

    def install(self) -> Store:
        """Open the tree that the log names now, in place of the present one."""
        self._checkpointer.install()
        index = self._storage.tree.point.index
        text = f"received a snapshot: the state after entry {index}; clients have to connect again"
        self.tell(Line(Level.INFO, text))
        return self._storage.tree

    def name_tree(self, name: str) -> None:
        """Let the log name a received tree in place of the one that was not to be trusted."""
        self._end_writes()
        self._storage.log.name_tree(name)

    def applied(self, index: int, size: int) -> None:
        """An entry of this many bytes was applied."""
        machine = self.replica.machine
        self._checkpointer.applied(index, size, machine.data_bytes)
        self.replica.measurements.applied(machine)

    def answer_command(self, word: str) -> bytes | Slices:
        """Return what a four-letter word is answered with."""
        # `coord status` needs the first, and clients that may only read here the second.
        allowed = {"tell", "isro", *self.config.four_letter_words}
        if allowed.isdisjoint((word, "*")):
            return refusal(word)
        with self._containment:
            self.replica.reset_counts(word)
            text = answer(word, self._status())
            if isinstance(text, bytes):
                return text
            return self._containment.steps(text, [FAILED_ANSWER])
        return FAILED_ANSWER

    def warn(self, line: str) -> None:
        """One line for the operator."""
        self.tell(Line(Level.WARNING, line))

    def tell(self, line: Line) -> None:
        """Write a line to the log, as this replica's."""
        _tell(self.config.id, line)

    def _tell_event(self, line: Line) -> None:
        self._events.append((self.wall_ms(), line))
        self.tell(line)

    # ------------------------------------------------------------------------------ its tasks

    async def run(self, signals: AsyncIterator[int]) -> None:
        """Serve until a signal comes; raises StartError, StopError."""
        try:
            listeners = self._listeners()
            admin, console_chores = self._admin(listeners)
            admin += self._metrics()
        except (CredentialError, ListenError) as error:
            raise StartError(str(error)) from None
        for line in self._storage.warnings:
            self.warn(line)
        try:
            async with trio.open_nursery() as nursery:
                listeners.begin(nursery)
                nursery.start_soon(self._end_on_signal, signals)
                self._disk_space.look()
                nursery.start_soon(self._begin_to_write_ahead)
                nursery.start_soon(self._reporter.keep_looking_at_certificates)
                for task in admin:
                    nursery.start_soon(task)
                await self.loop.run(self._started, self._chores(listeners, console_chores))
                nursery.cancel_scope.cancel()
        except* (DamagedTree, StateDiffersError, OvertakenError) as group:
            self._prepare_anew(_first(group))
            raise
        finally:
            self._stop()
            self._storage.close()
            give_to_owner(self.config.data_dir)

    async def _begin_to_write_ahead(self) -> None:
        """Let the log do so once nobody goes back to a release that would not see it."""
        wait_s = 0.1
        while True:
            await trio.sleep(wait_s)
            wait_s = min(2 * wait_s, 10)
            level = self.replica.machine.settings.format_level
            if self.replica.applied.index and level >= SEVENTH_RULES:
                with suppress(StorageError):  # a full disk can do without, too
                    await trio.to_thread.run_sync(self._storage.write_ahead)
                    return

    def _end_writes(self) -> None:
        """Wait until no write of the log is under way."""
        for writer in self._writers:
            writer.run(lambda: None)

    def _chores(self, listeners: Listeners, further: tuple[Chore, ...]) -> Chores:
        return Chores(
            listeners.follow_members,
            self._disk_space.look,
            self._open_files.look,
            AddressFile(self.config.data_dir).look,
            MemoryTrimmer().look,
            self.backups.look,
            LostDisks(self.replica, self.config.data_dir, is_alone=self.config.is_alone).look,
            self._reporter.report,
            *further,
        )

    def _is_spare(self) -> bool:
        membership = self.replica.node.membership
        system, others = membership.system, set(membership.other_voters)
        return system.is_election_quorum(others) and system.is_replication_quorum(others)

    def _prepare_anew(self, fault: Exception) -> None:
        """Note durably what the next start needs: a crash from now on does not undo it."""
        self._end_writes()
        if isinstance(fault, OvertakenError):
            self.warn(f"{fault}; it begins anew with a later one")
            self._storage.log.outrun(fault.newest + STARTS_SINCE)
        elif self.config.has_other_voters:
            self._storage.distrust_tree(str(fault))

    async def _end_on_signal(self, signals: AsyncIterator[int]) -> None:
        """End in order; a leader hands over first, unless a second signal comes."""
        self._reporter.end(f"ending: {signal.Signals(await anext(signals)).name}")
        await hand_over(self.replica, self.loop.hurry, self.tell, signals)
        self.loop.stop()

    def _started(self) -> None:
        self._say_started()
        self._events.append((self.wall_ms(), Line(Level.INFO, "this replica has started")))
        for line in doubts(self.config.data_dir, os.environ):
            self.warn(line)
        self._load_rest()
        # What lives now lives to the end: the collector need not look at it again and again.
        gc.collect()
        gc.freeze()
        gc.set_threshold(GARBAGE_OBJECTS, 20, 20)

    def _load_rest(self) -> None:
        """Load all that is needed later: during an upgrade the package is gone, or another one."""
        with suppress(ImportError, OSError):  # then the answer that needs it fails, and says why
            for name in LATE_IMPORTS:
                import_module(name)
            if self.config.admin_address is not None:
                from coord.console.pages import FILES

                for name, _type in FILES.values():
                    _console_file(name)

    def _say_started(self) -> None:
        config = self.config
        addresses = [config.listen, config.tls_client_address]
        clients = " and ".join(str(address) for address in addresses if address is not None)
        where = f"clients at {clients}, data in {config.data_dir}"
        if self._began_empty:  # to be seen where another one was meant, or its volume is missing
            where += ", an empty folder"
        self.tell(Line(Level.INFO, f"started, {where} ({_build()})"))
        if NOT_COMPILED:
            self.tell(
                Line(
                    Level.WARNING,
                    f"this installation could not be compiled: {NOT_COMPILED}. A write takes up to"
                    " twice the processor time: install a C compiler and Python's headers (on"
                    " Debian: gcc libc6-dev python3-dev), then coord again",
                )
            )

    def _stop(self) -> None:
        """Let go of all but the storage."""
        self._poller.close_sockets(kept=(*self._writers, self._flusher))
        self.backups.end()
        self._checkpointer.stop()
        for writer in (*self._writers, self._flusher):
            writer.close()
        self._poller.close()

    def _listeners(self) -> Listeners:
        """Listen to clients and other replicas; raises CredentialError, ListenError."""
        made = Listeners(self.config, self._poller, self.replica, self.warn)
        made.open()
        return made

    def _admin(self, listeners: Listeners) -> tuple[list[Task], tuple[Chore, ...]]:
        """Return the task and the chores for the admin address; imported only if there is one."""
        config = self.config
        if config.admin_address is None:
            return [], ()
        try:
            from coord.console.pages import Console
            from coord.status.admin_pages import AdminRequest, Page, page
            from coord.tasks.admin import Admin
            from coord.tasks.console_site import AdminSite, editing_rules
            from coord.tasks.neighbours import Neighbours
        except ImportError as error:
            raise StartError(f"admin_address needs what is not installed: {error}") from None
        sockets = listen("admin_address", config.admin_address)
        neighbours = Neighbours(self.replica, listeners.client_context)
        console = Console(
            self.replica,
            self._status,
            neighbours.answers,
            _console_file,
            _chance,
            clocks=self,
            rules=editing_rules(config),
            events=self._events,
        )

        def other_page(request: AdminRequest) -> Page:
            if not request.is_probe:
                self.replica.reset_counts(request.path.removeprefix("/commands/"))
            return page(request.path, self._status())

        admit = partial(ClientSocket, self._poller, self.replica.clients)
        site = AdminSite(config, console, neighbours, admit, other_page)
        admin = Admin(sockets, site.answer, self.complain, takes_posts=bool(config.console_editors))
        return [admin.serve], tuple(partial(self._contained, each) for each in console.chores)

    def _contained(self, chore: Chore) -> float:
        """Do a chore whose failure must not end the replica."""
        with self._containment:
            return chore()
        return 1.0

    def _metrics(self) -> list[Task]:
        """What answers at the address for metrics alone."""
        address = self.config.metrics_address
        if address is None:
            return []
        try:
            from coord.status.admin_pages import AdminRequest, Page, page
            from coord.tasks.admin import Admin
        except ImportError as error:
            raise StartError(f"metrics_address needs what is not installed: {error}") from None

        def answer_get(request: AdminRequest) -> Page:
            if request.path == "/metrics":
                return page(request.path, self._status())
            return Page(404, "text/plain", b"only /metrics is here\n")

        return [Admin(listen("metrics_address", address), answer_get, self.complain).serve]

    def _status(self) -> Status:
        status = status_of(
            self.replica,
            self.config.shown,
            _environment(),
            self._started_ms,
            (*filter(None, [self._open_files.warning]), *self._reporter.warnings),
        )
        return attrs.evolve(
            status,
            disk_hangs=self._reporter.disk_hangs,
            files_gone=bool(self._open_files.warning),
            followed_until_s=self.backups.followed_until_s,
            rehearsed_s=self.backups.rehearsed_s,
        )


Join = Callable[[Config], Awaitable[Config]]
"""Asks a running ensemble for its members, and adds them."""


async def run(config: Config, join: Join | None = None) -> None:
    """Run one replica until it is told to end; raises StartError, StopError."""
    take_descriptors()
    service_manager = ServiceManager(os.environ)
    fault = ""
    warn = partial(_warn, config.id)
    with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
        for line in config.doubts:
            warn(line)
        if not await can_begin(config, warn, service_manager, signals):
            return
        for _ in range(RELOADS_MAX + 1):
            fault = await _serve(config, join, service_manager, signals, suspects=bool(fault))
            if not fault:
                return
            gc.unfreeze()  # what lived as long as that replica
    raise StopError(fault)


def _tell(replica: int, line: Line) -> None:
    """Write a line to the log, as this replica's."""
    LOG.log(line.level, "%s", line.text, extra={"replica": replica})


def _warn(replica: int, text: str) -> None:
    """Write a warning to the log, as this replica's."""
    _tell(replica, Line(Level.WARNING, text))


def _audit(replica: int, entry: Entry) -> None:
    """Write an entry of the audit log, as this replica's."""
    AUDIT_LOG.info("%s", entry, extra={"replica": replica, "audit": entry})


async def _serve(
    config: Config,
    join: Join | None,
    service_manager: ServiceManager,
    signals: AsyncIterator[int],
    *,
    suspects: bool,
) -> str:
    """Run one replica to its end; why it must begin anew without what is damaged, or ""."""
    storage = _open_folder(config, suspects=suspects)
    if join is not None and config.join and storage.is_new:
        status = "waiting for the ensemble to join"
        found = await before_a_signal(lambda: join(config), status, service_manager, signals)
        if found is None:
            storage.close()
            return ""
        config = found
    fault = ""
    try:
        await _server(config, storage, service_manager).run(signals)
    except* RemovedError as group:
        _warn(config.id, _sentence(group, config.data_dir))
    except* (DamagedTree, DamagedEntry, StateDiffersError, OvertakenError) as group:
        fault = _sentence(group, config.data_dir)
        needs_others = isinstance(_first(group), DamagedTree | StateDiffersError)
        if needs_others and not config.has_other_voters:
            raise StopError(fault) from None
    except* (
        StorageError,
        ForeignEnsembleError,
        OutdatedFolderError,
        NewerReleaseError,
    ) as group:
        raise StopError(_sentence(group, config.data_dir)) from None
    return fault


def _open_folder(config: Config, *, suspects: bool) -> Storage:
    """Open the data folder; raises StartError where it cannot be used, StopError where it fails."""
    others = config.has_other_voters
    try:
        if config.is_alone:
            _go_on_alone(config)
        return Storage.open(config.data_dir, config.id, may_lack_tree=others, suspects_log=suspects)
    except DataFolderError as error:
        raise StartError(str(error)) from None
    except DamagedEntry as error:
        raise StopError(
            f"{error}, and no other voter can send it: `coord rescue {quote(str(config.data_dir))}`"
            " goes on with what came before it"
        ) from None
    except StorageError as error:
        raise StopError(_explained(error, config.data_dir)) from None


def _go_on_alone(config: Config) -> None:
    """Found a new ensemble where the file names no other replica, and no other has its data.

    Either alone may be a mistake: a file that is made while names are not known, or volumes that
    are not mounted.
    """
    kept = rescue_last_disk(config.data_dir)
    if kept is not None:
        text = (
            "all other voters have lost their data, and the file names none: a new ensemble begins"
            f" with what is here; the old data are kept in {kept}"
        )
        _warn(config.id, text)


def _server(config: Config, storage: Storage, service_manager: ServiceManager) -> Server:
    """Build a replica; a tree that turns out to be damaged is not used again."""
    try:
        return Server(config, storage, service_manager)
    except (StorageError, NewerReleaseError) as fault:
        if isinstance(fault, DamagedTree) and config.has_other_voters:
            storage.distrust_tree(str(fault))
        storage.close()
        raise


def _first(group: BaseExceptionGroup[E]) -> E:
    """The first of the exceptions; nurseries put groups into groups."""
    first = group.exceptions[0]
    return _first(first) if isinstance(first, BaseExceptionGroup) else first


def _sentence(group: BaseExceptionGroup[Exception], data_dir: Path) -> str:
    return _explained(_first(group), data_dir)


def _explained(fault: Exception, data_dir: Path) -> str:
    if not isinstance(fault, DamagedLog):
        return str(fault)
    return (
        f"{fault}. This counts as a lost disk: if other replicas have the data, move the folder"
        f" away and start with an empty one; else {way_out(data_dir)}"
    )


def _settings_of(config: Config, disk_id: int, wall_ms: int) -> ReplicaSettings:
    """What the file says, as far as it is for the replica."""
    return ReplicaSettings(
        node=NodeSettings(
            id=config.id,
            disk_id=disk_id,
            members=config.members,
            quorums=config.quorums,
            heartbeat_ms=config.heartbeat_ms,
            election_ms=config.election_ms,
            genesis=jute.encode(_genesis(config)),
            new_ensemble=ensemble_number(wall_ms, secrets.randbits(CHANCE_BITS)),
        ),
        tick_ms=config.tick_ms,
        limits=ClientLimits(
            session_timeouts_ms=config.session_timeouts_ms,
            require_auth=frozenset(config.require_auth),
            local_sessions=config.local_sessions,
            outstanding_max=config.outstanding_max,
            request_bytes_max=config.request_bytes_max,
            connects_max=config.connects_max,
            connects_per_s=config.connects_per_s,
            connections_per_host=config.connections_per_host,
            deletions_kept=0 if config.admin_address is None else DELETIONS_KEPT,
        ),
        addresses=MemberAddresses(*config.reached) if config.reached else None,
        joins=bool(config.join),
        readmits=config.readmit == "auto",
        super_digest=config.super_digest or None,
        super_users=frozenset(Id(*user.split(":", 1)) for user in config.super_users),
        begin_login=logins(config.sasl_users, config.sasl_keytab, config.sasl_names),
        audit=partial(_audit, config.id) if config.audit else None,
    )


def _recovered_from(storage: Storage) -> RecoveredState:
    """What the replica goes on with."""
    return RecoveredState(
        start=storage.log.start,
        log=storage.log,
        hard=storage.hard_state(),
        store=storage.tree,
        applied=storage.tree.point,
        configuration=storage.configuration(),
        lacks_state=storage.lacks_tree,
    )


def _genesis(config: Config) -> Settings:
    """The replicated settings that this replica would found an ensemble with."""
    return Settings(
        format_level=FORMAT_LEVEL,
        password_key=secrets.token_bytes(32),
        path_key=secrets.token_bytes(16),
        super_digest=config.super_digest or None,
        ttl_nodes=config.ttl,
    ).with_digest_algorithms(config.digest_algorithms)


@cache
def _console_file(name: str) -> bytes:
    return Path(__file__).with_name("console").joinpath(name).read_bytes()


def _chance(seed: int) -> Callable[[int, int], int]:
    return random.Random(seed).randint


def _build() -> str:
    """Which build runs in this process; a compiled method is no function of Python's."""
    return "not compiled" if isinstance(Replica.__init__, FunctionType) else "compiled"


def _of_build(name: str) -> str:
    record = Path(__file__).with_name(name)
    return record.read_text(encoding="utf-8").strip() if record.is_file() else ""


COMMIT: Final = _of_build("commit.txt")
"""Of which this build is, if the build knew. It is read as the process starts: what is installed
later does not run yet.
"""
NOT_COMPILED: Final = _of_build("not_compiled.txt")
"""Why this build could not compile; "": it could, or was told not to."""


def _environment() -> tuple[tuple[str, str], ...]:
    return (
        ("coord.commit", COMMIT),
        *([("coord.not_compiled", NOT_COMPILED)] if NOT_COMPILED else []),
        ("host.name", socket.gethostname()),
        ("python.version", platform.python_version()),
        ("os.name", platform.system()),
        ("os.arch", platform.machine()),
        ("os.version", platform.release()),
        ("process.pid", str(os.getpid())),
    )
