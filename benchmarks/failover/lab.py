"""Three hosts in network namespaces, joined by a bridge at which three replicas of coord listen."""

import logging
import os
import random
import signal
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.sites.network import own_loopback
from tests.support.failover_hosts import Host, Writer
from tests.support.processes import ServerProcess, wait_for
from tests.support.secure_servers import TICK_MS
from tests.support.servers import CoordEnsemble

TIMEOUT_S = 10
HUB = "10.77.0.1"
PORT = 7000
"""The port of each host's service."""


def sh(line: str) -> None:
    """Run a shell line, which must succeed."""
    subprocess.run(["sh", "-ec", line], check=True)


def _namespace_of(pid: int | str) -> Path:
    return Path(f"/proc/{pid}/ns/net").readlink()


class Machine(Host):
    """A host with a network namespace of its own."""

    def __init__(self, folder: Path, number: int) -> None:
        self._cable = f"cable{number}"
        self._anchor = ServerProcess(["unshare", "--net", "sleep", "infinity"], folder)
        self._anchor.start()
        pid = self._anchor.pid
        wait_for(lambda: _namespace_of(pid) != _namespace_of("thread-self"), "a new namespace")
        prefix = ["nsenter", f"--net=/proc/{pid}/ns/net"]
        super().__init__(folder / f"host{number}", f"10.77.0.1{number}", PORT, prefix)
        sh(f"ip link add {self._cable} type veth peer name eth0 netns {pid}")
        sh(f"ip link set {self._cable} master hub up")
        for words in ("link set lo up", f"address add {self.ip}/24 dev eth0", "link set eth0 up"):
            self.run("ip", *words.split())

    def run(self, *command: str | Path, **variables: str) -> str:
        """Run a command on this host, and return its output. It must succeed."""
        words = [*self.prefix, *map(str, command)]
        return subprocess.check_output(words, env=os.environ | variables, text=True, cwd="/")

    def unplug(self) -> None:
        """Pull the network cable."""
        sh(f"ip link set {self._cable} down")

    def kill(self) -> None:
        """Cut the power. The cable goes first, so that no peer hears of the end."""
        self.unplug()
        super().kill()
        own = _namespace_of(self._anchor.pid)
        for each in Path("/proc").glob("[0-9]*"):  # the daemons that its processes have started
            with suppress(OSError):
                if int(each.name) != self._anchor.pid and _namespace_of(each.name) == own:
                    os.kill(int(each.name), signal.SIGKILL)

    def boot(self) -> None:
        """Plug the cable in, and start every process that does not run."""
        sh(f"ip link set {self._cable} up")
        super().boot()

    def remove(self) -> None:
        """End all processes, and with them the namespace."""
        self.kill()
        self._anchor.kill()


class Replicas(CoordEnsemble):
    """Replicas that the hosts can reach."""

    def listens(self, replica: int) -> dict[str, str]:
        """Listen at the bridge too."""
        return {"client_address": f"0.0.0.0:{self.client_ports[replica]}"}


class Lab:
    """The hosts, and what has gone wrong."""

    def __init__(self, replicas: Replicas, hosts: list[Machine], proxy: Host, runs: int) -> None:
        self.replicas, self.hosts, self.proxy, self.runs = replicas, hosts, proxy, runs
        self.harms: list[str] = []

    def named(self, name: str) -> Machine:
        """Return the host with this IP:PORT."""
        return next(each for each in self.hosts if each.name == name)

    def cut_power(self) -> None:
        """Kill all hosts, and boot them after 3 s."""
        for host in self.hosts:
            host.kill()
        time.sleep(3)
        for host in self.hosts:
            host.boot()

    def demand(self, condition: object, otherwise: str) -> None:
        """Note a harm unless the condition holds."""
        if not condition:
            self.harms.append(otherwise)

    def measure(
        self,
        title: str,
        writer: Writer,
        fault: Callable[[], object],
        recover: Callable[[], int],
        runs: int | None = None,
    ) -> int:
        """Print a row, and return how many writes were lost.

        A run lasts until writes succeed after `fault`. Then `recover` makes all hosts well again,
        and returns the number of acknowledged writes that are missing.
        """
        gaps, lost = [], 0
        for _ in range(runs or self.runs):
            writer.wait_for_writes()
            time.sleep(random.uniform(1, 2))  # so that the faults meet the checks in any phase
            began = time.monotonic()
            fault()
            writer.wait_for_writes()
            gaps.append(writer.longest_gap(began))
            lost += recover()
            writer.acknowledged.clear()
        shown = " ".join(f"{each:.2f}" for each in gaps)
        median = statistics.median(gaps)
        print(f"  {title:<24} median {median:5.2f} s  lost {lost:<4} of: {shown}", flush=True)
        return lost


def in_new_process[T](function: Callable[..., T], *arguments: object) -> T:
    """Call a function that runs a lab. The blocking client's thread stays in its first network."""
    with ProcessPoolExecutor(1, initializer=logging.disable) as pool:
        return pool.submit(function, *arguments).result()


@contextmanager
def running_lab(runs: int, replica_count: int = 3) -> Iterator[Lab]:
    """Run the replicas and the empty hosts in a network of their own, and set COORD_HOSTS."""
    with TemporaryDirectory() as name, own_loopback(), ExitStack() as stack:
        folder = Path(name)
        folder.chmod(0o755)  # for the user postgres
        sh(f"ip link add hub type bridge; ip address add {HUB}/24 dev hub; ip link set hub up")
        replicas = stack.enter_context(Replicas(folder / "coord", replica_count, tick_ms=TICK_MS))
        for variable in [each for each in os.environ if each.startswith("COORD_")]:
            del os.environ[variable]  # they could lead the commands to other servers
        os.environ["COORD_HOSTS"] = replicas.hosts.replace("127.0.0.1", HUB)
        hosts = []
        for number in (1, 2, 3):
            hosts.append(Machine(folder, number))
            stack.callback(hosts[-1].remove)
        proxy = Host(folder / "proxy", "127.0.0.1", PORT)
        stack.callback(proxy.kill)
        try:
            yield Lab(replicas, hosts, proxy, runs)
        except Exception as error:
            for host in hosts:
                for process in host.processes.values():
                    error.add_note(f"--- {process.folder}\n{process.output[-1500:]}")
            raise
