"""The drill's replicas, and how a process of the installation under test is started."""

import time
from collections.abc import Iterable, Sequence
from pathlib import Path

from benchmarks.drill.network import Network
from benchmarks.drill.plan import CLIENT_PORT, METRICS_PORT, ip_of
from tests.support.processes import REPOSITORY
from tests.support.secure_servers import SecureCoordEnsemble

LAUNCHER = f"""
import random, runpy, sys
random.shuffle = lambda addresses: None
sys.path.append({str(REPOSITORY)!r})
runpy.run_module(sys.argv.pop(1), run_name="__main__", alter_sys=True)
"""
"""Runs a module whose clients keep their addresses in the given order, as they may by chance.

A client that a firewall had steered to the sick replica would soon return to its own first choice.
The repository comes last on the path, so that `coord` is the installation's.
"""


def client_command(python: str | Path, module: str, *arguments: str) -> list[str]:
    """Return the command line of a program that begins at the first of its addresses."""
    return [str(python), "-I", "-c", LAUNCHER, module, *arguments]


class Servers(SecureCoordEnsemble):
    """Three replicas, each on its own host. Their files gain only a disk and `metrics_address`."""

    init_options: Sequence[str] = ("--http",)

    def __init__(self, folder: Path, python: Path, network: Network) -> None:
        self.python = python
        self.program = (str(python), "-I", "-m", "coord")
        self.network = network
        self.up_since: dict[int, float] = {}
        """When each replica first served after its start, unless the drill has ended it since."""
        super().__init__(folder)

    def data_folder(self, replica: int) -> Path:
        return self.folder / f"data-{replica}"

    def adapted(self, replica: int, text: str) -> str:
        text = text.replace(f'"{self.folder / "data"}"', f'"{self.data_folder(replica)}"')
        return f'metrics_address = "{ip_of(replica)}:{METRICS_PORT}"\n{text}'

    def command(self, replica: int) -> Sequence[str]:
        return self.network.on(replica, *super().command(replica))

    def address(self, replica: int) -> tuple[str, int]:
        return ip_of(replica), CLIENT_PORT

    def hosts_of(self, replicas: Iterable[int]) -> str:
        return ",".join(f"{ip_of(replica)}:{CLIENT_PORT}" for replica in replicas)

    def wait_until_serving(self, replicas: Iterable[int]) -> None:
        for replica in replicas:
            super().wait_until_serving([replica])
            self.up_since.setdefault(replica, time.monotonic())

    def kill(self, replica: int) -> None:
        del self.up_since[replica]
        super().kill(replica)

    def terminate(self, replica: int) -> None:
        del self.up_since[replica]
        if status := self.processes[replica].terminate():
            raise RuntimeError(f"replica {replica} has exited with {status} after SIGTERM")
