"""Validates incoming HTTP before uvicorn parses it.

uvicorn limits neither the size of a request's head (request line and headers) nor the number of
pipelined requests, and its response to invalid HTTP does not say what is wrong.
"""

import re
from typing import Final

from httptools import HttpParserError, HttpParserUpgrade, HttpRequestParser

from coord.programs.gateway.limits import FIELDS_MAX
from coord.programs.gateway.problems import Problem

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
    """Enforces the limits on headers and pipelining for one connection.

    The `on_…` methods are callbacks of the httptools parser.
    """

    def __init__(self) -> None:
        self._parser = HttpRequestParser(self)
        # Ignore bytes that follow a request with `Connection: close`, instead of failing.
        self._parser.set_dangerous_leniencies(lenient_data_after_close=True)
        self._room = HEAD_BYTES_MAX
        self._fields = 0
        self._is_between_requests = True
        self._has_too_many_headers = False
        self.unanswered: list[int] = []
        """The approximate buffered bytes of each unanswered request, oldest first."""

    @property
    def is_response_pending(self) -> bool:
        """Whether a fully received request is still waiting for its response."""
        return len(self.unanswered) > (0 if self._is_between_requests else 1)

    def checked(self, data: bytes) -> bytes:
        """Return the bytes to pass to uvicorn. Raises Problem for bad HTTP or exceeded limits."""
        if self._is_between_requests:
            # Strip the Upgrade header. Java's client offers HTTP/2 with it, and httptools would
            # then drop the request's body.
            head, gap, rest = data.partition(b"\r\n\r\n")
            data = _UPGRADE.sub(b"", head) + gap + rest if gap else data
        rest = data
        while rest:
            piece = rest[: self._room]
            rest = rest[self._room :]
            self._room -= len(piece)
            try:
                self._parser.feed_data(piece)
            except HttpParserUpgrade:
                raise Problem("bad-request", "speak HTTP/1.1: omit the header Upgrade") from None
            except HttpParserError:
                raise Problem("bad-request", _MALFORMED) from None
            if self._has_too_many_headers or not self._room:
                raise Problem("large-head", _LARGE)
        if (queued := len(self.unanswered) - 1) > 0:
            self.unanswered[-1] += len(data)
            if queued > PIPELINED_MAX or sum(self.unanswered[1:]) > PIPELINED_BYTES_MAX:
                raise Problem("busy", "too many requests are pipelined: wait for the answers")
        return data

    def on_message_begin(self) -> None:
        """Start tracking a new request."""
        self._is_between_requests = False
        self._fields = 0
        self.unanswered.append(0)

    def on_header(self, _name: bytes, _value: bytes) -> None:
        """Count a header."""
        self._fields += 1
        self._has_too_many_headers |= self._fields > FIELDS_MAX

    def on_body(self, _piece: bytes = b"") -> None:
        """Reset the header byte limit, which also applies to chunk headers and trailers."""
        self._room = HEAD_BYTES_MAX

    on_headers_complete = on_body

    def on_message_complete(self) -> None:
        """Reset the header byte limit for the next request."""
        self._is_between_requests = True
        self._room = HEAD_BYTES_MAX
