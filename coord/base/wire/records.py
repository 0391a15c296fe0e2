"""ZooKeeper's shared records: Stat, ACLs, headers, and the greetings that open a connection.

Source: zookeeper.jute. `coord.base.wire.numbers` names the values of the numeric fields.
"""

from typing import Final

from coord.base.frozen import frozen, record
from coord.base.jute import Bool, Buffer, Int, Long, Text, TrailingBool
from coord.base.lazy import lazy_pattern
from coord.base.wire.numbers import PERMISSION_OF, Permission


@record
class StatRecord:
    """A znode's metadata: 68 bytes. Source: data.Stat.

    `czxid` and `ctime` date its creation, `mzxid` and `mtime` the last change of its data. Times
    are milliseconds since 1970. `version` counts the changes of its data, `aversion` of its ACL.
    """

    czxid: Long
    mzxid: Long
    ctime: Long
    mtime: Long
    version: Int
    cversion: Int
    """Number of children created and deleted."""
    aversion: Int
    ephemeral_owner: Long
    """Session that owns an ephemeral znode; 0 for all others."""
    data_length: Int
    """Length of its data in bytes; 0 for null as well."""
    num_children: Int
    pzxid: Long
    """zxid of the last creation or deletion of a child."""


@frozen
class Id:
    """An identity in a scheme of authentication."""

    scheme: Text
    """Such as "world", "auth", "digest", "ip"; null when the peer sent none."""
    id: Text
    """The name within the scheme; kazoo writes an empty one as null."""


@frozen
class Acl:
    """One entry of an ACL: an identity and its `Permission` bits."""

    perms: Int
    id: Id


_ENTRY: Final = lazy_pattern(r"\s*([^:,]+):(.*?):([^:,]*?)\s*(?:,|$)")
"""An id may hold colons and commas, as a digest and a certificate's name do."""


def acl_of_text(text: str) -> tuple[Acl, ...]:
    """Parse "scheme:id:cdrwa,…". Raises ValueError, without the text: it may hold a secret."""
    entries, end = [], 0
    while end < len(text):
        found = _ENTRY.match(text, end)
        if found is None or not found[3] or set(found[3]) - set(PERMISSION_OF):
            raise ValueError(
                "an ACL must be entries of the form scheme:id:permissions, with permissions from"
                ' "cdrwa", such as "auth::cdrwa,world:anyone:r"'
            )
        permissions = Permission(sum(PERMISSION_OF[letter] for letter in set(found[3])))
        entries.append(Acl(permissions, Id(found[1], found[2])))
        end = found.end()
    return tuple(entries)


@frozen
class ClientInfo:
    """One identity of a client, without secrets. Source: data.ClientInfo."""

    auth_scheme: Text
    user: Text


@frozen
class RequestHeader:
    """Begins every request but the first: 8 bytes. Source: proto.RequestHeader."""

    xid: Int
    """The reply repeats it. It counts from 1, or is one of `Xid`."""
    opcode: Int
    """An `OpCode`, if it is known."""


@frozen
class ReplyHeader:
    """Begins every reply but the first, and notifications: 16 bytes. Source: proto.ReplyHeader."""

    xid: Int
    """The request's; `Xid.NOTIFICATION` for a notification."""
    zxid: Long
    """The last zxid applied. In a notification: the change's zxid, or -1. In an auth reply: 0."""
    error: Int
    """0, or the code of a `ZooKeeperError`; then no body follows."""


@frozen
class ConnectRequest:
    """The client's greeting: 44 or 45 bytes. Source: proto.ConnectRequest."""

    protocol_version: Int
    """Always 0."""
    last_zxid_seen: Long
    """A server that has applied less must not serve this client."""
    timeout_ms: Int
    """The session timeout asked for; the server may change it."""
    session_id: Long
    """The session to resume; 0 for a new one."""
    password: Buffer
    """16 bytes to resume a session; zeros, empty or null for a new one."""
    read_only: TrailingBool = None
    """Whether the client accepts a read-only server; None if it left the byte out."""

    @property
    def has_read_only(self) -> bool:
        """Whether the client sent the last byte and so expects one back."""
        return self.read_only is not None


@frozen
class ConnectResponse:
    """The server's greeting: 36 or 37 bytes. Source: proto.ConnectResponse."""

    protocol_version: Int
    """Always 0."""
    timeout_ms: Int
    """The session timeout; 0 or less: there is no such session."""
    session_id: Long
    password: Buffer
    """Resumes the session: 16 bytes; zeros when there is none."""
    read_only: TrailingBool = None
    """Whether this replica only reads; None when the byte is left out."""


@record
class WatcherEvent:
    """A notification: an `EventType`, a `KeeperState` and a path. Source: proto.WatcherEvent."""

    event_type: Int
    state: Int
    path: Text


@frozen
class MultiHeader:
    """Stands before each part of a multi and of its reply: 9 bytes. Source: proto.MultiHeader."""

    opcode: Int
    """An `OpCode`; -1 for an error and at the end."""
    done: Bool
    """True at the end, where no body follows."""
    error: Int
    """-1 in a request and at the end; else 0 or the code of an error."""


def is_masked(entry: Acl) -> bool:
    """Whether the servers have hidden the entry's password hash, so that it cannot be copied."""
    return entry.id.scheme == "digest" and (entry.id.id or "").endswith(":x")
