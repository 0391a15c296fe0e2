"""Tests when the client repeats a connect that gets no answer.

A client that was given only one address repeats the TCP connect, because the address may be a load
balancer. A *dial* is the opening of a connection to one address. If a dial times out after a later
attempt to reach a server has relied on it, the client dials once more.
"""

import errno
import math
import socket
from contextlib import suppress

import pytest
import trio

from coord.client import Away, ClientConfig, Tls, connect
from coord.client._connection.dials import DIAL_SECONDS, Dials
from coord.client._connection.near_servers import servers_for
from coord.client._connection.server_choice import ServerList, Unreachable, open_any

SILENT = (math.inf, None)
QUICK = (0.001, None)
REFUSING = (0.001, errno.ECONNREFUSED)
NAMES = {
    "service": ["192.0.2.1"],
    "dual": ["192.0.2.1", "2001:db8::1"],
    "headless": ["192.0.2.1", "192.0.2.2"],
}


class Socket(trio.socket.SocketType):
    """A fake socket whose connect has the `Balancer`'s next scripted outcome.

    It receives nothing.
    """

    type = socket.SOCK_STREAM

    def __init__(self, balancer):
        self._balancer = balancer
        self.has_sent = False

    async def connect(self, _address):
        await trio.lowlevel.checkpoint_if_cancelled()
        seconds, error = self._balancer.answer_for(self)
        # As with a real socket, an answer that has arrived wins against a cancellation.
        with trio.CancelScope(shield=self._balancer.answers_together):
            await trio.sleep(seconds)
        if error:
            raise OSError(error, "failed")

    async def send(self, data):
        self.has_sent = True
        return len(data)

    async def recv(self, _size):
        await trio.sleep_forever()

    def close(self):
        self._balancer.open = [each for each in self._balancer.open if each is not self]

    def setsockopt(self, *_option):
        pass

    def getsockopt(self, *_option):
        raise OSError

    did_shutdown_SHUT_WR = False  # noqa: N815  (Trio's name)


class Balancer(trio.abc.SocketFactory, trio.abc.HostnameResolver):
    """A fake network and resolver that gives each TCP connect the next outcome in `answers`.

    The last outcome applies to all further connects.
    """

    def __init__(self):
        self.answers = [SILENT]
        """For each connect: how many seconds it takes, and its errno, or None for success."""
        self.answers_together = False
        self.dialed = []
        self.open = []
        self.open_max = 0

    def socket(self, *_kind):
        return Socket(self)

    async def getaddrinfo(self, host, port, *_hints):
        return [(0, socket.SOCK_STREAM, 0, "", (ip, port)) for ip in NAMES[host.decode()]]

    async def getnameinfo(self, *_given):
        raise NotImplementedError

    def answer_for(self, sock):
        self.dialed.append(sock)
        self.open.append(sock)
        self.open_max = max(self.open_max, len(self.open))
        return self.answers[min(len(self.dialed), len(self.answers)) - 1]


@pytest.fixture
async def balancer(autojump_clock):
    made = Balancer()
    trio.socket.set_custom_socket_factory(made)
    trio.socket.set_custom_hostname_resolver(made)
    return made


@pytest.fixture(params=[True, False], ids=["near", "at random"])
def servers_at(request):
    def make(hosts, open_stream=open_any, **options):
        return servers_for(ClientConfig(hosts, prefer_near=request.param, **options), open_stream)

    return make


async def seconds_to_reach(servers):
    began = trio.current_time()
    with trio.fail_after(3):
        await servers.reach()
    return pytest.approx(trio.current_time() - began, abs=0.01)


@pytest.mark.parametrize("hosts", ["192.0.2.1", "service", "service,service:2181", "dual"])
async def test_a_client_gets_past_silent_servers_behind_its_only_address(
    balancer, servers_at, hosts
):
    balancer.answers = [*[SILENT] * 5, QUICK]
    with trio.fail_after(1.3):
        stream = await servers_at(hosts).reach()
    assert balancer.open == [stream.socket]


