"""`coord http` as a process on loopback."""

import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Self

from tests.support.processes import ServerProcess, reserve_ports, wait_for
from tests.support.systems.stubs import python_path

COORD = (sys.executable, "-m", "coord")


class GatewayProcess(ServerProcess):
    """An HTTP gateway process. A `with` block starts it, and kills it on exit."""

    def __init__(self, folder: Path, hosts: str, coord: Sequence[str] = COORD) -> None:
        [self.port] = reserve_ports(1)
        self.url = f"http://127.0.0.1:{self.port}"
        command = [*coord, "http", "--hosts", hosts, "--listen", f"127.0.0.1:{self.port}"]
        super().__init__(command, folder / f"gateway.{self.port}", {"PYTHONPATH": python_path()})

    def start(self) -> None:
        """Start the gateway, and wait until it listens."""
        before = len(self.output)
        super().start()
        wait_for(lambda: self.url in self.output[before:] or not self.running, "a gateway listens")
        assert self.running, self.output

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
