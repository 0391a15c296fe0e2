"""Incoming TLS handshakes: their order, their share of the loop's time, and how many may run."""

import socket
import struct
from contextlib import ExitStack, asynccontextmanager, suppress

import pytest
import trio

from coord.base.host import tcp
from coord.server.config.credentials import contexts
from coord.server.driver.net.buffers import receive, send_buffer_of
from coord.server.driver.net.handshakes import (
    EVICT_EVERY_S,
    EVICTED,
    LEFT,
    LONG_WAIT_S,
    OVERLOADED,
    STALLED_S,
    TOO_MANY,
    TURN_S_MAX,
    TURN_S_MIN,
    Handshakes,
    TlsPort,
)
from coord.server.driver.net.poller import Poller
from coord.server.driver.net.tls import HANDSHAKE_S, timeout_text
from coord.server.driver.net.tls_socket import TlsSocket
from tests.support.certificates import Authority
from tests.support.descriptors import readable

pytestmark = pytest.mark.usefixtures("autojump_clock")

COST_S = 1.01 * TURN_S_MIN
"""The simulated cost of starting a handshake. The smallest time budget allows exactly one."""


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("good"))


@pytest.fixture(scope="module")
def good(authority):
    return contexts(authority.files("replica"))


class Port:
    """A fake TLS port that runs the real `Handshakes`, and records whom it admits and refuses.

    Each client's name serves as its address.
    """

    def __init__(self, good, nursery, sockets, callers_max=100, in_progress_max=100):
        self.good = good
        self.sockets = sockets
        self.now = 0.0
        self.begun = 0
        self.admitted = []
        self.refused = {}
        self.error = None
        self.poller = Poller()
        port = TlsPort(self.begin, self.admit, self.refuse, callers_max)
        self.handshakes = Handshakes(self.poller, nursery, port, lambda: self.now, in_progress_max)

    def begin(self):
        self.begun += 1
        self.now += COST_S
        return self.good.peer_listener

    def admit(self, _tls, name):
        if self.error:
            raise self.error
        self.admitted.append(name.removesuffix(":0"))

    def refuse(self, name, reason):
        self.refused[name.removesuffix(":0")] = reason

    def connect(self, name, pair=None):
        theirs, ours = pair or socket.socketpair()
        for end in (theirs, ours):
            self.sockets.enter_context(end).setblocking(False)
        self.handshakes.accept(ours, name if ":" in name else f"{name}:0")
        return theirs

    def call(self, name, context=None, pair=None):
        """Connect, and send the ClientHello."""
        caller = TlsSocket(self.connect(name, pair), context or self.good.peer_dialer, "127.0.0.1")
        caller.shake_hands()
        return caller

    def round(self):
        self.poller.serve(self.poller.wait(0))

    def settle(self):
        while self.poller.wait(0):
            self.round()

    def finish(self, caller):
        self.settle()
        assert caller.shake_hands()
        self.settle()


@asynccontextmanager
async def opened(good, **limits):
    with ExitStack() as sockets:
        async with trio.open_nursery() as nursery:
            port = Port(good, nursery, sockets, **limits)
            sockets.callback(port.poller.close)
            sockets.callback(port.poller.close_sockets, kept=())
            yield port
            nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("other_work_s", "budget_s"), [(0, TURN_S_MIN), (0.03, 0.03), (5, TURN_S_MAX)]
)
async def test_queued_handshakes_get_as_much_time_per_round_as_other_work_within_bounds(
    good, other_work_s, budget_s
):
    async with opened(good) as port:
        for number in range(40):
            port.call(f"host{number}")
        port.round()
        for _ in range(3):
            port.now += other_work_s
            before = port.now
            port.round()
            assert budget_s <= port.now - before < budget_s + COST_S


async def test_a_handshake_in_progress_has_priority_over_new_connections(good):
    async with opened(good) as port:
        first = port.call("first")
        port.settle()
        for number in range(10):
            port.call(f"host{number}")
        port.round()
        assert first.shake_hands()
        port.round()
        port.round()
        assert port.admitted == ["first"]


@pytest.mark.parametrize(("waited_s", "served"), [(0, 0), (2 * LONG_WAIT_S, 2)])
async def test_the_handshake_queue_switches_from_fifo_to_lifo_after_a_long_wait(
    good, waited_s, served
):
    async with opened(good) as port:
        callers = [port.call(f"host{number}") for number in range(3)]
        port.round()
        await trio.sleep(waited_s)
        port.round()
        assert [each for each in callers if each.shake_hands()] == [callers[served]]


