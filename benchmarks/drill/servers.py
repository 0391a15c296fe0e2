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
"""A script that runs a module with `random.shuffle` disabled, so addresses keep their order.

That order can also occur by chance. Steering a client to the faulty replica by a firewall would not
work: the client would soon return to its own first choice. The repository comes last on `sys.path`,
so that `coord` is imported from the installation under test.
"""


def client_command(python: str | Path, module: str, *arguments: str) -> list[str]:
    """Return a command line that runs `module` with clients that try their addresses in order."""
    return [str(python), "-I", "-c", LAUNCHER, module, *arguments]


class Servers(SecureCoordEnsemble):
    """The drill's three replicas, each on its own host.

    They use the files of `coord init --secure`, plus a data folder and a `metrics_address` each.
    """

    init_options: Sequence[str] = ("--http",)

    def __init__(self, folder: Path, python: Path, network: Network) -> None:
        self.python = python
        self.program = (str(python), "-I", "-m", "coord")
        self.network = network
        self.up_since: dict[int, float] = {}
        """When each replica began to serve. `kill` and `terminate` remove a replica's entry."""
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
