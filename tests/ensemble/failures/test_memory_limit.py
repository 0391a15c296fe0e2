"""A replica stays within the manual's 2 GiB, enforced by prlimit, under three greedy loads.

Each load would need more than that if the replica refused nothing. The two loads with thousands of
connections use small socket buffers, because the kernel has one memory budget for all TCP
connections. Beyond it, the kernel would drop the packets of other tests.
"""

import contextlib
import resource
import shutil
import socket
import struct

import pytest

from tests.support import frames
from tests.support.probe import ClosedError, Probe
from tests.support.servers import CoordEnsemble

LIMIT_BYTES = 2 << 30
MEGABYTE = 1_000_000
CROWD = 2400
BUFFER_BYTES = 16 << 10

pytestmark = pytest.mark.skipif(not shutil.which("prlimit"), reason="prlimit is not installed")


def request(code: int, body: bytes) -> bytes:
    return struct.pack(">iii", 8 + len(body), 1, code) + body


def watch_long_paths(connect):
    watch = bytearray(request(frames.ADD_WATCH, frames.text("/" + "x" * MEGABYTE) + bytes(4)))
    for connection in range(40):
        probe = connect()
        with contextlib.suppress(ClosedError, ConnectionError):
            for number in range(60):
                watch[100:104] = b"%02d%02d" % (connection, number)  # makes each path unique
                probe.socket.sendall(watch)
            for _ in range(60):
                probe.reply_to(1).reader()


def leave_replies_unread(connect):
    connect().set("/", bytes(MEGABYTE))
    for probe in [connect() for _ in range(CROWD)]:
        probe.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, BUFFER_BYTES)
        with contextlib.suppress(ConnectionError):
            probe.socket.sendall(3 * request(frames.GET_DATA, frames.text("/") + b"\0"))


def leave_requests_unfinished(connect):
    body = frames.text("/") + frames.buffer(bytes(MEGABYTE)) + frames.int32(-1)
    all_but_a_byte = memoryview(request(frames.SET_DATA, body))[:-1]
    left = {connect(): all_but_a_byte for _ in range(CROWD)}
    for probe in left:
        probe.socket.setblocking(False)
        probe.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, BUFFER_BYTES)
    pacer = connect()
    for _ in range(MEGABYTE // BUFFER_BYTES):
        pacer.ping()  # lets the replica read from its sockets
        for probe, rest in left.items():
            with contextlib.suppress(OSError):
                left[probe] = rest[probe.socket.send(rest) :]


@pytest.fixture
def descriptors():
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard < 2 * CROWD:
        pytest.skip(f"a process may open only {hard} descriptors here")
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


@pytest.mark.usefixtures("descriptors")
@pytest.mark.parametrize(
    "load", [watch_long_paths, leave_replies_unread, leave_requests_unfinished]
)
def test_a_replica_survives_a_greedy_client_and_a_modest_one_keeps_its_watch(tmp_path, load):
    limited = ("prlimit", f"--data={LIMIT_BYTES}")
    ensemble = CoordEnsemble(
        tmp_path, 1, wrapper=lambda _replica: limited, local_sessions="upgrade"
    )
    with ensemble, contextlib.ExitStack() as stack:

        def connect():
            probe = Probe(ensemble.address(1), timeout_ms=120_000)
            stack.callback(probe.drop)
            return probe

        modest = connect()
        modest.try_exists("/awaited", watch=True)
        load(connect)
        connect().create("/awaited", bytes(MEGABYTE // 2))
        assert int(ensemble.metrics(1)["zk_coord_refusals_total"]), "the load has met no limit"
        assert modest.wait_event().path == "/awaited"
        assert "MemoryError" not in ensemble.processes[1].output
