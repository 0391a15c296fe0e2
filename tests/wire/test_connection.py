"""The state machines for the server's and the client's end of a connection, without I/O."""

import itertools
import struct
from collections.abc import Callable, Iterable
from typing import Any

import attrs
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from coord.base import jute
from coord.base.wire import connection, frames
from coord.base.wire.connection import ClientConnection, ClientState, ServerConnection, ServerState
from coord.base.wire.frames import FrameError, encode_frame, encode_reply
from coord.base.wire.opcodes import OpCode
from coord.base.wire.records import ConnectRequest, ConnectResponse, WatcherEvent
from coord.base.wire.requests import (
    ExistsRequest,
    GetChildren2Request,
    GetDataRequest,
    SetDataRequest,
)
from tests.support.episodes import twice
from tests.wire.recorded import RECORDED

CONNECT = ConnectRequest(0, 0, 4000, 0, bytes(16), False)
OLD_CONNECT = attrs.evolve(CONNECT, read_only=None)
RESPONSE = ConnectResponse(0, 4000, 9, b"p" * 16, False)
PING = struct.pack(">ii", -2, OpCode.PING)


def _frame(record: object) -> bytes:
    return encode_frame(jute.encode(record))


pieces = pytest.mark.parametrize(
    "pieces",
    [lambda data: [data], lambda data: [bytes([byte]) for byte in data]],
    ids=["whole", "byte by byte"],
)


def _received(end: Any, data: Iterable[bytes]) -> list[Any]:
    return [event for each in data for event in end.receive(each)]


def _attaching_server(request: ConnectRequest = CONNECT) -> ServerConnection:
    server = ServerConnection()
    assert server.receive(_frame(request)) == [request]
    return server


def _open_server() -> ServerConnection:
    server = _attaching_server()
    server.accept(RESPONSE)
    return server


def _greeting_client() -> ClientConnection:
    client = ClientConnection()
    assert client.connect_frame(CONNECT) == _frame(CONNECT)
    return client


def _open_client() -> ClientConnection:
    client = _greeting_client()
    assert client.receive(_frame(RESPONSE)) == [RESPONSE]
    return client


# The server's end: the first bytes of a connection.
@pieces
@pytest.mark.parametrize("request_", [CONNECT, OLD_CONNECT, attrs.evolve(CONNECT, password=None)])
@pytest.mark.parametrize("more", [b"", b"unknown fields"])
def test_a_connect_request_is_handed_over(pieces, request_, more):
    server = ServerConnection()
    more = more if request_.has_read_only else b""
    assert _received(server, pieces(encode_frame(jute.encode(request_) + more))) == [request_]
    assert server.state is ServerState.ATTACHING


@pieces
@pytest.mark.parametrize("word", sorted(connection.COMMANDS))
def test_a_four_letter_word_is_a_command_and_ends_the_conversation(pieces, word):
    server = ServerConnection()
    assert _received(server, pieces(word + b"\n")) == [connection.Command(word.decode())]
    assert server.state is ServerState.CLOSED


def test_no_four_letter_word_could_be_the_length_of_a_frame():
    assert min(int.from_bytes(word) for word in connection.COMMANDS) > frames.FRAME_BYTES_MAX


# The server's end: attaching the session.
@pytest.mark.parametrize("read_only", [None, False, True])
def test_the_response_has_its_last_byte_only_where_the_request_had_it(read_only):
    response = attrs.evolve(RESPONSE, read_only=read_only)
    old = _attaching_server(OLD_CONNECT).accept(response)
    new = _attaching_server().accept(response)
    assert old == _frame(attrs.evolve(RESPONSE, read_only=None))
    assert new == _frame(attrs.evolve(RESPONSE, read_only=bool(read_only)))
    assert (len(old), len(new)) == (4 + 36, 4 + 37)


def test_a_refusal_is_of_zeros():
    """The expected bytes are ZooKeeper 3.8.0's response to a client with an unknown session."""
    zeros = bytes(16)
    old, new = _attaching_server(OLD_CONNECT), _attaching_server()
    assert old.refuse() == bytes.fromhex("00000024") + bytes(16) + b"\0\0\0\x10" + zeros
    assert new.refuse() == bytes.fromhex("00000025") + bytes(16) + b"\0\0\0\x10" + zeros + b"\0"
    assert old.state is new.state is ServerState.CLOSED
    assert new.receive(encode_frame(PING)) == []