async def test_the_only_srv_record_may_name_a_balancer(balancer, servers_at, monkeypatch, nursery):
    async def ask(_records):
        return {("service", 2181): 0}

    monkeypatch.setattr("coord.client._connection.srv_records.SrvRecords._ask", ask)
    monkeypatch.setattr("coord.client._connection.srv_records._last", {})
    balancer.answers = [SILENT, QUICK]
    servers = servers_at("_zk._tcp.example.com")
    await servers.look_up(nursery)
    assert await seconds_to_reach(servers) == 0.25


async def test_members_that_a_client_cannot_reach_do_not_end_the_repeats(balancer, servers_at):
    balancer.answers = [*[SILENT] * 5, QUICK]
    servers = servers_at("service")
    servers.follow([("192.0.2.7", 2181)])
    with trio.fail_after(1.3):
        await servers.reach()
    assert servers.reached == ("service", 2181)


async def test_the_way_back_from_a_move_and_to_a_read_only_server_is_repeated(balancer, servers_at):
    balancer.answers = [QUICK, SILENT, QUICK, SILENT, QUICK]
    servers = servers_at("service")
    await servers.reach()
    with trio.fail_after(0.51):
        await servers.open_at(servers.current)
        await servers.open_stream("service", 2181)
    assert len(balancer.open) == 3


async def test_a_dial_is_bounded_to_eight_connects_and_four_sockets(balancer, servers_at):
    servers = servers_at("service")
    with trio.move_on_after(60):
        await servers.reach()
    assert (len(balancer.dialed), balancer.open_max, balancer.open) == (8, 4, [])
    assert servers.why == "service:2181: no answer yet"


async def test_the_clients_of_a_process_share_64_repeats_at_a_time(balancer, servers_at):
    with trio.move_on_after(1.5):
        async with trio.open_nursery() as nursery:
            for _ in range(100):
                nursery.start_soon(servers_at("service").reach)
    assert (balancer.open_max, balancer.open) == (100 + 64, [])
    balancer.dialed.clear()
    balancer.answers = [SILENT, QUICK]
    assert await seconds_to_reach(servers_at("service")) == 0.25, "cancelled repeats make room"


@pytest.mark.parametrize(("seconds", "connects"), [(0.001, 1), (0.3, 2)])
async def test_a_refusal_ends_the_dial_at_once(balancer, servers_at, seconds, connects):
    balancer.answers = [(seconds, errno.ECONNREFUSED)]
    with pytest.raises(Unreachable, match=r"^service:2181: Connection refused$"):
        await servers_at("service").reach()
    assert (trio.current_time(), len(balancer.dialed), balancer.open) == (seconds, connects, [])


@pytest.mark.parametrize("repeats", [(1.1, None), REFUSING, (0, errno.EMFILE)])
async def test_repeats_never_delay_or_end_a_slow_first_connect(balancer, servers_at, repeats):
    balancer.answers = [(1.1, None), repeats]
    assert await seconds_to_reach(servers_at("service")) == 1.1
    assert (len(balancer.dialed), balancer.open) == (5, balancer.dialed[:1])


async def test_of_connects_that_succeed_together_only_one_begins_tls(balancer, servers_at):
    balancer.answers, balancer.answers_together = [(0.75, None), (0.5, None), (0.25, None)], True
    async with trio.open_nursery() as nursery:
        nursery.start_soon(servers_at("service", tls=Tls()).reach)
        await trio.sleep(2.5)  # the server never answers TLS, which is no reason to repeat
        (winner,) = balancer.open
        assert [each for each in balancer.dialed if each.has_sent] == [winner]
        assert len(balancer.dialed) in (3, 4)
        nursery.cancel_scope.cancel()


