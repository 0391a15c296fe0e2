"""What the kernel knows of a TCP connection: its ends, its round trip, and how it has ended."""

import ipaddress
import os
import socket
import sys
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    import trio

ESTABLISHED: Final = b"\x01"
CLOSE_WAIT: Final = b"\x08"
"""The other side has closed in order (FIN), and no reset has followed. Linux's numbers."""
_ROUND_TRIP: Final = slice(68, 72)
"""Where Linux's `tcp_info` has `tcpi_rtt`, in microseconds."""


def state_of(sock: socket.socket) -> bytes:
    """Return the TCP state; b"" if the system does not tell."""
    return _info_of(sock, 1)


def round_trip_of(sock: "trio.socket.SocketType") -> float:
    """Return the round trip in seconds; 0 if the system does not tell."""
    return int.from_bytes(_info_of(sock, _ROUND_TRIP.stop)[_ROUND_TRIP], sys.byteorder) / 1e6


def _info_of(sock: "socket.socket | trio.socket.SocketType", size: int) -> bytes:
    """Return the first `size` bytes of Linux's `tcp_info`; b"" on an error or another system."""
    option = getattr(socket, "TCP_INFO", None) if sys.platform == "linux" else None
    try:
        return b"" if option is None else sock.getsockopt(socket.IPPROTO_TCP, option, size)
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
