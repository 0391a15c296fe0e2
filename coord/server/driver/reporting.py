"""Reports a running replica's condition to its log and its service manager."""

import time
from collections import deque
from collections.abc import Callable, Iterator
from typing import Final

import trio

from coord.base.host.pem import stamps
from coord.core.consensus.configuration import Configuration
from coord.core.replica.replica import Replica
from coord.core.status.event_log import EventLog, Level, Line
from coord.core.status.report import CHECKPOINT_HANGS, DISK_HANGS
from coord.server.config import Config, credentials
from coord.server.config.credentials import CredentialError, CredentialFiles
from coord.server.config.drift import drift
from coord.server.config.security_warnings import security_warnings, warnings_for_file
from coord.server.config.zoo_tls import with_store_names
from coord.server.driver.bug_containment import OWN_FAULTS, Complaints, described
from coord.server.driver.chores import IDLE_TIMES
from coord.server.driver.commit_stall import CommitStall
from coord.server.driver.service_manager import ServiceManager
from coord.server.driver.slow_host import SlowHost

LOOK_EVERY_S: Final = 0.25
"""The interval between checks for changes. One check costs about 0.1 ms."""
DIFFERS: Final = "the configuration file differs from the ensemble's configuration"
CERTIFICATES_EVERY_S: Final = 60.0
"""One check of the certificates takes about 30 ms in a thread."""
CHANGES_EVERY_S: Final = 1.0
KEPT: Final = "the previous certificates stay in use: "
DRIFT_MS: Final = 5000
"""The configuration file is compared with the ensemble's configuration after this long of serving.
By then, replicas that have moved have announced their new addresses."""
EVENTS_KEPT: Final = 100
LASTING_S: Final = 10.0
CLOCKS_APART_MS: Final = 5000
"""Hosts normally keep their clocks within a second of each other."""


class LastingTrouble:
    """A condition that is logged once it has lasted LASTING_S, and again when it ends."""

    def __init__(self, text: str, relief: str) -> None:
        self.text = text
        self._relief = relief
        self._looked = self._lasted_s = 0.0
        self.is_there = False

    def observe(self, *, is_seen: bool, now: float) -> Iterator[Line]:
        """Yield a line if the trouble has begun or ended. `now` excludes pauses of this process."""
        self._lasted_s += now - (self._looked or now)
        self._lasted_s *= is_seen
        self._looked = now
        was_there, self.is_there = self.is_there, self._lasted_s > LASTING_S
        if self.is_there and not was_there:
            yield Line(Level.WARNING, self.text)
        elif was_there and not self.is_there:
            yield Line(Level.INFO, self._relief)


class DiskHang(LastingTrouble):
    """Writes of one kind are in flight, and none of them finishes."""

    def __init__(self, text: str, relief: str, progress: Callable[[], tuple[bool, int]]) -> None:
        """`progress` tells whether a write is in flight, and how many have finished."""
        super().__init__(text, relief)
        self._progress = progress
        self._last = False, 0

    def look(self, now: float) -> Iterator[Line]:
        """Yield a line if the hang has begun or ended."""
        before, self._last = self._last, self._progress()
        return self.observe(is_seen=before[0] and before == self._last, now=now)


class FileComparison:
    """The differences between the configuration file and the ensemble's configuration.

    They are found once, when this replica begins to serve, because later changes of the ensemble
    are deliberate. A replica that joined is not checked: it took its members from the ensemble. A
    difference can still disappear, when a replica that has moved announces its new address.
    """

    def __init__(self, config: Config, replica: Replica) -> None:
        self._config = config
        self._replica = replica
        self._serves_since_ms = 0
        self._compared: Configuration | None = None
        self._differences: tuple[str, ...] = ()

    @property
    def warning(self) -> str:
        """The remaining differences; "" if there are none."""
        return (
            (
                f"{DIFFERS}: {'; '.join(self._differences)}. The ensemble's values apply: correct"
                " the file, or change the ensemble with `coord member`, `coord quorum` or `coord"
                " settings`"
            )
            if self._differences
            else ""
        )

    def compare(self) -> Iterator[Line]:
        """Compare the two when that is due, and yield a warning the first time."""
        in_force, now_ms = self._replica.node.configuration, self._replica.now_ms
        if not self._serves_since_ms or not self._replica.serves:
            self._serves_since_ms = now_ms
        is_due = now_ms - self._serves_since_ms >= DRIFT_MS and in_force is not self._compared
        if self._config.join or in_force is None or not is_due:
            return
        found, is_first = tuple(drift(self._config, in_force)), self._compared is None
        self._compared = in_force
        self._differences = tuple(each for each in found if is_first or each in self._differences)
        if is_first and found:
            yield Line(Level.WARNING, self.warning)