@pieces
def test_requests_behind_the_handshake_are_kept_until_the_session_exists(pieces):
    """The server keeps requests that arrive behind the handshake until it accepts the session.

    Java clients send auth and setWatches without waiting for the response.
    """
    server = ServerConnection()
    behind = [bytes([n]) * 8 for n in range(3)]
    stream = _frame(CONNECT) + b"".join(map(encode_frame, behind))
    assert _received(server, pieces(stream[:-1])) == [CONNECT]
    server.accept(RESPONSE)
    assert server.receive(b"") == behind[:-1]
    assert server.receive(stream[-1:]) == behind[-1:]


def test_requests_behind_the_handshake_are_bounded():
    server = _attaching_server()
    assert server.receive(bytes(connection.KEPT_BYTES_MAX)) == []
    with pytest.raises(FrameError):
        server.receive(b"\0")
    assert (server.state, server.kept_bytes) == (ServerState.CLOSED, 0)


# The server's end: requests.
@pieces
def test_requests_come_out_whole_and_in_order(pieces):
    server = _open_server()
    requests = [bytes(8) + each.request_body for each in RECORDED]
    assert _received(server, pieces(b"".join(map(encode_frame, requests)))) == requests


def test_a_notification_has_the_bytes_that_zookeeper_gives_it():
    recorded = "0000001e ffffffff ffffffffffffffff 00000000 00000003 00000003 00000002 2f77"
    assert frames.encode_notification(3, b"/w", -1) == bytes.fromhex(recorded)


# The client's end.
@pieces
def test_the_response_comes_first_then_replies_and_notifications_in_order(pieces):
    client = _greeting_client()
    stream = (
        _frame(RESPONSE)
        + encode_reply(1, 5, 0, b"body")
        + frames.encode_notification(3, b"/a", 6)
        + encode_reply(-2, 6, 0)
        + encode_reply(2, 7, -101)
    )
    assert _received(client, pieces(stream)) == [
        RESPONSE,
        connection.Reply(1, 5, 0, b"body"),
        connection.Notification(6, WatcherEvent(3, 3, "/a")),
        connection.Reply(-2, 6, 0, b""),
        connection.Reply(2, 7, -101, b""),
    ]
    assert client.state is ClientState.OPEN


@pytest.mark.parametrize("timeout_ms", [0, -1])
def test_a_response_without_a_timeout_is_the_end(timeout_ms):
    client = _greeting_client()
    refusal = ConnectResponse(0, timeout_ms, 0, bytes(16))
    assert client.receive(_frame(refusal) + encode_reply(1, 1, 0)) == [refusal]
    assert client.state is ClientState.CLOSED
    assert client.receive(encode_reply(1, 1, 0)) == []


def test_requests_may_be_sent_before_the_response_is_there():
    frame = _greeting_client().encode_request(-2, OpCode.PING)
    assert frame == bytes.fromhex("00000008 fffffffe 0000000b")


def test_a_request_over_the_limit_is_refused_before_a_server_closes_over_it():
    client = _open_client()
    most = frames.FRAME_BYTES_MAX - 8 - 4 - 2 - 4 - 4
    assert client.encode_request(1, OpCode.SET_DATA, SetDataRequest("/a", bytes(most), 0))
    with pytest.raises(jute.EncodeError, match="the limit is 1048575"):
        client.encode_request(1, OpCode.SET_DATA, SetDataRequest("/a", bytes(most + 1), 0))
    assert client.state is ClientState.OPEN


# Both ends.
NEVER_SENT = {
    ServerConnection: [
        b"GET / HTTP/1.1\r\n",
        *(struct.pack(">i", length) for length in (-1, 0, connection.GREETING_BYTES_MAX + 1)),
        encode_frame(jute.encode(OLD_CONNECT)[:-1]),
        encode_frame(struct.pack(">iqiqi", 0, 0, 4000, 0, -7)),
        encode_frame(struct.pack(">iqiqi", 0, 0, 4000, 0, 17) + bytes(16)),
    ],
    _open_server: [
        struct.pack(">i", length) + bytes(8)  # too long, or without a header
        for length in (-1, 0, 7, frames.FRAME_BYTES_MAX + 1, int.from_bytes(b"ruok"))
    ],
    _open_client: [
        *(struct.pack(">i", length) for length in (-1, frames.FRAME_BYTES_MAX + 1)),
        encode_frame(bytes(15)),
        encode_frame(struct.pack(">iqi", -1, 0, 0) + bytes(11)),
    ],
}


