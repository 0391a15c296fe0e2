"""Reports how one replica is doing while it lasts: to its log, and to its service manager."""

import time
from collections.abc import Callable, Iterator
from typing import Final

import trio

from coord import credentials
from coord.config import Config
from coord.consensus.configuration import Configuration
from coord.drift import drift
from coord.replica.replica import Replica
from coord.status.event_log import EventLog, Level, Line
from coord.tasks.chores import IDLE_TIMES
from coord.tasks.faults import OWN_FAULTS, described
from coord.tasks.service_manager import ServiceManager
from coord.wire.address import certified_name

LOOK_EVERY_S: Final = 0.25
"""Between two looks; one costs about 0.1 ms."""
DIFFERS: Final = "the configuration file differs from what rules in the ensemble"
CERTIFICATES_EVERY_S: Final = 60.0
"""Between two looks at the certificates: some 30 ms in a thread, as they are tried."""
CHANGES_EVERY_S: Final = 1.0
"""Between two looks whether their files have changed."""
KEPT: Final = "the certificates from before stay in use: "
DRIFT_MS: Final = 5000
"""After so long of serving the configuration file is compared: replicas that have moved have told
the others by then."""

LASTING_S: Final = 10.0
"""What is over within this time is no news."""
CLOCKS_APART_MS: Final = 5000
"""Hosts have their clocks set within a second of each other."""


class LastingTrouble:
    """Something that is told when it has lasted, and again when it is over."""

    def __init__(self, text: str, relief: str) -> None:
        self.text = text
        self._relief = relief
        self._looked = self._lasted_s = 0.0
        self.is_there = False

    def look(self, *, is_seen: bool, now: float) -> Iterator[Line]:
        """Take a look at it; `now` in seconds that this process has run."""
        self._lasted_s += now - (self._looked or now)
        self._lasted_s *= is_seen
        self._looked = now
        was_there, self.is_there = self.is_there, self._lasted_s > LASTING_S
        if self.is_there and not was_there:
            yield Line(Level.WARNING, self.text)
        elif was_there and not self.is_there:
            yield Line(Level.INFO, self._relief)


class FileComparison:
    """What the configuration file says, and something else rules in the ensemble.

    They are compared when this replica has come to serve, and no more. From then on what rules is
    changed by those who know, and a replica that joins asked for the rest. But a difference may
    end: who is started at another address tells the others so.
    """

    def __init__(self, config: Config, replica: Replica) -> None:
        self._config = config
        self._replica = replica
        self._serves_since_ms = 0
        """0: before the first look."""
        self._compared: Configuration | None = None
        """What ruled when the file was compared last."""
        self._differences: tuple[str, ...] = ()

    @property
    def warning(self) -> str:
        """The differences that are left; empty when there is none."""
        return f"{DIFFERS}: {'; '.join(self._differences)}" if self._differences else ""

    def look(self) -> Iterator[Line]:
        """Compare them if that is due; the first time tells of differences."""
        ruling, now_ms = self._replica.node.configuration, self._replica.now_ms
        if not self._serves_since_ms or not self._replica.serves:
            self._serves_since_ms = now_ms
        is_due = now_ms - self._serves_since_ms >= DRIFT_MS and ruling is not self._compared
        if self._config.join or ruling is None or not is_due:
            return
        found, is_first = drift(self._config, ruling), self._compared is None
        self._compared = ruling
        self._differences = tuple(each for each in found if is_first or each in self._differences)
        if is_first and found:
            yield Line(Level.WARNING, self.warning)