class Reporter:
    """Logs changes in the ensemble, the file, the certificates and the host."""

    def __init__(
        self,
        replica: Replica,
        config: Config,
        service_manager: ServiceManager,
        tell: Callable[[Line], None],
        log_writes: Callable[[], tuple[bool, int]] = lambda: (False, 0),
        tree_commits: Callable[[], tuple[bool, int]] = lambda: (False, 0),
    ) -> None:
        self._replica = replica
        self.slow_host = SlowHost(replica.measurements)
        self._log_disk = DiskHang(
            f"{DISK_HANGS}a log write does not finish. This replica stores no writes, so it"
            " cannot stand in when another one fails. Check the disk",
            "the disk no longer hangs: log writes finish again",
            log_writes,
        )
        self._tree_disk = DiskHang(
            f"{CHECKPOINT_HANGS} of the tree does not finish. This replica stops storing"
            " writes once their changes fill its memory. Check the disk of the data folder",
            "the disk no longer hangs: checkpoints finish again",
            tree_commits,
        )
        self._commits = CommitStall(replica)
        self._clock = LastingTrouble(
            "this host's clock and the leader's differ by more than 5 s: correct the clock that"
            " is wrong, for example with NTP",
            "this host's clock and the leader's agree again",
        )
        self._config = config
        self._service_manager = service_manager
        self._log = tell
        self.events: deque[tuple[int, Line]] = deque(maxlen=EVENTS_KEPT)
        """The newest lines and their Unix times in ms, for the console."""
        self._event_log = EventLog(replica)
        self._is_over = False
        self._complaints = Complaints(lambda text: self._tell(Line(Level.WARNING, text)))
        self._file = FileComparison(config, replica)
        self._certificate_warning = ""
        self._logged_security: tuple[str, ...] = ()

    @property
    def warnings(self) -> tuple[str, ...]:
        """The present troubles with the file, the certificates, the disk and the clock."""
        troubles = self._log_disk, self._tree_disk, self._clock
        lasting = (each.text for each in troubles if each.is_there)
        return tuple(filter(None, (self._file.warning, self._certificate_warning, *lasting)))

    @property
    def disk_hangs(self) -> bool:
        """Whether a log write or a checkpoint's commit has hung for LASTING_S."""
        return self._log_disk.is_there or self._tree_disk.is_there

    @property
    def commits_stall(self) -> bool:
        """Whether writes keep waiting without any commit, though there is a leader."""
        return self._commits.is_there

    def security_warnings(self) -> tuple[str, ...]:
        """Return the present gaps in this replica's security."""
        settings = self._replica.machine.settings
        if not settings.password_key:  # the ensemble is not founded yet
            return tuple(warnings_for_file(self._config))
        found = security_warnings(
            self._config,
            settings.access,
            has_password=bool(settings.super_digest),
            is_alone=not self._replica.node.others,
        )
        return tuple(found)

    def remember(self, line: Line) -> None:
        """Add a line to `events`."""
        self.events.append((time.time_ns() // 1_000_000, line))

    def _tell(self, line: Line) -> None:
        self.remember(line)
        self._log(line)

    def log_changes(self) -> None:
        """Log what has changed since the last look."""
        commits = self._commits.look(self._running_s())
        for line in (*self._event_log.due_lines(), *self._file.compare(), *self._host(), *commits):
            self._tell(line)
        self._log_starvation()
        self._log_security()

    def _log_starvation(self) -> None:
        replica = self._replica
        leads = replica.node.leader == replica.id and bool(replica.node.membership.other_voters)
        for line in self.slow_host.look(replica.now_ms, leads_others=leads):
            self._tell(line)

    def _log_security(self) -> None:
        """Log each gap when it appears: at the start, or with a change of the access mode."""
        present = self.security_warnings()
        for warning in present:
            if warning not in self._logged_security:
                self._log(Line(Level.WARNING, warning))
        self._logged_security = present

    def _running_s(self) -> float:
        return time.monotonic() - self._replica.paused_ms / 1000

    def _host(self) -> Iterator[Line]:
        """Check the disk and the clock. Other replicas cannot notice trouble with them."""
        now = self._running_s()
        yield from self._log_disk.look(now)
        yield from self._tree_disk.look(now)
        leaders_ms = self._replica.sessions.leaders_time_ms(self._replica.now_ms)
        apart_ms = time.time_ns() // 1_000_000 - leaders_ms
        is_wrong = self._replica.serves and abs(apart_ms) > CLOCKS_APART_MS
        yield from self._clock.observe(is_seen=is_wrong, now=now)

    def end(self, text: str) -> None:
        """Log that the replica is ending, and log no changes from now on."""
        self._is_over = True
        self._service_manager.ending()
        self._tell(Line(Level.INFO, text))

    def report(self) -> float:
        """Log changes, and notify the service manager. Return the seconds until the next call."""
        if not self._is_over:
            try:
                self.log_changes()
            except OWN_FAULTS as error:  # a bug in logging must not end the replica
                self._complaints.say(f"the log is not complete: {described(error)}")
            self._service_manager.notify(  # even after an error, or its watchdog ends the replica
                serves=self._replica.serves and self._replica.lag.is_ready,
                status=self._event_log.summary,
                now=time.monotonic(),
            )
        return min(LOOK_EVERY_S, self._service_manager.beat_s / IDLE_TIMES or LOOK_EVERY_S)

    async def watch_certificates(self) -> None:
        """Warn of present or coming trouble with the certificates, and log their changes."""
        files = self._config.tls
        if files is None:
            return
        in_use = seen = stamps(files.paths)
        are_kept = False
        while True:
            known, before = self._certificate_warning, in_use
            were_kept, are_kept = are_kept, False
            try:
                self._certificate_warning, in_use = await self._certificate_trouble(files), seen
            except CredentialError as error:
                are_kept = seen != in_use
                self._certificate_warning = f"{KEPT}{error}" if are_kept else str(error)
            if self._config.file.is_zoo_cfg:
                self._certificate_warning = with_store_names(self._certificate_warning)
            warning = self._certificate_warning
            if warning not in (known, ""):
                self._tell(Line(Level.WARNING, warning))
            elif in_use != before or (were_kept and not warning):
                text = "the certificates have changed: new connections use the new ones"
                self._tell(Line(Level.INFO, text))
            seen = await _changed(files, seen)

    async def _certificate_trouble(self, files: CredentialFiles) -> str:
        host = self._config.certified_host
        return await trio.to_thread.run_sync(
            credentials.trouble, files, time.time(), host, abandon_on_cancel=True
        )


async def _changed(files: CredentialFiles, known: list[tuple[int, ...]]) -> list[tuple[int, ...]]:
    """Return the files' stamps (from `stat`) once they have changed, or after CERTIFICATES_EVERY_S.

    Two checks in a row must agree, because the files are replaced one after the other.
    """
    seen = known
    with trio.move_on_after(CERTIFICATES_EVERY_S):
        while True:
            await trio.sleep(CHANGES_EVERY_S)
            before, seen = seen, stamps(files.paths)
            if before == seen != known:
                return seen
    return stamps(files.paths)
