"""What a history consists of: states of znodes, the changes between them, and gaps."""

from enum import StrEnum

import attrs

from coord.base import jute
from coord.base.frozen import frozen
from coord.base.text.difference import difference, visible
from coord.base.wire.numbers import letters_of
from coord.base.wire.records import Acl
from coord.core.state import record as znode
from coord.core.state.permissions import (
    HOST_SCHEMES,
    AclList,
    claimed_users,
    identities_of,
    user_name,
)
from coord.core.state.record import OPEN_ACL


class Action(StrEnum):
    """What happened to a znode."""

    CREATED = "created"
    SET = "set"
    ACL_SET = "ACL set"
    DELETED = "deleted"
    SESSION_CLOSED = "deleted: its session was closed"
    SESSION_EXPIRED = "deleted: its session expired"
    SESSION_ENDED = "deleted: its session had ended"
    TTL_OVER = "deleted: its time to live was over"
    """Also used for an expired reservation, because older clients reject an unknown action."""
    EMPTIED = "deleted: the container was empty"
    FOUND = "found in a backup"
    MISSING = "missing in a backup"


@frozen
class ZnodeVersion:
    """One version of a znode."""

    data: bytes
    """Empty also if the data is null."""
    version: int
    czxid: int
    mzxid: int
    mtime_ms: int
    kind: int
    """A `NodeKind`."""
    encoded_acl: bytes = attrs.field(repr=False)
    """Contains the hashes of passwords: never show it."""
    is_forgotten: bool = False
    """Whether the history no longer has the data. `data` is empty then: never write it back."""

    @classmethod
    def of(cls, record: bytes) -> ZnodeVersion:
        """Read a stored record."""
        stat = znode.stat_of(record)
        data = znode.data_of(record)
        acl = znode.acl_of(record)
        kind = record[znode.KIND_AT]
        return cls(data, stat.version, stat.czxid, stat.mzxid, stat.mtime, kind, acl)

    @property
    def acl(self) -> tuple[Acl, ...]:
        """The ACL, with the hashes of passwords."""
        return jute.decode_all(AclList, self.encoded_acl).acls or ()

    @property
    def shown_acl(self) -> list[str]:
        """The ACL as `scheme:user:cdrwa`, without hashes."""
        return [f"{e.id.scheme}:{user_name(e.id)}:{letters_of(e.perms)}" for e in self.acl]


@frozen
class Author:
    """The session that caused a change."""

    session: int
    users: tuple[str, ...] = ()
    """Its logins as `scheme:name`."""
    address: str = ""
    """The client's IP address, with the port if an audit log has it; "" if unknown."""
    claimed: tuple[str, ...] = attrs.field(default=(), eq=False)
    """The `users` whose passwords were never verified: see `claimed_users`."""

    @property
    def shown_users(self) -> list[str]:
        """The users for display, with a note after each unverified name."""
        return [f"{u} (claimed, not verified)" if u in self.claimed else u for u in self.users]

    @classmethod
    def of(cls, session: int, encoded_identities: bytes, acl: bytes = OPEN_ACL) -> Author:
        """Build the author from a write's identities. The znode's `acl` may verify a login."""
        ids = identities_of(encoded_identities)
        users = (
            f"{i.scheme}:{user_name(i)}" for i in ids if i.scheme not in (*HOST_SCHEMES, "super")
        )
        address = next((each.id or "" for each in ids if each.scheme in HOST_SCHEMES), "")
        return cls(session, tuple(dict.fromkeys(users)), address, claimed_users(ids, acl))


@frozen
class ZnodeChange:
    """One step in the history of a znode."""

    path: str
    action: Action
    time_ms: int
    """By the leader's clock. For `Action.MISSING`, the time and the zxid are the backup's."""
    zxid: int
    before: ZnodeVersion | None
    """None: the znode did not exist, or the history begins here."""
    after: ZnodeVersion | None
    """None: the znode is gone."""
    author: Author | None = None
    """None: the ensemble did it by itself, or the write is missing from the backup folder."""

    def lines(self) -> list[str]:
        """Return what has changed, as the lines of `coord.base.text.difference`."""
        before = self.before
        after = self.after
        lines = difference(before.data if before else None, after.data if after else None)
        if any(side and side.is_forgotten for side in (before, after)):
            lines = ["@ the values are forgotten"]
        if before and after and before.encoded_acl != after.encoded_acl:
            sides = (("-", before), ("+", after))
            lines += [visible(f"{sign} ACL {','.join(side.shown_acl)}") for sign, side in sides]
        return lines or (["@ the same data"] if self.action == Action.SET else [])


@frozen
class Gap:
    """A period whose writes are missing from a history."""

    since_ms: int | None
    """None: all time before `until_ms`."""
    until_ms: int | None
    """None: all time after `since_ms`."""
    reason: str
    zxids: tuple[int, int] | None = attrs.field(default=None, eq=False)
    """The tree's states between these two zxids are unknown. None if the gap is still open, or if
    it affects only non-persistent znodes."""
    is_cut: bool = attrs.field(default=False, eq=False)
    """Whether the history has these writes, but they did not fit into the answer."""
    subtree: str = attrs.field(default="", eq=False)
    """The path at and below which the writes are missing; "" if they may be anywhere."""
