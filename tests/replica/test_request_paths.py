"""A setData or getData passes forward through the server's modules, and re-enters none.

The modules of `coord.core.virtual`, which stand in for the driver here, are exempt.
"""

import gc
import socket
import sys
from contextlib import closing
from pathlib import Path

import pytest

from coord.base import jute
from coord.base.wire.frames import encode_frame
from coord.base.wire.opcodes import OpCode
from coord.base.wire.records import ConnectRequest
from coord.server.driver.net.client_connections import ClientSocket
from coord.server.driver.net.poller import Poller
from tests.support.frames import buffer, int32
from tests.support.pages import ROOT
from tests.support.timed_ensemble import PATH, Conditions, VirtualEnsemble, overwrite

EACH_ROUND = {"Clients.have_work", "Clients.are_waiting"}
"""Two methods that a replica calls in its rounds, with or without a request."""


class TracedCalls:
    """A profiler hook that records the calls into coord's source files.

    `callbacks` collects the calls that re-enter a file which is still on the stack. It leaves out
    calls within one file, and calls into `coord.core.virtual`.
    """

    def __init__(self) -> None:
        self.calls: list[tuple[str, str]] = []
        self.callbacks: set[str] = set()

    def note(self, frame, event, _argument) -> None:
        if event != "call" or not (file := file_of(frame)):
            return
        self.calls.append((file, frame.f_code.co_qualname))
        callers = []
        caller = frame.f_back
        while caller is not None:
            callers += filter(None, [file_of(caller)])
            caller = caller.f_back
        if file in callers[1:] and file != callers[0] and not file.startswith("core/virtual/"):
            self.callbacks.add(f"{callers[0]} -> {file}: {frame.f_code.co_qualname}")


def file_of(frame) -> str:
    path = Path(frame.f_code.co_filename)
    is_ours = path.is_relative_to(ROOT / "coord")
    return path.relative_to(ROOT / "coord").as_posix() if is_ours else ""


def way_of(request: bytes) -> TracedCalls:
    """Trace a request from a real socket through a follower of three replicas, and back."""
    ensemble = VirtualEnsemble(3, "majority", Conditions(travel_ms=lambda _from, _to: 1.0))
    follower = ensemble.running[ensemble.followers[0]]
    ours, theirs = socket.socketpair()

    def is_answered() -> bool:
        poller.flush_all()
        try:
            return bool(theirs.recv(1000))
        except BlockingIOError:
            return False

    def ask(data: bytes) -> None:
        theirs.send(data)
        follower.input(poller.serve, poller.wait(10))
        assert ensemble.run_until(is_answered)

    way = TracedCalls()
    tracer = sys.getprofile()
    with closing(Poller()) as poller, ours, theirs:
        ours.settimeout(0)
        theirs.settimeout(0)
        ClientSocket(poller, follower.clients, ours, "127.0.0.1:1")
        ask(encode_frame(jute.encode(ConnectRequest(0, 0, 40_000, 0, bytes(16)))))
        ask(request)  # the first request also sets up classes and caches
        ensemble.run_until(lambda: False, 10)
        gc.collect()  # otherwise a generator of an earlier test might be finalised during the trace
        sys.setprofile(way.note)
        try:
            ask(request)
        finally:
            sys.setprofile(tracer)
    return way


@pytest.mark.parametrize(
    "sent",
    [overwrite(1), buffer(int32(1) + int32(OpCode.GET_DATA) + PATH + b"\0")],
    ids=["setData", "getData"],
)
def test_a_request_never_reenters_a_module_that_is_still_on_the_stack(sent):
    assert way_of(sent).callbacks == set()


def test_neither_a_write_nor_its_reply_comes_back_to_the_files_that_took_the_request():
    calls = way_of(overwrite(1)).calls
    later = calls[calls.index(("core/replica/clients/origin.py", "Origin.add")) :]
    entered = {name for file, name in later if file.endswith(("/clients.py", "_connections.py"))}
    assert entered <= EACH_ROUND
