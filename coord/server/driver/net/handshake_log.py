"""Logs the failed TLS handshakes of clients in a few lines, however many hosts they come from."""

import time
from collections.abc import Callable
from typing import Final

import attrs

from coord.server.driver.bug_containment import SAID_AGAIN_S

HOSTS_NAMED: Final = 3
"""For each reason, this many hosts get a line of their own. Failures of the others are counted."""
FIRST_SUMMARY_S: Final = 10.0
"""The time between summaries doubles from this, up to SAID_AGAIN_S."""


@attrs.define
class _Failures:
    """The recent failures with one reason."""

    named: set[str] = attrs.Factory(set)
    latest_at: float = 0.0
    counted: int = 0
    counted_since: float = 0.0
    counted_host: str = ""
    summary_after_s: float = FIRST_SUMMARY_S


class HandshakeLog:
    """Names the first hosts that fail for a reason, and summarises the rest."""

    def __init__(
        self, warn: Callable[[str], None], clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._warn = warn
        self._clock = clock
        self._by_reason: dict[str, _Failures] = {}

    def note(self, host: str, reason: str) -> None:
        """Log a failed handshake, or only count it if enough hosts were logged for this reason."""
        failures = self._by_reason.setdefault(reason, _Failures())
        failures.latest_at = self._clock()
        if host in failures.named:
            return
        if len(failures.named) < HOSTS_NAMED:
            failures.named.add(host)
            self._warn(f"refused a client at {host}: {reason}")
            return
        if not failures.counted:
            failures.counted_since = failures.latest_at
        failures.counted += 1
        failures.counted_host = host

    def summarise(self) -> None:
        """Log the summaries that are due, and drop the failure reasons not seen recently."""
        now = self._clock()
        for reason, failures in list(self._by_reason.items()):
            seconds = now - failures.counted_since
            if failures.counted and seconds >= failures.summary_after_s:
                self._warn(
                    f"refused more clients, {failures.counted} in {seconds:.0f} s, the last at"
                    f" {failures.counted_host}: {reason}"
                )
                failures.counted = 0
                failures.summary_after_s = min(2 * failures.summary_after_s, SAID_AGAIN_S)
            if now - failures.latest_at > SAID_AGAIN_S:
                del self._by_reason[reason]
