"""A network namespace for each host, with delays on the packets between sites.

A TCP relay would answer the handshake at once, so a client could not tell which server is near.
The namespaces have no names and no route to the outside. They vanish with their processes.
"""

import fcntl
import itertools
import json
import os
import struct
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager

import attrs

from benchmarks.sites import router
from benchmarks.sites.layout import HOSTS, REGIONS, Delays, Host, ip_of, one_way_ms, site_of

TUNSETIFF = 0x400454CA
IFF_TUN = 0x0001
IFF_NO_PI = 0x1000
DEVICE = "sites"
SUBNET = "198.18.0.0/24"
QUEUE_PACKETS = 10_000
"""How many packets may wait for the router. With the default of 500, a burst would lose some."""
OWN_NAMESPACE = "/proc/thread-self/ns/net"


def _open(path: str, flags: int, stack: ExitStack) -> int:
    descriptor = os.open(path, flags)
    stack.callback(os.close, descriptor)
    return descriptor


@contextmanager
def _restoring_namespace() -> Iterator[None]:
    with ExitStack() as stack:
        original = _open(OWN_NAMESPACE, os.O_RDONLY, stack)
        # Check that we may re-enter the original namespace before leaving it.
        os.setns(original, os.CLONE_NEWNET)
        stack.callback(os.setns, original, os.CLONE_NEWNET)
        yield


@contextmanager
def own_loopback() -> Iterator[None]:
    """Give this thread, and all that it starts, a network that has only a loopback device."""
    with _restoring_namespace():
        os.unshare(os.CLONE_NEWNET)
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        yield


def _create_host(host: Host, stack: ExitStack) -> tuple[int, int]:
    """Return the file descriptors of a new namespace and of its TUN device."""
    with _restoring_namespace():
        os.unshare(os.CLONE_NEWNET)
        device = _open("/dev/net/tun", os.O_RDWR, stack)
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", DEVICE.encode(), IFF_TUN | IFF_NO_PI))
        subprocess.run(["ip", "address", "add", f"{ip_of(host)}/24", "dev", DEVICE], check=True)
        for name in ("lo", DEVICE):
            subprocess.run(["ip", "link", "set", name, "up"], check=True)
        subprocess.run(["ip", "link", "set", DEVICE, "txqueuelen", str(QUEUE_PACKETS)], check=True)
        return _open(OWN_NAMESPACE, os.O_RDONLY, stack), device


def namespaces_missing() -> str | None:
    """Return why the network cannot be created here, or None."""
    try:
        with ExitStack() as stack:
            _create_host(HOSTS[0], stack)
    except (OSError, subprocess.CalledProcessError) as error:
        return f"no network namespace can be made ({error}): it takes root, /dev/net/tun and `ip`"
    return None


@attrs.frozen
class Network:
    """The network namespaces of one ensemble and its clients, joined by a delaying router."""

    _namespaces: Mapping[Host, int]
    _router: subprocess.Popen[bytes]

    @contextmanager
    def at(self, host: Host) -> Iterator[None]:
        """Enter a host's network namespace. New sockets and child processes belong to that host."""
        with _restoring_namespace():
            os.setns(self._namespaces[host], os.CLONE_NEWNET)
            yield

    def use_cubic(self) -> None:
        """Give new connections CUBIC, Linux's usual congestion control. BBR would ignore losses."""
        for host in HOSTS:
            with self.at(host):
                route = ["ip", "route", "replace", SUBNET, "dev", DEVICE, "congctl", "cubic"]
                subprocess.run(route, check=True)

    def set_link(self, one: str, other: str, *, loss: float = 0.0, mbit: float = 0.0) -> None:
        """Change the link between two sites in both directions. Return once it is in effect.

        loss: the share of packets that are dropped; 1 cuts the link.
        mbit: the Mbit/s that all hosts of the two sites share in each direction; 0: no limit.
        """
        assert self._router.stdin is not None
        assert self._router.stdout is not None
        for name in (one + other, other + one):
            order: router.Order = (name, loss, mbit * 1e6 / 8)
            self._router.stdin.write(json.dumps(order).encode() + b"\n")
            self._router.stdin.flush()
            if not self._router.stdout.readline():
                raise RuntimeError("the router has ended: see its error above")


@contextmanager
def delayed_network(delays: Delays = REGIONS) -> Iterator[Network]:
    """Create a network namespace for each host, and delay packets between sites during a block."""
    with ExitStack() as stack:
        namespaces: dict[Host, int] = {}
        devices: dict[Host, int] = {}
        for host in HOSTS:
            namespaces[host], devices[host] = _create_host(host, stack)
        routes: list[router.Route] = [
            (
                devices[source],
                ip_of(target),
                devices[target],
                one_way_ms(source, target, delays) / 1000,
                site_of(source) + site_of(target),
            )
            for source, target in itertools.permutations(HOSTS, 2)
        ]
        command = [sys.executable, "-I", router.__file__, json.dumps(routes)]
        with subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, pass_fds=list(devices.values())
        ) as process:
            yield Network(namespaces, process)
