"""Tests of the tools with which the benchmarks slow down flushes, messages and clocks."""

import contextlib
import socket
import threading
import time

from tests.ensemble.support.c_compiler import needs_compiler
from tests.support.commands import run_python
from tests.support.machine import slow_clock, slow_disk, slow_links
from tests.support.processes import reserve_ports, wait_for

DELAY_MS = 50.0
HOUR_MS = 3_600_000.0
OPEN = """
import os, sys, time
plain = os.open(sys.argv[1], os.O_RDWR | os.O_CREAT)
durable = os.open(sys.argv[1], os.O_RDWR | os.O_DSYNC)
"""
FLUSHES = """
has_flags = hasattr(os, "RWF_DSYNC")
for flush in (
    lambda: os.fsync(plain),
    lambda: os.fdatasync(plain),
    lambda: os.write(durable, b"x"),
    lambda: os.writev(durable, [b"x"]),
    lambda: os.pwrite(durable, b"x", 0),
    lambda: os.pwritev(plain, [b"x"], 0, os.RWF_DSYNC) if has_flags else os.fsync(plain),
):
    began = time.monotonic()
    flush()
    print(time.monotonic() - began)
"""


@needs_compiler
def test_a_flush_takes_at_least_so_long_and_another_write_does_not_wait(tmp_path):
    """Plain writes are tried with a flush delay of one hour, so a delayed one would hang."""

    def run(script, delay_ms):
        program = ("-I", "-S", "-c", OPEN + script, str(tmp_path / "file"))
        return run_python(*program, **slow_disk(tmp_path, delay_ms))

    times = run(FLUSHES, DELAY_MS).split()
    assert len(times) == 6
    assert min(map(float, times)) >= DELAY_MS / 1000
    plain = "os.write(plain, b'x'); os.pwrite(plain, b'y', 1); print(os.pread(plain, 2, 0))"
    assert run(plain, HOUR_MS) == "b'xy'\n"


@needs_compiler
def test_clocks_may_go_slower_and_processor_time_does_not(tmp_path):
    busy = "import time; began = time.monotonic()\nwhile time.process_time() < 0.2: pass\n"
    shown = "print(time.monotonic() - began)"
    assert float(run_python("-I", "-S", "-c", busy + shown, **slow_clock(tmp_path, 1000))) < 0.1


@needs_compiler
def test_messages_take_at_least_so_long_and_arrive_whole_and_in_order(tmp_path):
    port, target = reserve_ports(2)
    sent = b"".join(number.to_bytes(4, "big") for number in range(1 << 20))

    def connect():
        with contextlib.suppress(ConnectionRefusedError):
            return socket.create_connection(("127.0.0.1", port))
        return None

    with (
        socket.create_server(("127.0.0.1", target)) as server,
        slow_links(tmp_path, DELAY_MS, {port: target}, jitter_ms=1.0),
        wait_for(connect, "the relay listens") as near,
        server.accept()[0] as far,
    ):
        for sender, receiver in ((near, far), (far, near)):
            began = time.monotonic()
            sender.sendall(b"there")
            assert receiver.recv(100) == b"there"
            assert 1000 * (time.monotonic() - began) >= DELAY_MS

        def send():
            near.sendall(sent)
            near.shutdown(socket.SHUT_WR)

        sending = threading.Thread(target=send)
        sending.start()
        with far.makefile("rb") as arriving:
            assert arriving.read() == sent
        sending.join()
        far.sendall(b"an answer still comes")
        assert near.recv(100) == b"an answer still comes"
        far.close()
        assert near.recv(1) == b""
