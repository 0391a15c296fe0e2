"""What the kernel knows of a TCP connection: where its ends are, and how it has ended."""

import ipaddress
import os
import socket
import sys
from typing import Any, Final

ESTABLISHED: Final = b"\x01"
CLOSE_WAIT: Final = b"\x08"
"""The other side has closed in order (FIN), and no reset has followed. Linux's numbers."""


def state_of(sock: socket.socket) -> bytes:
    """Return the TCP state; b"" if the system does not tell. BSD's TCP_INFO has other numbers."""
    option = getattr(socket, "TCP_INFO", None) if sys.platform == "linux" else None
    try:
        return b"" if option is None else sock.getsockopt(socket.IPPROTO_TCP, option, 1)
    except OSError:
        return b""


def ends_of(client: tuple[Any, ...], server: tuple[Any, ...]) -> bytes:
    """Name a connection by the socket addresses of its ends; raises OSError.

    Client and server get the same name only if no proxy or NAT stands between them. Every host has
    the same loopback addresses, so two proxies of a tunnel could repeat both ends by chance. The
    name of a loopback connection therefore includes the kernel and the network namespace.
    """
    ips = _ip_of(client[0]), _ip_of(server[0])
    words = [ips[0].packed.hex(), client[1], ips[1].packed.hex(), server[1]]
    if ips[1].is_loopback and sys.platform == "linux":
        with open("/proc/sys/kernel/random/boot_id", encoding="ascii") as boot:
            words += [boot.read().strip(), os.stat("/proc/self/ns/net").st_ino]
    return " ".join(map(str, words)).encode()


def _ip_of(host: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address:
    ip = ipaddress.ip_address(host.partition("%")[0])  # each host names its own interfaces
    return getattr(ip, "ipv4_mapped", None) or ip
