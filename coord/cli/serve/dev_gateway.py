"""The HTTP gateway of `coord dev`.

If another `coord dev` claims the gateway's port (see `dev_console`), the gateway restarts on a free
port. That is safe, because it is stateless. A gateway requested with --http keeps its port.
"""

import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress

import attrs

from coord.base.wire.address import Address
from coord.cli.serve.dev_console import is_claimed, spare_address


@attrs.define
class DevGateway:
    """One process of `coord http`."""

    place: Address
    is_asked: bool
    spawn: Callable[[str], subprocess.Popen[bytes]]
    """Starts `coord http`. The argument is its --listen option."""
    process: subprocess.Popen[bytes] = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self._start()

    def _start(self) -> None:
        self.process = self.spawn(f"--listen={self.place}")

    @property
    def ended(self) -> str:
        """A message with the gateway's exit status, or "" while the gateway runs."""
        status = self.process.poll()
        return "" if status is None else f"the HTTP gateway ended with status {status}"

    def yield_port(self) -> None:
        """Restart the gateway on a free port if another `coord dev` has claimed its port."""
        if self.is_asked or self.ended or not is_claimed(self.place):
            return
        self.stop()
        port = self.place.port
        self.place = spare_address(self.place.host)
        self._start()
        with suppress(OSError):
            moved = f"The HTTP gateway moves to http://{self.place}"
            print(f"{moved}: another program needs port {port}.", file=sys.stderr, flush=True)

    def stop(self) -> None:
        """Kill the gateway without a graceful shutdown, so that its port is free at once."""
        self.process.kill()
        self.process.wait()
