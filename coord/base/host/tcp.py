"""What the kernel knows of a TCP connection: its ends, round trip and losses, and its state."""

import ipaddress
import os
import socket
import struct
import sys
from typing import Any, Final

lazy import trio

ESTABLISHED: Final = b"\x01"
CLOSE_WAIT: Final = b"\x08"
"""The other side has closed in order (FIN), and no reset has followed. Linux's numbers."""
_ROUND_TRIP: Final = slice(68, 72)
"""Where Linux's `tcp_info` has `tcpi_rtt`, in microseconds."""
_PACKETS: Final = struct.Struct("=100xI52xI56xI")
"""`tcpi_total_retrans`, `tcpi_data_segs_out` and `tcpi_dsack_dups`; the last since Linux 4.19."""
_SENDING: Final = struct.Struct("=16xI48xI8xI60xI")
"""`tcpi_snd_mss`, `tcpi_rtt`, `tcpi_snd_cwnd` and `tcpi_notsent_bytes`; since Linux 4.6."""
_TRAFFIC: Final = struct.Struct("=120xQQ4xI")
"""`tcpi_bytes_acked`, `tcpi_bytes_received` and `tcpi_segs_in`, since Linux 4.2."""


def state_of(sock: socket.socket) -> bytes:
    """Return the TCP state; b"" if the system does not tell."""
    return _info_of(sock, 1)


def round_trip_of(sock: trio.socket.SocketType) -> float:
    """Return the round trip in seconds; 0 if the system does not tell."""
    return int.from_bytes(_info_of(sock, _ROUND_TRIP.stop)[_ROUND_TRIP], sys.byteorder) / 1e6


def packets_of(sock: socket.socket) -> tuple[int, int] | None:
    """Return how many packets with data were sent, and how many lost; None if that is unknown.

    A packet counts as lost if it was retransmitted, unless the receiver has reported a duplicate.
    """
    info = _info_of(sock, _PACKETS.size)
    if len(info) < _PACKETS.size:
        return None
    retransmitted, sent, duplicates = _PACKETS.unpack(info)
    return (sent, retransmitted - duplicates) if sent else None  # some sandboxes report only zeros


def sending_of(sock: socket.socket) -> tuple[int, int] | None:
    """Return the bytes that TCP may send per ms, and those that wait for it; None if unknown."""
    info = _info_of(sock, _SENDING.size)
    if len(info) < _SENDING.size:
        return None
    packet_bytes, round_trip_us, window, unsent_bytes = _SENDING.unpack(info)
    if not (packet_bytes and round_trip_us and window):
        return None
    return window * packet_bytes * 1000 // round_trip_us, unsent_bytes


def traffic_of(sock: socket.socket) -> tuple[int, int]:
    """Count the bytes that the other side has sent or acknowledged, and its packets; 0: unknown."""
    info = _info_of(sock, _TRAFFIC.size)
    if len(info) < _TRAFFIC.size:
        return 0, 0
    acknowledged, received, packets = _TRAFFIC.unpack(info)
    return acknowledged + received, packets


def _info_of(sock: socket.socket | trio.socket.SocketType, size: int) -> bytes:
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
        with open("/proc/sys/kernel/random/boot_id", encoding="utf-8") as boot:
            words += [boot.read().strip(), os.stat("/proc/self/ns/net").st_ino]
    return " ".join(map(str, words)).encode()


def _ip_of(host: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address:
    ip = ipaddress.ip_address(host.partition("%")[0])  # each host names its own interfaces
    return getattr(ip, "ipv4_mapped", None) or ip
