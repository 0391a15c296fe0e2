"""Clients of a `VirtualEnsemble` that repeat a write or a lock, one request at a time."""

import struct
from collections.abc import Callable, Generator
from typing import NamedTuple

from tests.support import frames
from tests.support.frames import FieldReader, boolean, buffer, create_body, int32, text
from tests.support.timed_ensemble import PATH, VALUE, VirtualClient

LOCK = "/lock"


class Reply(NamedTuple):
    error: int
    fields: FieldReader


Script = Generator[tuple[int, bytes] | None, Reply]
"""Yields an op code and a body to get the reply, or None to get the next watch event."""
Story = Callable[[Callable[[], None]], Script]
"""Makes a client's script, which calls the given function after each write or in each hold."""


def writing(note: Callable[[], None]) -> Script:
    while True:
        yield frames.SET_DATA, PATH + VALUE
        note()


def locking(note: Callable[[], None]) -> Script:
    """Take and release a lock by the requests of Curator's `InterProcessMutex`, and of kazoo."""
    yield frames.CREATE, create_body(LOCK, b"", frames.PERSISTENT)
    while True:
        made = yield frames.CREATE, create_body(f"{LOCK}/n", b"", frames.EPHEMERAL_SEQUENTIAL)
        own = made.fields.text()
        while True:
            names = (yield frames.GET_CHILDREN, text(LOCK) + boolean(False)).fields
            ahead = [path for name in names.vector(names.text) if (path := f"{LOCK}/{name}") < own]
            if not ahead:
                break
            if not (yield frames.GET_DATA, text(max(ahead)) + boolean(True)).error:
                yield None
        note()
        yield frames.DELETE, text(own) + int32(-1)


class LoopingClient(VirtualClient):
    """Follows a script. `think_ms` gives the time from a reply or an event to the next request."""

    def follow(self, script: Script, think_ms: Callable[[], float]) -> None:
        self._script, self._think_ms = script, think_ms
        self._request(next(script))

    def _request(self, request: tuple[int, bytes] | None) -> None:
        if request is not None:
            self._xid += 1
            frame = buffer(int32(self._xid) + int32(request[0]) + request[1])
            self._after(self._think_ms() + self._away_ms, self.process.input, self.receive, frame)

    def _answered(self, replies: bytes) -> None:
        if not self._is_greeted:
            super()._answered(replies)
            return
        for frame in self._frames.feed(replies):
            _xid, _zxid, error = struct.unpack_from(">iqi", frame)
            self._request(self._script.send(Reply(error, FieldReader(frame[16:]))))
