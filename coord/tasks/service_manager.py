"""Tells systemd how one replica is doing, or whoever else has started it and speaks sd_notify.

One datagram of assignments a time goes to the address in NOTIFY_SOCKET; without one, nothing
happens. What the socket does not take at once is said again at the next look: nobody waits for it.
"""

import os
import socket
from collections.abc import Mapping
from typing import Final

PATIENCE_S: Final = 60
"""Until a replica serves, it asks for so much more time for its start, again and again: it may wait
for a quorum, and a service that is killed meanwhile is of no help to the others."""


class ServiceManager:
    """Tells how a replica is doing."""

    def __init__(self, environment: Mapping[str, str]) -> None:
        address = environment.get("NOTIFY_SOCKET", "")
        self._address = f"\0{address[1:]}" if address.startswith("@") else address
        self._socket: socket.socket | None = None
        if address and hasattr(socket, "AF_UNIX"):
            self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
            self._socket.settimeout(0)
        is_watched = environment.get("WATCHDOG_PID", str(os.getpid())) == str(os.getpid())
        limit_us = environment.get("WATCHDOG_USEC", "")
        self.beat_s = int(limit_us) / 2_000_000 if is_watched and limit_us.isdecimal() else 0.0
        """Between two signs of life; 0: nobody waits for them."""
        self._is_ready = False
        self._status = ""
        self._beat_at = self._patience_at = 0.0

    def look(self, *, serves: bool, status: str, now: float) -> None:
        """Tell what is new; `now` in seconds."""
        if self._socket is None:
            return
        is_ready = self._is_ready or serves
        says_patience = not is_ready and now >= self._patience_at
        says_beat = self.beat_s > 0 and now >= self._beat_at
        told = [
            "READY=1" * (is_ready and not self._is_ready),
            f"STATUS={' '.join(status.split())}" * (status != self._status),
            f"EXTEND_TIMEOUT_USEC={PATIENCE_S}000000" * says_patience,
            "WATCHDOG=1" * says_beat,
        ]
        if any(told) and self._send(told):
            self._is_ready, self._status = is_ready, status
            self._patience_at = now + PATIENCE_S / 3 if says_patience else self._patience_at
            self._beat_at = now + self.beat_s if says_beat else self._beat_at

    def ending(self) -> None:
        """Tell that the replica ends."""
        self._send(["STOPPING=1"])

    def close(self) -> None:
        """Let go of the socket."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def _send(self, assignments: list[str]) -> bool:
        """Whether they were taken; who has gone away is not waited for."""
        if self._socket is None:
            return True
        text = "\n".join(filter(None, assignments))
        try:
            self._socket.sendto(text.encode(), self._address)
        except BlockingIOError:
            return False
        except OSError:
            return True
        return True
