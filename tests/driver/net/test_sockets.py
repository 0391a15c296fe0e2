"""Listening and connecting: IPv4 and IPv6, host names that move, and the error messages."""

import errno
import gc
import os
import resource
import socket
from contextlib import ExitStack, closing
from types import SimpleNamespace

import pytest
import trio

from coord.base.host import dns
from coord.base.wire.address import Address
from coord.server.driver.net import sockets
from coord.server.driver.net.client_connections import ClientSocket
from coord.server.driver.net.listeners import Listener
from coord.server.driver.net.poller import Poller
from coord.server.driver.net.sockets import connect
from coord.server.driver.resources import MEMORY_EVERY_S, MemoryTrimmer, client_descriptors
from tests.support.processes import has_ipv6, reserve_ports

NOBODYS = "192.0.2.1"
"""An IP address that is reserved for documentation, so no host has it."""

needs_ipv6 = pytest.mark.skipif(not has_ipv6(), reason="there is no IPv6 here")


class Resolver:
    """A fake DNS resolver: it resolves IP addresses, and the names that a test puts in `known`."""

    def __init__(self, look_up):
        self._look_up = look_up
        self.known: dict[str, list[str]] = {}
        self.coming: list[dict[str, list[str]]] = []
        """The future values of `known`. Each look-up first takes the next one."""

    def look_up(self, host, port, *rest, **more):
        if self.coming:
            self.known = self.coming.pop(0)
        name = host.decode() if isinstance(host, bytes) else host
        if name.strip("0123456789.") and ":" not in name and name not in self.known:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        found = self.known.get(name, [name])
        return [place for each in found for place in self._look_up(each, port, *rest, **more)]


@pytest.fixture
def names(monkeypatch):
    made = Resolver(socket.getaddrinfo)
    monkeypatch.setattr("coord.base.host.dns.FRESH_S", 30)
    monkeypatch.setattr(socket, "getaddrinfo", made.look_up)
    yield made
    forget()


@pytest.fixture
def port():
    return reserve_ports(1)[0]


@pytest.fixture
def stack():
    with ExitStack() as made:
        yield made


def listening(stack, address):
    return [stack.enter_context(sock) for sock in sockets.listen("client", address)]


@needs_ipv6
@pytest.mark.parametrize("caller", ["127.0.0.1", "::1"])
def test_a_wildcard_listener_reports_each_callers_own_address(stack, port, caller):
    """An IPv4 client of an IPv6 listener gets its plain IPv4 address, which is what ACLs name."""
    poller, seen = Poller(), []

    def admit(sock, address):
        stack.enter_context(sock)
        seen.append(address)

    (sock,) = listening(stack, Address("::", port))
    listener = Listener(poller, sock, admit, pytest.fail)
    own = stack.enter_context(socket.create_connection((caller, port))).getsockname()
    poller.serve(poller.wait(60.0))
    assert seen == [str(Address(caller, own[1]))]
    listener.close()
    poller.close()


@pytest.mark.parametrize(
    ("why", "descriptors_max", "lines"),
    [(errno.ENOSPC, 1 << 30, 1), (errno.ENOTCONN, 1 << 30, 0), (errno.ENOTCONN, 3, 1)],
)
def test_a_caller_refused_for_a_limit_of_the_host_is_logged_and_one_that_left_is_not(
    stack, port, why, descriptors_max, lines
):
    poller, said = Poller(), []

    def admit(_sock, _address):
        raise OSError(why, os.strerror(why))

    (sock,) = listening(stack, Address("127.0.0.1", port))
    listener = Listener(poller, sock, admit, said.append, descriptors_max)
    with socket.create_connection(("127.0.0.1", port), timeout=30) as client:
        poller.serve(poller.wait(60.0))
        assert client.recv(1) == b""
    assert len(said) == lines
    listener.close()
    poller.close()


async def test_a_replica_without_a_descriptor_left_reaches_nobody_and_goes_on(port, autojump_clock):
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    trimmer = MemoryTrimmer()
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, hard))
    try:
        assert await sockets.connect(Address("127.0.0.1", port)) is None
        assert trimmer.trim_if_grown() == MEMORY_EVERY_S
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
    assert soft - 64 <= client_descriptors() < soft


