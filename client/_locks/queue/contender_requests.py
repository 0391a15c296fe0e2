"""The requests by which every contender joins, lists and leaves.

They are encoded and decoded here without records, which would cost a fifth of a lock. The layouts
are those of `coord.base.wire.multi` and `coord.base.wire.requests`; anything but a success is left
to these.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from librt.strings import BytesWriter, read_i32_be, read_i64_be, write_i32_be

from coord.base import jute
from coord.base.wire.multi import encode_multi
from coord.base.wire.numbers import CreateFlag, OpCode
from coord.base.wire.requests import CreateRequest
from coord.client._base.errors import MultiFailed
from coord.client._connection.pipeline import Pending
from coord.client._requests.calls import Calls
from coord.client._znodes import multi
from coord.client._znodes.transactions import replies_of

_HEADER_BYTES: Final = 9
_STAT_BYTES: Final = 68
_END: Final = encode_multi(())
_FAILED: Final = OpCode.ERROR.to_bytes(4, signed=True)
"""The reply to a multi that has failed begins with an error."""
_CREATE: Final[int] = int(OpCode.CREATE)
_CREATE2: Final[int] = int(OpCode.CREATE2)
_DELETE: Final[int] = int(OpCode.DELETE)
_CHECK: Final[int] = int(OpCode.CHECK)


class Creates:
    """Makes the writes with which the contenders of one client join."""

    def __init__(self, calls: Calls) -> None:
        self._acl = calls.default_acl
        self._ending = b""
        """The bytes of each create behind its data; empty if the ACL cannot be encoded."""
        with suppress(jute.EncodeError):
            self._ending = jute.encode(self._request("", b""))[8:]

    def of(self, paths: list[str], data: bytes) -> Pending:
        """Return the write that creates ephemeral sequential znodes atomically."""
        if len(paths) > 1 and self._ending:
            try:
                return Pending(OpCode.MULTI, self._multi(paths, data))
            except UnicodeEncodeError:
                pass  # sending a single create fails too, and names the argument
        return Pending(OpCode.CREATE2, self._request(paths[0], data))

    def _request(self, path: str, data: bytes) -> CreateRequest:
        return CreateRequest(path, data, self._acl, CreateFlag.EPHEMERAL_SEQUENTIAL)

    def _multi(self, paths: list[str], data: bytes) -> bytes:
        body = BytesWriter()
        for number, path in enumerate(paths):
            _begin(body, _CREATE if number else _CREATE2, path)
            write_i32_be(body, len(data))
            body.write(data)
            body.write(self._ending)
        body.write(_END)
        return body.getvalue()


def created(calls: Calls, write: Pending, paths: list[str]) -> tuple[list[str], int]:
    """Return the paths that a write of `Creates` has made, and its zxid; else raise its error."""
    reply = write.reply
    is_multi = len(paths) > 1
    if reply.error or (is_multi and not is_applied(write)):
        answer = write.decoded(None, calls.user_path)
        try:
            replies_of(answer, [multi.create(calls, path) for path in paths], calls)
        except MultiFailed as failed:
            raise failed.error from None
    # In a multi, ZooKeeper before 3.8.3 returns no Stat (ZOOKEEPER-4026). A write's reply has the
    # write's own zxid.
    body = reply.body
    at = 0
    zxid = reply.zxid
    made: list[str] = []
    try:
        for _ in paths:
            has_stat = not is_multi or read_i32_be(body, at) == _CREATE2
            at = _read_text(body, at + _HEADER_BYTES * is_multi, made)
            if has_stat:
                zxid = read_i64_be(body, at)
                at += _STAT_BYTES
    except (IndexError, ValueError) as error:
        raise _malformed("a create", error) from error
    return made, zxid


def deletes(paths: Sequence[str], witness: str = "") -> Pending:
    """Return the multi with which a hold ends: it deletes znodes, provided `witness` exists."""
    body = BytesWriter()
    for path in paths:
        _begin(body, _DELETE, path)
        write_i32_be(body, -1)
    if witness:
        _begin(body, _CHECK, witness)
        write_i32_be(body, -1)
    body.write(_END)
    return Pending(OpCode.MULTI, body.getvalue())


def is_applied(sent: Pending) -> bool:
    """Whether a write, which may be a multi, has succeeded. Raises ReplyLost if that is unknown."""
    reply = sent.reply
    return not reply.error and not reply.body.startswith(_FAILED)


def read_children(body: bytes) -> tuple[list[str], int, int]:
    """Return the names in the reply to getChildren2, and the czxid and pzxid of their parent."""
    names: list[str] = []
    try:
        at = 4
        for _ in range(read_i32_be(body, 0)):
            at = _read_text(body, at, names)
        return names, read_i64_be(body, at), read_i64_be(body, at + _STAT_BYTES - 8)
    except (IndexError, ValueError) as error:
        raise _malformed("a listing", error) from error


def _begin(body: BytesWriter, opcode: int, path: str) -> None:
    """Write the header of one operation of a multi, and its path."""
    encoded = path.encode()
    write_i32_be(body, opcode)
    body.append(0)
    write_i32_be(body, -1)
    write_i32_be(body, len(encoded))
    body.write(encoded)


def _read_text(body: bytes, at: int, texts: list[str]) -> int:
    """Append the text at an offset to a list; return where it ends."""
    size: int = read_i32_be(body, at)
    end = at + 4 + size
    if size < 0 or end > len(body):
        raise IndexError(size)
    texts.append(body[at + 4 : end].decode())
    return end


def _malformed(what: str, error: Exception) -> jute.DecodeError:
    return jute.DecodeError(
        f"the server's reply to {what} is cut off or malformed ({error!r}): check that the server"
        " is coord or ZooKeeper"
    )
