"""Fake servers for the stories that compare two revisions of the client.

They can delay and split replies, refuse requests, and answer pings as no real server would.
"""

from functools import partial

import trio.testing

from coord.base import jute
from coord.base.wire.errors import AuthFailed
from coord.base.wire.numbers import ABILITIES_PATH, ACCESS, OpCode
from coord.base.wire.pings import NO_PROOF, PROOF
from coord.base.wire.requests import GetDataReply
from tests.client.support.fake import Fake


class UnreliableServers(Fake):
    def __init__(self, nursery, rng):
        super().__init__(nursery)
        self._rng = rng
        self.ping_answers = [rng.choice((PROOF, PROOF, NO_PROOF, b""))]
        self.delay = rng.choice((0, 0.002, 0.002, 0.05))
        """The mean delay of each piece of a reply, in seconds."""
        self.piece_bytes = None
        self.errors = {}
        """By op code: the error with which each such request is refused."""
        self.wrong_passwords = set()
        self.enforces_grants = False
        self._planned = []

    def at_request(self, count, function):
        """Let `count` requests pass, and then call a function with the op code of the next."""
        self._planned.append((self.requests.total() + count, function))

    def mishap(self, opcode):
        for plan in [each for each in self._planned if each[0] < self.requests.total()]:
            self._planned.remove(plan)
            plan[1](opcode)
        return super().mishap(opcode)

    def recover(self):
        self.errors = {}
        self._planned.clear()

    async def open_stream(self, host, port):
        near, far = trio.testing.memory_stream_pair()
        server = await super().open_stream(host, port)
        self.start_soon(partial(self._carry, far, server, is_reply=False))
        self.start_soon(partial(self._carry, server, far, is_reply=True))
        return near

    async def _carry(self, source, sink, *, is_reply):
        try:
            while data := await source.receive_some(self.piece_bytes if is_reply else None):
                if is_reply and self.delay:
                    await trio.sleep(self.delay * self._rng.uniform(0.5, 1.5))
                await sink.send_all(data)
        except trio.BrokenResourceError, trio.ClosedResourceError:
            pass
        await sink.aclose()

    def _answer(self, connection, opcode, body):
        if opcode == OpCode.GET_DATA and ABILITIES_PATH.encode() in body:
            return self._abilities(*super()._answer(connection, opcode, body))
        if opcode in self.errors:
            return self.errors[opcode], b""
        if opcode == OpCode.PING:
            return 0, self._rng.choice(self.ping_answers) if body else b""
        if opcode == OpCode.AUTH and any(each in body for each in self.wrong_passwords):
            return AuthFailed.code, b""
        return super()._answer(connection, opcode, body)

    def _abilities(self, error, body):
        if not self.enforces_grants:
            return error, body
        reply, _ = jute.decode(GetDataReply, body)
        return 0, jute.encode(GetDataReply(reply.data + f" {ACCESS}closed".encode(), reply.stat))