class Reporter:
    """Looks at a replica, and passes on what has changed."""

    def __init__(
        self,
        replica: Replica,
        config: Config,
        service_manager: ServiceManager,
        tell: Callable[[Line], None],
        is_writing: Callable[[], bool] = lambda: False,
    ) -> None:
        """`is_writing`: whether the disk is at a write of the log."""
        self._replica = replica
        self._is_writing = is_writing
        self._log_syncs = 0
        self._disk = LastingTrouble(
            "the disk hangs: a write of the log does not come to its end; nothing is stored here,"
            " so this replica is no help when another one fails",
            "the disk writes again",
        )
        self._clock = LastingTrouble(
            "this host's clock and the leader's differ by more than 5 s: set the wrong one",
            "this host's clock and the leader's agree again",
        )
        self._config = config
        self._service_manager = service_manager
        self._tell = tell
        self._event_log = EventLog(replica)
        self._is_over = False
        self._fault = ""
        self._file = FileComparison(config, replica)
        self._certificate_warning = ""

    @property
    def warnings(self) -> tuple[str, ...]:
        """What holds until somebody has mended the file, the certificates, the disk, the clock."""
        lasting = (each.text for each in (self._disk, self._clock) if each.is_there)
        return tuple(filter(None, (self._file.warning, self._certificate_warning, *lasting)))

    @property
    def disk_hangs(self) -> bool:
        """Whether nothing is stored here, though the replica answers."""
        return self._disk.is_there

    def look(self) -> None:
        """Look once."""
        for line in (*self._event_log.look(), *self._file.look(), *self._host()):
            self._tell(line)

    def _host(self) -> Iterator[Line]:
        """Look at what only the replica itself can notice: others hear it as always."""
        now, before = time.monotonic() - self._replica.paused_ms / 1000, self._log_syncs
        self._log_syncs = self._replica.measurements.log_syncs.count
        is_stuck = self._is_writing() and self._log_syncs == before
        yield from self._disk.look(is_seen=is_stuck, now=now)
        leaders_ms = self._replica.sessions.leaders_time_ms(self._replica.now_ms)
        apart_ms = time.time_ns() // 1_000_000 - leaders_ms
        is_wrong = self._replica.serves and abs(apart_ms) > CLOCKS_APART_MS
        yield from self._clock.look(is_seen=is_wrong, now=now)

    def end(self, text: str) -> None:
        """Tell that the replica ends. That others leave it, or it them, is no news from now on."""
        self._is_over = True
        self._service_manager.ending()
        self._tell(Line(Level.INFO, text))

    def report(self) -> float:
        """Look, and tell the service manager, until the end begins; a chore."""
        if not self._is_over:
            try:
                self.look()
            except OWN_FAULTS as error:  # a replica goes on without its story
                self._say_once(described(error))
            self._service_manager.look(  # who hears no sign of life would end it
                serves=self._replica.serves,
                status=self._event_log.summary,
                now=time.monotonic(),
            )
        return min(LOOK_EVERY_S, self._service_manager.beat_s / IDLE_TIMES or LOOK_EVERY_S)

    async def keep_looking_at_certificates(self) -> None:
        """Say what is wrong with them, or will be soon; at once when they have changed."""
        files = self._config.tls
        if files is None:
            return
        in_use = seen = files.stamps
        while True:
            known, before = self._certificate_warning, in_use
            try:
                self._certificate_warning, in_use = await self._certificate_trouble(files), seen
            except credentials.CredentialError as error:
                kept = KEPT if seen != in_use else ""
                self._certificate_warning = f"{kept}{error}"
            warning = self._certificate_warning
            if warning not in (known, ""):
                self._tell(Line(Level.WARNING, warning))
            elif in_use != before or (known.startswith(KEPT) and not warning):
                text = "the certificates have changed: new connections are made with them"
                self._tell(Line(Level.INFO, text))
            seen = await _changed(files, seen)

    async def _certificate_trouble(self, files: credentials.CredentialFiles) -> str:
        peer, has_links = self._config.own.peer, not self._config.is_alone
        is_shown = has_links and self._config.has_tls_peers and not peer.is_wildcard
        host = certified_name(peer.host) if is_shown else ""
        return await trio.to_thread.run_sync(
            credentials.trouble, files, time.time(), host, abandon_on_cancel=True
        )

    def _say_once(self, fault: str) -> None:
        if fault != self._fault:
            self._fault = fault
            self._tell(Line(Level.WARNING, f"the log is not complete: {fault}"))


async def _changed(
    files: credentials.CredentialFiles, known: list[tuple[int, ...]]
) -> list[tuple[int, ...]]:
    """Return their stamps once they have changed, or after a while.

    Those that are replaced one after the other have changed when the last one has.
    """
    seen = known
    with trio.move_on_after(CERTIFICATES_EVERY_S):
        while True:
            await trio.sleep(CHANGES_EVERY_S)
            before, seen = seen, files.stamps
            if before == seen != known:
                return seen
    return files.stamps
