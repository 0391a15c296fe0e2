"""Checks what a caller sends before uvicorn gets it.

uvicorn bounds neither a head nor a pipeline, and its answer to invalid HTTP names no cause.
"""

import re
from typing import Final

from httptools import HttpParserError, HttpParserUpgrade, HttpRequestParser

from coord.gateway.limits import FIELDS_MAX
from coord.gateway.problems import Problem

HEAD_BYTES_MAX: Final = 32 << 10
PIPELINED_MAX: Final = 16
PIPELINED_BYTES_MAX: Final = 256 << 10
_UPGRADE: Final = re.compile(rb"\r\nupgrade:[^\r\n]*", re.IGNORECASE)
_LARGE: Final = f"a head may have {HEAD_BYTES_MAX} bytes and {FIELDS_MAX} headers: send less"
_MALFORMED: Final = (
    'this is not valid HTTP/1.1: write the method in capitals, and in the URL "%20" for a space'
    ' and "%C3%A4" for "ä"'
)


class Heads:
    """The requests of one connection. httptools calls the methods `on_…`."""

    def __init__(self) -> None:
        self._parser = HttpRequestParser(self)
        self._parser.set_dangerous_leniencies(lenient_data_after_close=True)  # ignores such data
        self._room, self._fields = HEAD_BYTES_MAX, 0
        self._is_between, self._is_crowded = True, False
        self.unanswered: list[int] = []
        """About how many bytes each request has, oldest first."""

    @property
    def is_owed(self) -> bool:
        """Whether a whole request has no answer yet."""
        return len(self.unanswered) > (0 if self._is_between else 1)

    def checked(self, data: bytes) -> bytes:
        """Return the bytes for uvicorn, or raise Problem."""
        if self._is_between:
            # Java's client offers an upgrade to HTTP/2. httptools would drop that request's body.
            head, gap, rest = data.partition(b"\r\n\r\n")
            data = _UPGRADE.sub(b"", head) + gap + rest if gap else data
        rest = data
        while rest:
            piece, rest = rest[: self._room], rest[self._room :]
            self._room -= len(piece)
            try:
                self._parser.feed_data(piece)
            except HttpParserUpgrade:
                raise Problem("bad-request", "speak HTTP/1.1: omit the header Upgrade") from None
            except HttpParserError:
                raise Problem("bad-request", _MALFORMED) from None
            if self._is_crowded or not self._room:
                raise Problem("large-head", _LARGE)
        if (queued := len(self.unanswered) - 1) > 0:
            self.unanswered[-1] += len(data)
            if queued > PIPELINED_MAX or sum(self.unanswered[1:]) > PIPELINED_BYTES_MAX:
                raise Problem("busy", "too many requests are pipelined: wait for the answers")
        return data

    def on_message_begin(self) -> None:
        """Count a request."""
        self._is_between, self._fields = False, 0
        self.unanswered.append(0)

    def on_header(self, _name: bytes, _value: bytes) -> None:
        """Count a header."""
        self._fields += 1
        self._is_crowded |= self._fields > FIELDS_MAX

    def on_body(self, _piece: bytes = b"") -> None:
        """Begin to count anew: the limit also bounds what stands between and behind chunks."""
        self._room = HEAD_BYTES_MAX

    on_headers_complete = on_body

    def on_message_complete(self) -> None:
        """Expect a head."""
        self._is_between, self._room = True, HEAD_BYTES_MAX