def test_a_wildcard_means_ipv4_on_a_host_without_ipv6(stack, port, names):
    names.known["::"] = [NOBODYS]
    (sock,) = listening(stack, Address("::", port))
    assert sock.getsockname() == ("0.0.0.0", port)


@needs_ipv6
def test_every_address_of_a_name_is_listened_at_once(stack, port, names):
    names.known["here"] = ["127.0.0.1", "::1", "127.0.0.1", NOBODYS]
    places = [sock.getsockname()[0] for sock in listening(stack, Address("here", port))]
    assert places == ["127.0.0.1", "::1"]


def test_a_port_in_use_is_reported_with_its_key_and_address(stack, port):
    listening(stack, Address("127.0.0.1", port))
    with pytest.raises(sockets.ListenError) as caught:
        sockets.listen("peer_address", Address("127.0.0.1", port))
    where = f"peer_address: cannot listen on 127.0.0.1:{port}"
    assert str(caught.value) == (
        f"{where}: Address already in use (stop the process that listens there, or choose another"
        " port)"
    )


@pytest.mark.parametrize(
    ("key", "advice"),
    [
        ("peer", 'peer_address = "0.0.0.0:2888"'),
        ("client", 'client_address = "0.0.0.0:2888"'),
        ("peer_address", 'every address of this host, write "0.0.0.0:2888"'),
    ],
)
def test_an_address_that_this_host_lacks_is_reported_with_advice(key, advice):
    with pytest.raises(sockets.AbsentError) as caught:
        sockets.listen(key, Address(NOBODYS, 2888))
    assert f"{key}: cannot listen on {NOBODYS}:2888: this host has no such" in str(caught.value)
    assert advice in str(caught.value)


async def test_a_missing_address_is_logged_and_waited_for(port, names, autojump_clock):
    before, here = {"zk-0.zk": [NOBODYS]}, {"zk-0.zk": ["127.0.0.1"]}
    names.coming = [{}, {}, {}, before, before, before, before, here, here]
    names.coming += [{}, {}, {NOBODYS: ["127.0.0.1"]}]  # a network that comes up late
    places = {"client": Address("zk-0.zk", port), "admin_address": Address(NOBODYS, port)}
    said: list[str] = []
    await sockets.await_places(places, said.append)
    assert not names.coming
    where = f"client: cannot listen on zk-0.zk:{port}"
    assert [line.partition(";")[0] for line in said] == [
        f"{where}: the host name cannot be resolved (Name or service not known)",
        f"{where}: this host has no such address",  # such as the previous pod's address
        f"admin_address: cannot listen on {NOBODYS}:{port}: this host has no such address",
    ]


@pytest.mark.parametrize("last", ["127.0.0.2", pytest.param("::1", marks=needs_ipv6)])
async def test_a_name_is_followed_to_where_it_moves(stack, port, names, last):
    for place in ("127.0.0.1", last):
        names.known["moves"] = [place]
        listening(stack, Address(place, port))
        connected = await sockets.connect(Address("moves", port))
        assert connected.getpeername()[:2] == (place, port)
        connected.close()


@pytest.mark.parametrize(
    ("means", "others", "expected"),
    [
        (["127.0.1.1"], {"b": ["10.0.0.2"]}, True),
        (["127.0.1.1"], {"b": ["127.0.0.1"]}, False),  # all on one host
        (["127.0.1.1", "10.0.0.1"], {"b": ["10.0.0.2"]}, False),
        (["127.0.1.1"], {}, False),  # not known yet
        (["10.0.0.1"], {"b": ["10.0.0.2"]}, False),
    ],
)
async def test_a_host_whose_name_resolves_to_loopback_is_detected(names, means, others, expected):
    names.known = {"a": means, **others}
    assert await sockets.is_hidden(Address("a", 2888), [Address("b", 2888)]) == expected


async def test_a_refused_connection_and_an_unknown_name_are_distinguished(port, names):
    assert await sockets.connect(Address("127.0.0.1", port)) is None
    with pytest.raises(sockets.UnknownNameError, match="the host name cannot be resolved"):
        await sockets.connect(Address("nowhere", port))


def test_a_client_socket_reports_its_unread_bytes(stack):
    ours, theirs = map(stack.enter_context, socket.socketpair())
    ours.setblocking(False)
    clients = SimpleNamespace(opened=lambda *_shown: None)
    poller = stack.enter_context(closing(Poller()))
    transport = ClientSocket(poller, clients, ours, "10.0.0.1:999")
    assert transport.unread_bytes() == 0
    theirs.sendall(b"p" * 12)
    assert transport.unread_bytes() == 12