@pytest.mark.parametrize(("waited_s", "reason"), [(0, LEFT), (2 * LONG_WAIT_S, OVERLOADED)])
async def test_no_handshake_starts_for_a_client_that_has_already_disconnected(
    good, waited_s, reason
):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        theirs = socket.create_connection(listener.getsockname())
        ours = listener.accept()[0]
    async with opened(good) as port:
        port.call("gone", pair=(theirs, ours))
        await trio.sleep(waited_s)
        theirs.close()
        while tcp.state_of(ours) == tcp.ESTABLISHED:
            readable([ours])
        if tcp.state_of(ours):  # only Linux reports the TCP state
            port.settle()
            assert (port.begun, port.refused) == (0, {"gone": reason})


async def test_a_connection_that_sends_nothing_uses_no_handshake_slot_and_times_out(good):
    async with opened(good, in_progress_max=1) as port:
        silent = port.connect("silent")
        port.finish(port.call("next"))
        await trio.lowlevel.wait_readable(silent)
        assert trio.current_time() == pytest.approx(HANDSHAKE_S)
        assert (port.admitted, port.refused) == (["next"], {})


async def test_a_stalled_handshake_is_reported_as_a_timeout(good):
    async with opened(good) as port:
        port.call("stuck")
        port.settle()
        await trio.sleep(HANDSHAKE_S + 1)
        assert port.refused == {"stuck": timeout_text(HANDSHAKE_S)}


@pytest.mark.parametrize("resets", [False, True])
async def test_a_connection_closed_without_sending_a_byte_is_not_reported_as_a_failure(
    good, resets
):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        theirs = socket.create_connection(listener.getsockname())
        ours = listener.accept()[0]
    async with opened(good) as port:
        port.connect("measuring", pair=(theirs, ours))
        theirs.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", resets, 0))
        theirs.close()
        readable([ours])
        port.settle()
        assert (port.begun, port.refused, ours.fileno()) == (0, {}, -1)


@pytest.mark.parametrize("end", ["success", "failure", "timeout"])
async def test_a_handshake_frees_its_slot_on_success_failure_or_timeout(good, end):
    async with opened(good, in_progress_max=1) as port:
        first = port.call("first")
        await trio.sleep(LONG_WAIT_S / 2)
        second = port.call("second")
        port.settle()
        assert port.begun == 1
        if end == "success":
            first.shake_hands()
        elif end == "failure":
            first.socket.close()
        else:
            await trio.sleep_until(HANDSHAKE_S + 0.1)
        port.finish(second)
        assert "second" in port.admitted


async def test_connections_are_rejected_only_while_pending_handshakes_are_at_the_limit(good):
    async with opened(good, callers_max=1) as port:
        first = port.call("first")
        assert port.connect("second").recv(1) == b""
        port.finish(first)
        port.finish(port.call("third"))
        assert (port.admitted, port.refused) == (["first", "third"], {"second": TOO_MANY})


async def test_a_rejected_client_receives_the_tls_alert_even_if_the_server_has_unread_input(
    good, authority, tmp_path
):
    async with opened(good) as port:
        stranger = port.call("stranger", authority.context(*Authority(tmp_path).sign("stranger")))
        port.finish(stranger)
        send_buffer_of(stranger).send_all([b"hello"], 5)
        assert receive(stranger) == b""
        assert "unknown ca" in stranger.fault
        assert "unable to get local issuer" in port.refused["stranger"]
        assert port.admitted == []


@pytest.mark.parametrize(
    ("error", "told"), [(OSError("gone"), "gone"), (KeyError("a bug"), "an internal error")]
)
async def test_an_error_in_a_handshake_closes_only_its_connection(good, error, told):
    async with opened(good) as port:
        port.error = error
        unlucky = port.call("unlucky")
        port.finish(unlucky)
        assert receive(unlucky) == b""
        assert port.refused["unlucky"].startswith(told)
        port.error = None
        port.finish(port.call("next"))
        assert port.admitted == ["next"]


