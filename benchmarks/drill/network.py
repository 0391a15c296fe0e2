"""The drill's network: a host for each replica and one for all clients, on an isolated bridge.

Each host is an unnamed network namespace, so two drills never collide and nothing stays behind. The
kernel carries the packets, because the router process of the `sites` benchmark would compete with
the replicas for a processor.
"""

import os
import re
import shutil
import subprocess
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager

from benchmarks.drill.plan import CLIENT_PORT, CLIENTS_HOST, REPLICAS, SUBNET, ip_of
from benchmarks.sites.network import OWN_NAMESPACE


def _ip(*commands: str) -> None:
    subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)


@contextmanager
def _inside(namespace: str) -> Iterator[None]:
    with open(OWN_NAMESPACE) as original, open(namespace) as wanted:
        try:
            os.setns(wanted, os.CLONE_NEWNET)
            yield
        finally:
            os.setns(original, os.CLONE_NEWNET)


class Network:
    """The drill's hosts, each a network namespace.

    Until `stack` closes, this thread is on the clients' host. So are the processes that it starts,
    unless their command line comes from `on`.
    """

    def __init__(self, stack: ExitStack) -> None:
        self._namespaces: dict[int, str] = {}
        stack.enter_context(_inside(OWN_NAMESPACE))
        for host in (*REPLICAS, CLIENTS_HOST):
            os.unshare(os.CLONE_NEWNET)
            descriptor = os.open(OWN_NAMESPACE, os.O_RDONLY)
            stack.callback(os.close, descriptor)
            self._namespaces[host] = f"/proc/{os.getpid()}/fd/{descriptor}"
        _ip("link add card type bridge")
        for host in REPLICAS:
            _ip(
                f"link add to-{host} type veth peer name card netns {self._namespaces[host]}",
                f"link set to-{host} master card up",
            )
        for host, namespace in self._namespaces.items():
            with _inside(namespace):
                _ip(
                    "link set lo up",
                    "link set card up",
                    f"address add {ip_of(host)} dev card",
                    f"route add {SUBNET} dev card congctl cubic",  # BBR would ignore losses
                )

    def on(self, host: int, *command: str) -> list[str]:
        """Return a command line that runs a command on a host."""
        return ["nsenter", f"--net={self._namespaces[host]}", *command]

    @contextmanager
    def dropping(self, host: int, others: Iterable[int], percent: int) -> Iterator[None]:
        """Drop a share of the packets between a host and others, in both directions."""
        senders = {other: [host] for other in others}
        senders[host] = list(senders)
        # The receiver drops them, because a sender's kernel would report the drop to TCP at once.
        for receiver, sources in senders.items():
            addresses = ", ".join(map(ip_of, sources))
            rules = (
                "add table drill; add chain drill arrivals { type filter hook input priority 0; };"
                f" add rule drill arrivals ip saddr {{ {addresses} }}"
                f" numgen random mod 100 <= {percent - 1} drop"
            )
            subprocess.run(self.on(receiver, "nft", rules), check=True)
        yield
        for receiver in senders:
            subprocess.run(self.on(receiver, "nft", "delete table drill"), check=True)

    def connections_to(self, replica: int) -> Counter[int]:
        """Count the clients' connections to a replica, by process id."""
        address = f"{ip_of(replica)}:{CLIENT_PORT}"
        command = self.on(CLIENTS_HOST, "ss", "-tnp", "state", "established", "dst", address)
        listing = subprocess.check_output(command, text=True)
        return Counter(int(pid) for pid in re.findall(r"pid=(\d+)", listing))


def network_missing() -> str | None:
    """Return why the drill's network cannot be created on this machine, or None if it can."""
    if missing := [name for name in ("ip", "ss", "nft", "nsenter") if not shutil.which(name)]:
        return f"the drill has no network: {', '.join(missing)} is not installed"
    try:
        with ExitStack() as stack:
            Network(stack)
    except (OSError, subprocess.CalledProcessError) as error:
        return f"no network namespace can be made ({error}): it takes root, veth and a bridge"
    return None
