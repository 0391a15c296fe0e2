"""The HTTP gateway of `coord dev`.

Unless --http asks for it, it gives up a port that another `coord dev` claims (see `dev_console`).
It has no state, so it needs no relay: it starts again at another port.
"""

import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress

import attrs

from coord.cli.serve.dev_console import is_claimed, spare_address
from coord.wire.address import Address


@attrs.define
class DevGateway:
    """One process of `coord http`."""

    place: Address
    is_asked: bool
    spawn: Callable[[str], subprocess.Popen[bytes]]
    """Starts the command with one further option."""
    process: subprocess.Popen[bytes] = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self._start()

    def _start(self) -> None:
        self.process = self.spawn(f"--listen={self.place}")

    @property
    def ended(self) -> str:
        """How it has ended; "" while it runs."""
        status = self.process.poll()
        return "" if status is None else f"the HTTP gateway ended with status {status}"

    def yield_port(self) -> None:
        """Move to another port if this one is claimed."""
        if self.is_asked or self.ended or not is_claimed(self.place):
            return
        self.stop()
        port, self.place = self.place.port, spare_address(self.place.host)
        self._start()
        with suppress(OSError):
            moved = f"The HTTP gateway moves to http://{self.place}"
            print(f"{moved}: another program needs port {port}.", file=sys.stderr, flush=True)

    def stop(self) -> None:
        """Free the port at once."""
        self.process.kill()
        self.process.wait()