def test_a_failed_listen_closes_the_sockets_that_it_had_opened(stack, port, names):
    listening(stack, Address("127.0.0.2", port))
    names.known["zk"] = ["127.0.0.1", "127.0.0.2"]
    # The traceback keeps the sockets from being collected.
    with pytest.raises(sockets.ListenError) as caught:
        sockets.listen("client", Address("zk", port))
    assert listening(stack, Address("127.0.0.1", port)), caught


async def test_each_address_of_a_name_is_dialled_until_one_answers(stack, port, names):
    listening(stack, Address("127.0.0.2", port))
    names.known["zk"] = ["127.0.0.1", "127.0.0.2"]
    assert stack.enter_context(await sockets.connect(Address("zk", port)))


async def test_a_dial_that_is_cancelled_at_any_step_leaves_no_socket_open():
    """A leaked socket fails this test: the garbage collector closes it with a ResourceWarning."""

    async def dial(place):
        sock = await connect(place)
        assert sock is not None
        sock.close()
        dialled.append(place)

    dialled: list[Address] = []
    with socket.create_server(("127.0.0.1", 0)) as listener:
        for steps in range(1000):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(dial, Address(*listener.getsockname()))
                for _ in range(steps):
                    await trio.lowlevel.checkpoint()
                nursery.cancel_scope.cancel()
            if dialled:
                break
    gc.collect()
    assert dialled


def test_without_a_descriptor_left_each_caller_is_turned_away_by_the_spare_one(stack, port):
    def accept():
        attempts.append(len(attempts))
        if len(attempts) in (1, 3):
            raise OSError(errno.EMFILE, "Too many open files")
        if len(attempts) == 5:
            raise BlockingIOError
        return SimpleNamespace(close=lambda: closed.append(len(attempts))), None

    attempts, closed, said = [], [], []
    (sock,) = listening(stack, Address("127.0.0.1", port))
    poller = stack.enter_context(closing(Poller()))
    full = SimpleNamespace(fileno=sock.fileno, close=sock.close, accept=accept)
    with closing(Listener(poller, full, pytest.fail, said.append)) as listener:
        listener.ready(0)
    assert (closed, len(said)) == ([2, 4], 2)


async def test_a_port_in_use_is_not_waited_for(stack, monkeypatch):
    def in_use(*_arguments, **_options):
        raise sockets.ListenError("in use")

    monkeypatch.setattr(sockets, "listen", in_use)
    await sockets.await_places({"client": Address("127.0.0.1", 1)}, pytest.fail)


async def test_an_own_name_that_is_unknown_or_malformed_hides_nothing(names):
    assert not await sockets.is_hidden(Address("a", 2888), [Address("10.0.0.2", 2888)])
    assert sockets._reason(UnicodeError("label too long")) == "label too long"


async def test_of_two_attempts_that_succeed_one_is_closed(monkeypatch, autojump_clock):
    async def connected(_family, _place):
        made.append(sock := socket.socket())
        if len(made) == 2:
            both.set()
        with trio.CancelScope(shield=True):
            await both.wait()
        return sock

    made, both = [], trio.Event()
    monkeypatch.setattr(sockets, "_connected", connected)
    with await connect(Address("127.0.0.1", 1)) as kept:
        assert [sock for sock in made if sock.fileno() >= 0] == [kept]


@pytest.mark.parametrize(
    ("host", "text"),
    [("::ffff:10.0.0.1", "10.0.0.1:9"), ("::ffff:1", "[::ffff:1]:9"), ("10.0.0.1", "10.0.0.1:9")],
)
def test_a_caller_is_written_as_acls_name_it(host, text):
    assert sockets.caller_text((host, 9, 0, 0)) == text


def test_a_closed_listener_leaves_the_poller(stack, port):
    (sock,) = listening(stack, Address("127.0.0.1", port))
    poller = stack.enter_context(closing(Poller()))
    Listener(poller, sock, pytest.fail, pytest.fail).close()
    assert not poller._handlers


def forget():
    """Clear the DNS cache of `coord.base.host.dns`."""
    dns._last.clear()
    dns._newest.clear()
