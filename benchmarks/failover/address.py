"""A virtual IP that moves between the hosts, and is never at two of them."""

import socket
import subprocess
import sys
import time
from contextlib import ExitStack
from datetime import datetime

from benchmarks.failover.lab import HUB, PORT, TIMEOUT_S, Lab, Machine
from tests.support import failover_hosts as example
from tests.support.failover_hosts import SIDECAR, Writer, status, wait_for_states

ADDRESS = "10.77.0.100"
SERVER = f"""
import socket
with socket.create_server(("", {PORT})) as server:
    while True:
        server.accept()[0].close()
"""


def _session(writer: Writer) -> None:
    """A connection that the address accepts counts as a write."""

    def store(_number: int) -> bool:
        with socket.create_connection((ADDRESS, PORT), 0.2):
            return True

    while writer.write(store):
        pass


def _changes(host: Machine) -> list[tuple[datetime, str, bool]]:
    """Return each time that the host's kernel has added, renewed or removed the address."""
    lines = [each for each in (host.folder / "changes").read_text().splitlines() if ADDRESS in each]
    return [
        (datetime.fromisoformat(line[1 : line.index("]")]), host.name, "Deleted" not in line)
        for line in lines
    ]


def _judge(lab: Lab) -> None:
    holders: set[str] = set()
    moves = 0
    for at, name, has_it in sorted(change for host in lab.hosts for change in _changes(host)):
        moves += has_it and name not in holders
        holders = holders | {name} if has_it else holders - {name}
        lab.demand(len(holders) < 2, f"{sorted(holders)} both had the address at {at}")
    print(f"  the address was added {moves} times")
    lab.demand(moves > 2 * lab.runs, "the address has not moved as often as the primary")


def trial(lab: Lab) -> None:
    """Run the trial. Each host's kernel reports every change of its addresses."""

    def primary() -> Machine:
        return lab.named(status()["primary"])

    def recover() -> int:
        for host in lab.hosts:
            host.boot()
        wait_for_states("primary", "standby", "standby")
        return 0

    def lose_coord() -> None:
        rule = f"ip daddr {HUB} tcp sport != {PORT} drop"
        chain = "add table f; add chain f out { type filter hook output priority 0; }"
        (old := primary()).run("nft", f"{chain}; add rule f out {rule}")
        time.sleep(1.5 * TIMEOUT_S)
        old.run("nft", "delete table f")

    def kill_sidecar() -> None:
        primary().processes[SIDECAR].kill()
        wait_for_states("primary", "standby", "unfenced")

    with ExitStack() as stack:
        for host in lab.hosts:
            changes = stack.enter_context((host.folder / "changes").open("w"))
            words = [*host.prefix, "ip", "-oneline", "-tshort", "monitor", "address"]
            monitor = stack.enter_context(subprocess.Popen(words, stdout=changes))
            stack.callback(monitor.kill)
            host.start("server", sys.executable, "-c", SERVER)
            host.start_script("address.sh", TIMEOUT_S, ADDRESS=ADDRESS, DEVICE="eth0")
        recover()
        writer = stack.enter_context(Writer(_session))
        lab.measure("a planned switch", writer, example.switch, recover, 2 * lab.runs)
        lab.measure("systemctl stop", writer, lambda: primary().stop_sidecar(), recover, 1)
        lab.measure("the cable is pulled", writer, lambda: primary().unplug(), recover, 1)
        lab.measure("coord is out of reach", writer, lose_coord, recover, 1)
        _judge(lab)  # while the sidecars have lived
        lab.measure("its sidecar dies", writer, kill_sidecar, recover, 1)
