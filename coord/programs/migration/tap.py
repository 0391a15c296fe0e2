"""Reads along on a client's connection to the old ensemble, for what the switch must know.

The tap changes one request. Curator and other clients that follow the members in /zookeeper/config
would connect straight to the old servers and stay there. So that znode is shown as empty, as a
standalone server shows it.
"""

from collections import deque
from typing import Final

from coord.base import jute
from coord.base.wire.frames import FrameBuffer, encode_frame
from coord.base.wire.numbers import CreateFlag, OpCode
from coord.base.wire.requests import GetDataRequest, SetAclRequest
from coord.core.state.paths import is_path
from coord.programs.migration.sessions import OldSession

REQUEST_BYTES_MAX: Final = 64 << 20
"""More than any server accepts, so that the server refuses a long request, not the relay."""
REPLY_BYTES_MAX: Final = (1 << 31) - 1
"""The most that a frame's length can say, so that only the client refuses a long reply."""
_OPCODE_AT: Final = 4
_BODY_AT: Final = 8
_MEMBERS: Final = jute.encode(GetDataRequest("/zookeeper/config", watch=False))[:-1]
_EMPTY: Final = jute.encode(GetDataRequest("/zookeeper/quota", watch=False))[:-1]
_CREATES: Final = (OpCode.CREATE, OpCode.CREATE2, OpCode.CREATE_CONTAINER, OpCode.CREATE_TTL)
_PERSISTENT: Final = (CreateFlag.PERSISTENT, CreateFlag.PERSISTENT_SEQUENTIAL, CreateFlag.CONTAINER)


class Tap:
    """The tap on one connection, after its handshake."""

    def __init__(self, session: OldSession, changed_acls: set[str]) -> None:
        """The path of a setACL is added to `changed_acls` at its reply."""
        self.session = session
        self.may_have_made_ephemeral = False
        self._changed_acls = changed_acls
        self._unanswered_acls: deque[tuple[bytes, str]] = deque()
        """The xid and path of each setACL on its way. The connection's flow control bounds them."""
        self._requests = FrameBuffer(REQUEST_BYTES_MAX)
        self._replies = FrameBuffer(REPLY_BYTES_MAX)

    def to_server(self, data: bytes) -> bytes:
        """Take bytes of the client, and return those for the server."""
        return b"".join(encode_frame(self._request(each)) for each in self._requests.feed(data))

    def to_client(self, data: bytes) -> bytes:
        """Take bytes of the server, and return those for the client."""
        unanswered = self._unanswered_acls
        for frame in self._replies.feed(data):
            if unanswered and frame.startswith(unanswered[0][0]):
                self._changed_acls.add(unanswered.popleft()[1])
        return data

    def unanswered_acls(self) -> set[str]:
        """Return the path of each setACL that has no reply yet."""
        return {path for _xid, path in self._unanswered_acls}

    def _request(self, frame: bytes) -> bytes:
        opcode, body = int.from_bytes(frame[_OPCODE_AT:_BODY_AT]), frame[_BODY_AT:]
        if opcode == OpCode.GET_DATA and body[:-1] == _MEMBERS:
            return frame[:_BODY_AT] + _EMPTY + body[-1:]
        if opcode == OpCode.SET_ACL:
            path = jute.decode(SetAclRequest, body)[0].path or ""
            if is_path(path.encode(errors="replace")):  # reading another one would end the copy
                self._unanswered_acls.append((frame[:_OPCODE_AT], path))
        self.may_have_made_ephemeral |= _may_make_ephemeral(opcode, body)
        return frame


def _may_make_ephemeral(opcode: int, body: bytes) -> bool:
    """Err towards yes, which costs the switch one handshake. A create ends with its flag."""
    if opcode in _CREATES:
        return int.from_bytes(body[-4:]) not in _PERSISTENT
    return opcode == OpCode.MULTI
