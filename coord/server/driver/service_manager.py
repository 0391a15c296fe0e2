"""Reports a replica's state by sd_notify, to systemd or any other service manager.

Datagrams go to NOTIFY_SOCKET, if that is set. Sending never blocks: the next call of `notify`
repeats a datagram that the socket did not take.
"""

import os
import socket
from collections.abc import Mapping
from typing import Final

PATIENCE_S: Final = 60
"""Until a replica is ready, it keeps extending its start timeout by this much. It may be catching
up, or waiting for a quorum, and the others need it alive for that."""


class ServiceManager:
    """The connection to the service manager, and what it was told last."""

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
        """The interval of the watchdog's keep-alive; 0: there is no watchdog."""
        self.is_ending = False
        self._is_ready = False
        self._status = ""
        self._beat_at = self._extend_at = 0.0

    def notify(self, *, serves: bool, status: str, now: float) -> None:
        """Send what has changed or is due. `now` is in seconds."""
        if self._socket is None:
            return
        is_ready = self._is_ready or serves
        extends = not is_ready and now >= self._extend_at
        # An earlier beat would arm systemd's watchdog while the data folder is being opened.
        beats = is_ready and self.beat_s > 0 and now >= self._beat_at
        told = [
            "READY=1" * (is_ready and not self._is_ready),
            f"STATUS={' '.join(status.split())}" * (status != self._status),
            f"EXTEND_TIMEOUT_USEC={PATIENCE_S}000000" * extends,
            "WATCHDOG=1" * beats,
        ]
        if any(told) and self._send(told):
            self._is_ready, self._status = is_ready, status
            self._extend_at = now + PATIENCE_S / 3 if extends else self._extend_at
            self._beat_at = now + self.beat_s if beats else self._beat_at

    def ending(self) -> None:
        """Report that the replica is stopping."""
        self.is_ending = True
        self._send(["STOPPING=1"])

    def close(self) -> None:
        """Close the socket."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def _send(self, assignments: list[str]) -> bool:
        """Return False if the datagram should be repeated."""
        if self._socket is None:
            return True
        text = "\n".join(filter(None, assignments))
        try:
            self._socket.sendto(text.encode(), self._address)
        except BlockingIOError:
            return False
        except OSError:
            pass  # nobody listens any more
        return True