@pytest.mark.parametrize("limit", ["callers_max", "in_progress_max"])
async def test_stalled_handshakes_from_one_host_do_not_block_other_hosts(good, limit):
    async with opened(good, **{limit: 4}) as port:
        for number in range(1, 9):
            with suppress(ConnectionError):
                port.call(f"stuck:{number}")
        port.settle()
        port.finish(port.call("other"))
        assert port.admitted == ["other"]
        await trio.sleep(HANDSHAKE_S + 1)
        assert len(port.refused) == 8
        port.finish(port.call("stuck:9"))
        assert port.admitted == ["other", "stuck:9"]


@pytest.mark.parametrize(
    ("stalled", "healthy"),
    [(["a:1", "b:1", "c:1", "d:1"], "e:1"), (["nat:1", "nat:2"], "nat:3")],
    ids=["all slots", "the slots of one host"],
)
async def test_a_new_client_takes_the_slot_of_the_one_that_has_stalled_longest(
    good, stalled, healthy
):
    async with opened(good, in_progress_max=4) as port:
        for name in stalled:
            port.call(name)
            port.settle()
            await trio.sleep(0.001)
        caller = port.call(healthy)
        port.settle()
        await trio.sleep_until(STALLED_S - 0.01)
        assert not port.refused
        await trio.sleep(2 * EVICT_EVERY_S)
        port.finish(caller)
        await trio.sleep(STALLED_S)  # no other client needs a slot, so the other stalled ones stay
        assert (port.admitted, port.refused) == ([healthy], {stalled[0]: EVICTED})


async def test_a_trickle_of_bytes_does_not_keep_a_slot(good):
    async with opened(good, in_progress_max=1) as port:
        trickling = port.connect("trickling")
        for byte in b"\x16\x03\x01":
            trickling.send(bytes([byte]))
            port.settle()
            await trio.sleep(STALLED_S / 2)
        caller = port.call("healthy")
        port.settle()
        await trio.sleep(2 * EVICT_EVERY_S)
        port.finish(caller)
        assert port.refused == {"trickling": EVICTED}


@pytest.mark.parametrize("is_queued", [False, True])
async def test_a_handshake_that_waits_for_the_replica_is_never_evicted(good, is_queued):
    async with opened(good, in_progress_max=1) as port:
        first = port.call("first")
        port.settle()
        second = port.call("second")
        port.settle()
        assert first.shake_hands()
        if is_queued:
            port.round()
        await trio.sleep(2 * STALLED_S)
        port.settle()
        third = port.call("third")
        port.settle()
        # The second client has waited long, but mostly for its slot.
        await trio.sleep(STALLED_S / 2)
        port.finish(second)
        port.finish(third)
        assert (port.admitted, port.refused) == (["first", "second", "third"], {})


@pytest.mark.parametrize("is_silent", [False, True])
async def test_a_new_connection_replaces_a_stalled_one_at_the_limit_of_connections(good, is_silent):
    async with opened(good, callers_max=1) as port:
        (port.connect if is_silent else port.call)("stalled")
        port.settle()
        await trio.sleep(STALLED_S + 0.01)
        port.finish(port.call("healthy"))
        assert port.refused == ({} if is_silent else {"stalled": EVICTED})


async def test_handshakes_over_the_per_host_limit_are_queued_and_complete_in_order(good):
    async with opened(good, in_progress_max=2) as port:
        names = [f"proxy:{number}" for number in range(1, 6)]
        callers = [port.call(name) for name in names]
        port.settle()
        assert port.begun == 1
        for caller in callers:
            port.finish(caller)
        assert port.admitted == names


async def test_closing_ends_connections_at_every_stage_of_the_handshake(good):
    async with opened(good, in_progress_max=2) as port:
        silent = port.connect("silent")
        callers = [port.call(name) for name in ("a:1", "a:2", "a:3", "b:1", "c:1")]
        port.settle()
        port.handshakes.close()
        for sock in (silent, *(caller.socket for caller in callers)):
            with pytest.raises(ConnectionError):
                sock.send(b"more")
        assert (port.begun, port.refused) == (2, {})


@pytest.mark.parametrize("alerts", [(90, 0), (0,)], ids=["user_canceled", "close_notify"])
async def test_a_client_that_cancels_with_a_tls_alert_is_not_logged_as_a_certificate_error(
    good, alerts
):
    async with opened(good) as port:
        caller = port.call("impatient")
        for alert in alerts:
            caller.socket.send(bytes([21, 3, 3, 0, 2, 1, alert]))
        port.settle()
        assert "it may have timed out" in port.refused["impatient"]