@pieces
@pytest.mark.parametrize(
    ("made", "garbage"), [(made, each) for made, sent in NEVER_SENT.items() for each in sent]
)
def test_an_unexpected_frame_is_an_error_and_closes_the_connection(pieces, made, garbage):
    end = made()
    with pytest.raises(FrameError):
        _received(end, pieces(garbage))
    assert end.state.name == "CLOSED"
    assert end.receive(encode_reply(1, 1, 0)) == []


IN: dict[ServerState | ClientState, Callable[[], Any]] = {
    ServerState.GREETING: ServerConnection,
    ServerState.ATTACHING: _attaching_server,
    ServerState.OPEN: _open_server,
    ClientState.NEW: ClientConnection,
    ClientState.GREETING: _greeting_client,
    ClientState.OPEN: _open_client,
}
CALLS: dict[connection.ServerStep | connection.ClientStep, Callable[[Any], object]] = {
    connection.ServerStep.ACCEPT: lambda server: server.accept(RESPONSE),
    connection.ServerStep.REFUSE: lambda server: server.refuse(),
    connection.ClientStep.CONNECT: lambda client: client.connect_frame(CONNECT),
    connection.ClientStep.SEND: lambda client: client.encode_request(1, OpCode.PING),
}
TRANSITIONS: dict[Any, Any] = {**connection.SERVER_TRANSITIONS, **connection.CLIENT_TRANSITIONS}


@pytest.mark.parametrize(
    ("state", "step"),
    [(a, b) for a, b in itertools.product(IN, CALLS) if type(a).__name__[0] == type(b).__name__[0]],
)
def test_each_end_may_send_only_what_its_state_table_allows(state, step):
    end = IN[state]()
    if (state, step) in TRANSITIONS:
        CALLS[step](end)
        assert end.state is TRANSITIONS[state, step]
    else:
        with pytest.raises(connection.StateError, match=f"{step.name} is not .* {state.name}"):
            CALLS[step](end)
        assert end.state is state


def test_no_transition_leaves_the_closed_state():
    assert not {ServerState.CLOSED, ClientState.CLOSED} & {state for state, _ in TRANSITIONS}


@given(st.lists(st.binary(max_size=100), max_size=8))
@example([b"\0"])
def test_whatever_arrives_only_frame_errors_are_raised(chunks):
    for make in IN.values():
        end = make()
        try:
            for chunk in chunks:
                end.receive(chunk)
        except FrameError:
            assert end.state.name == "CLOSED"
            assert end.receive(b"more") == []


@pieces
def test_requests_and_replies_leave_nothing_in_either_end(pieces):
    server, client = _open_server(), ClientConnection()
    client.connect_frame(CONNECT)
    client.receive(_frame(RESPONSE))

    def episode(_ends):
        large = client.encode_request(1, OpCode.SET_DATA, SetDataRequest("/a", bytes(300), -1))
        requests = _received(server, pieces(large + client.encode_request(-2, OpCode.PING)))
        assert (server.unfinished_bytes, server.wanted_bytes) == (0, 0)
        replies = _received(client, pieces(encode_reply(1, 7, 0, b"ab")))
        return [len(each) for each in requests], [each.body for each in replies]

    may_differ = {"<running>": "the wanted length is unused while no bytes are held"}
    assert twice((server, client), episode, may_differ=may_differ) == ([322, 8], [b"ab"])


def test_a_released_end_keeps_nothing_of_an_incomplete_request():
    server = _open_server()
    server.receive(encode_frame(bytes(100))[:50])
    assert (server.unfinished_bytes, server.wanted_bytes) == (50, 104)
    server.let_go()
    assert (server.unfinished_bytes, server.wanted_bytes) == (0, 0)


def test_a_released_end_keeps_no_part_of_a_handshake():
    server = connection.ServerConnection()
    server.receive(b"\0\0")
    assert server.kept_bytes == 2
    server.let_go()
    assert server.kept_bytes == 0


@pytest.mark.parametrize("path", ["/a", "/größe", ""])
def test_reads_and_events_have_the_bytes_of_their_records(path):
    client = ClientConnection()
    client.connect_frame(CONNECT)
    client.receive(_frame(RESPONSE))
    for cls in (ExistsRequest, GetChildren2Request, GetDataRequest):
        for read in (cls(path, watch=False), cls(path, watch=True)):
            assert client.encode_request(1, OpCode.EXISTS, read)[12:] == jute.encode(read)
    event = WatcherEvent(2, 3, path)
    (heard,) = client.receive(encode_reply(-1, 7, 0, jute.encode(event)))
    assert heard == connection.Notification(7, event)
