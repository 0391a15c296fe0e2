"""A network namespace for each host, with delays on every packet between them.

A TCP relay would answer the handshake at once, so a client could not tell which server is near.
The namespaces have no names and no route to the outside. They vanish with their processes.
"""

import ctypes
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
from benchmarks.sites.layout import HOSTS, Host, ip_of, one_way_ms

CLONE_NEWNET = 0x40000000
TUNSETIFF = 0x400454CA
IFF_TUN = 0x0001
IFF_NO_PI = 0x1000
DEVICE = "sites"
OWN_NAMESPACE = "/proc/thread-self/ns/net"


def _call_libc(name: str, *arguments: int) -> None:
    """`os` has `unshare` and `setns` only from Python 3.12."""
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments):
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))


def _open(path: str, flags: int, stack: ExitStack) -> int:
    descriptor = os.open(path, flags)
    stack.callback(os.close, descriptor)
    return descriptor


@contextmanager
def _restoring_namespace() -> Iterator[None]:
    with ExitStack() as stack:
        original = _open(OWN_NAMESPACE, os.O_RDONLY, stack)
        # Check that we may re-enter the original namespace before leaving it.
        _call_libc("setns", original, CLONE_NEWNET)
        stack.callback(_call_libc, "setns", original, CLONE_NEWNET)
        yield


def _create_host(host: Host, stack: ExitStack) -> tuple[int, int]:
    """Return the file descriptors of a new namespace and of its TUN device."""
    with _restoring_namespace():
        _call_libc("unshare", CLONE_NEWNET)
        device = _open("/dev/net/tun", os.O_RDWR, stack)
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", DEVICE.encode(), IFF_TUN | IFF_NO_PI))
        subprocess.run(["ip", "address", "add", f"{ip_of(host)}/24", "dev", DEVICE], check=True)
        for name in ("lo", DEVICE):
            subprocess.run(["ip", "link", "set", name, "up"], check=True)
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
    """The hosts of one ensemble and of its programs."""

    _namespaces: Mapping[Host, int]

    @contextmanager
    def at(self, host: Host) -> Iterator[None]:
        """Enter a host's network namespace. New sockets and child processes belong to that host."""
        with _restoring_namespace():
            _call_libc("setns", self._namespaces[host], CLONE_NEWNET)
            yield


@contextmanager
def delayed_network() -> Iterator[Network]:
    """Create the hosts, and forward their packets during a block."""
    with ExitStack() as stack:
        namespaces: dict[Host, int] = {}
        devices: dict[Host, int] = {}
        for host in HOSTS:
            namespaces[host], devices[host] = _create_host(host, stack)
        routes: list[router.Route] = [
            (devices[source], ip_of(target), devices[target], one_way_ms(source, target) / 1000)
            for source, target in itertools.permutations(HOSTS, 2)
        ]
        command = [sys.executable, "-I", router.__file__, json.dumps(routes)]
        with subprocess.Popen(command, stdin=subprocess.PIPE, pass_fds=list(devices.values())):
            yield Network(namespaces)