async def test_a_cancelled_dial_closes_connects_that_succeed_meanwhile(balancer, servers_at):
    balancer.answers, balancer.answers_together = [(0.9, None)], True
    with trio.move_on_after(0.6):
        await servers_at("service").reach()
    assert (len(balancer.dialed), balancer.open) == (3, [])


async def test_a_busy_process_does_not_repeat_a_connect_that_was_answered(
    balancer, servers_at, autojump_clock
):
    async def make_each_turn_long():
        while True:
            autojump_clock.jump(0.3)
            await trio.lowlevel.checkpoint()

    balancer.answers = [QUICK]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(make_each_turn_long)
        await servers_at("service").open_stream("service", 2181)
        nursery.cancel_scope.cancel()
    assert len(balancer.dialed) == 1


@pytest.mark.parametrize("hosts", ["192.0.2.1,192.0.2.2", "headless"])
async def test_a_client_with_several_addresses_repeats_no_connect(balancer, servers_at, hosts):
    servers = servers_at(hosts)
    with trio.move_on_after(1):  # with `prefer_near`, the first search also measures distances
        await servers.reach()
    balancer.dialed.clear()
    with trio.move_on_after(3):
        await servers.reach()
    assert len(balancer.dialed) == 2


async def test_a_custom_open_stream_is_not_repeated_because_it_may_do_more_than_tcp(
    balancer, servers_at
):
    with trio.move_on_after(3):
        await servers_at("192.0.2.1", trio.open_tcp_stream).reach()
    assert len(balancer.dialed) == 1


# A dial may outlast its attempt.

THREE = "192.0.2.1,192.0.2.2,192.0.2.3"


async def attempt(servers, dials, seconds):
    with trio.move_on_after(seconds), suppress(Unreachable):
        await servers.reach(dials)


@pytest.fixture
def server():
    return ServerList((("192.0.2.1", 2181),), trio.open_tcp_stream)


@pytest.mark.parametrize("attempts", [1, 2])
async def test_a_dial_that_times_out_is_repeated_once_if_a_later_attempt_relies_on_it(
    balancer, server, nursery, attempts
):
    dials = Dials(nursery)
    for _ in range(attempts):
        await attempt(server, dials, 1.5)
    await trio.sleep_until(DIAL_SECONDS + 0.01)
    assert len(balancer.dialed) == attempts
    await trio.sleep(60)
    assert (len(balancer.dialed), balancer.open) == (attempts, [])


async def test_a_redial_prolongs_no_attempt_but_has_its_time_limit(balancer, server, nursery):
    balancer.answers = [SILENT, (4, None)]
    dials = Dials(nursery)
    await attempt(server, dials, 1)
    await attempt(server, dials, 5)
    assert trio.current_time() == DIAL_SECONDS
    await server.reach(dials)
    assert trio.current_time() == DIAL_SECONDS + 4


@pytest.mark.parametrize("answer", [SILENT, (1.2, None), (1.2, errno.ECONNREFUSED)])
async def test_a_cancelled_or_answered_dial_is_not_repeated(balancer, server, nursery, answer):
    balancer.answers = [answer]
    dials = Dials(nursery)
    for _ in range(2):
        await attempt(server, dials, 0.5)
    if answer is SILENT:
        dials.cancel()
    await trio.sleep(60)
    assert (len(balancer.dialed), balancer.open) == (1, [])


@pytest.mark.parametrize(
    ("hosts", "timeout", "read_only", "sockets"),
    [(THREE, 10, False, 3), ("192.0.2.1", 3, True, 4 + 4)],
)
async def test_dials_do_not_pile_up_in_an_outage_of_an_hour(
    balancer, hosts, timeout, read_only, sockets
):
    options = {"session_timeout": timeout, "read_only": read_only, "prefer_near": False}
    with pytest.raises(Away):
        async with connect(hosts, connect_timeout=3600, **options):
            pass
    assert balancer.open_max <= sockets
    assert len(balancer.dialed) <= 3600 / DIAL_SECONDS * sockets
    assert balancer.open == []
