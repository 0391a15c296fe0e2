"""Two ensembles in memory with a real relay, copy and switch between them, and bare clients."""

from contextlib import asynccontextmanager, suppress

import attrs
import pytest
import trio
from trio.testing import memory_stream_pair

from coord.base import jute
from coord.base.wire.frames import encode_frame
from coord.base.wire.numbers import CreateFlag, OpCode
from coord.base.wire.records import Acl, ConnectRequest, ConnectResponse, Id, RequestHeader
from coord.base.wire.requests import CreateRequest
from coord.client import testing
from coord.programs.migration.copy import Copy
from coord.programs.migration.relay import ClientRelay
from coord.programs.migration.servers import Servers, receive_frame
from coord.programs.migration.sessions import NEW_SESSION, SessionKey
from coord.programs.migration.switch import Side, Switch

SUPER = [("digest", "super:secret")]
OPEN = (Acl(31, Id("world", "anyone")),)


def request_frame(opcode, request):
    return encode_frame(jute.encode(RequestHeader(1, opcode)) + jute.encode(request))


async def knock(nursery, relay, key=NEW_SESSION, timeout_s=10):
    """Connect to the relay, send a handshake, and return the stream without waiting."""
    stream, relays_end = memory_stream_pair()
    request = ConnectRequest(0, 5 if key.id else 0, round(timeout_s * 1000), key.id, key.password)
    await stream.send_all(encode_frame(jute.encode(request)))
    nursery.start_soon(relay.serve, relays_end)
    return stream


@attrs.frozen
class BareClient:
    """A client that does nothing by itself: it neither pings nor reconnects."""

    stream: trio.abc.Stream
    key: SessionKey
    timeout_s: float
    """0 if it was told that its session has expired."""

    async def ask(self, opcode, request):
        """Return the error code of the reply."""
        await self.stream.send_all(request_frame(opcode, request))
        return int.from_bytes((await receive_frame(self.stream))[12:16], signed=True)

    async def own(self, path):
        request = CreateRequest(path, b"", OPEN, CreateFlag.EPHEMERAL)
        assert await self.ask(OpCode.CREATE, request) == 0


def servers_of(ensemble):
    return Servers([("replica", number) for number in ensemble.replicas], ensemble.open_stream)


class Sides:
    """`source` and `target` are the copy's clients of the ensembles `old` and `new`."""

    def __init__(self, nursery, old, new, source, target):
        self.nursery, self.old, self.new = nursery, old, new
        self.source, self.target = source, target
        self.said = []
        self.copy = Copy(source, target, lambda *_: None)
        self.relay = ClientRelay(servers_of(old), servers_of(new))
        sides = Side(source, servers_of(old)), Side(target, servers_of(new))
        self.switch = Switch(*sides, self.copy, self.relay, self.said.append)

    async def client(self, key=NEW_SESSION, timeout_s=10):
        """Connect through the relay, which tries the replicas in turn, beginning with 1."""
        for _ in range(5):
            stream = await knock(self.nursery, self.relay, key, timeout_s)
            with suppress(trio.BrokenResourceError):
                answer = jute.decode(ConnectResponse, await receive_frame(stream))[0]
                got = SessionKey(answer.session_id, answer.password)
                return BareClient(stream, got, answer.timeout_ms / 1000)
        raise AssertionError("the relay leads to no server that answers")

    async def owner(self, path, timeout_s=10):
        client = await self.client(timeout_s=timeout_s)
        await client.own(path)
        return client

    async def switch_over(self):
        await self.switch.prepare()
        return await self.switch.carry_out()


@asynccontextmanager
async def two_sides(replicas=1):
    """The copy's clients use the last replica of each ensemble. Nothing is copied yet."""
    async with (
        testing.ensemble(replicas) as old,
        testing.ensemble(replicas, seed=1) as new,
        old.connect(replicas, auth=SUPER, session_timeout=40) as source,
        new.connect(replicas, auth=SUPER, session_timeout=40) as target,
        trio.open_nursery() as nursery,
    ):
        await source.create("/a")
        yield Sides(nursery, old, new, source, target)
        nursery.cancel_scope.cancel()


@pytest.fixture
async def sides(request, with_super_user, autojump_clock):
    """The relay is open, and /a is copied. The parameter is the number of replicas on each side."""
    async with two_sides(getattr(request, "param", 1)) as made:
        await made.switch.begin()
        await made.copy.scan_all()
        yield made


of_three = pytest.mark.parametrize("sides", [3], indirect=True, ids=["three replicas"])
