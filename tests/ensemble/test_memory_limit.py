"""A replica lives within the manual's 2 GiB, which the system enforces, whatever one client does.

Each load would take more than that, were nothing refused.
"""

import contextlib
import resource
import shutil
import struct

import pytest

from tests.ensemble import frames
from tests.ensemble.probe import ClosedError, Probe
from tests.ensemble.servers import CoordEnsemble

LIMIT_BYTES = 2 << 30
MEGABYTE = 1_000_000
CROWD = 2400

pytestmark = pytest.mark.skipif(not shutil.which("prlimit"), reason="prlimit is not installed")


def request(code: int, body: bytes) -> bytes:
    return struct.pack(">iii", 8 + len(body), 1, code) + body


def watch_long_paths(connect):
    for connection in range(40):
        probe = connect()
        with contextlib.suppress(ClosedError, ConnectionError):
            for number in range(60):
                probe.add_watch(f"/{connection}-{number}-{'x' * MEGABYTE}", 0)


def leave_replies_unread(connect):
    connect().set("/", bytes(MEGABYTE))
    for probe in [connect() for _ in range(CROWD)]:
        with contextlib.suppress(ConnectionError):
            probe.socket.sendall(3 * request(frames.GET_DATA, frames.text("/") + b"\0"))


def leave_requests_unfinished(connect):
    body = frames.text("/") + frames.buffer(bytes(MEGABYTE)) + frames.int32(-1)
    all_but_a_byte = memoryview(request(frames.SET_DATA, body))[:-1]
    left = {connect(): all_but_a_byte for _ in range(CROWD)}
    for _ in range(3):
        for probe, rest in left.items():
            probe.socket.setblocking(False)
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
def test_the_replica_lives_and_a_modest_client_keeps_its_watch(tmp_path, load):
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
        assert modest.wait_event().path == "/awaited"
        assert "MemoryError" not in ensemble.processes[1].output
