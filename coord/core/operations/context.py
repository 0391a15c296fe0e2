"""The arguments of operations, and the interfaces through which they report to the replica."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Hashable
from typing import Final

from mypy_extensions import mypyc_attr

from coord.base.frozen import define, frozen
from coord.base.wire.errors import NoAuth, Unimplemented
from coord.base.wire.numbers import EventType, WatcherType
from coord.base.wire.records import Id
from coord.base.wire.requests import EntriesReply, HistoryRequest
from coord.core.operations.login import Login
from coord.core.operations.refusals import Refusals
from coord.core.operations.request_fields import Fields
from coord.core.operations.slices import Budget, Slices
from coord.core.state.access import AccessTable, Rights
from coord.core.state.forget_marks import ForgetMarks
from coord.core.state.genesis import Settings
from coord.core.state.passwords import Proof
from coord.core.state.permissions import SUPER, identities_of, permits
from coord.core.state.recent_changes import CHANGES_BYTES_MAX, RecentChanges
from coord.core.state.record import OPEN_ACL, czxid_of
from coord.core.state.sessions import SessionTable
from coord.core.state.tree import DataTree
from coord.core.state.unwritten_changes import UnwrittenChanges
from coord.core.state.watches import WatchTable

_CHILDREN_CHANGED: Final = int(EventType.NODE_CHILDREN_CHANGED)
_DELETED: Final = int(EventType.NODE_DELETED)


class ForeignDelete:
    """The deletion of an ephemeral znode by another session than its owner."""

    def __init__(self, owner: int, path: bytes, acl: bytes, parent_acl: bytes) -> None:
        self.owner = owner
        self.path = path
        self.acl = acl
        self.parent_acl = parent_acl


@mypyc_attr(allow_interpreted_subclasses=True)
class Audience:
    """Receives the effects of an entry while it is applied; this base class ignores them.

    The order for each operation is: every `changed`, then `ended`, `swept` or `session_attached`,
    then `write_applied`. A client's write may first finish the end of another session: then those
    deletions and their `swept` come before its own changes. `entry_applied` follows the last
    operation.
    """

    def changed(self, event: int, path: bytes, zxid: int, acl: bytes) -> None:
        """A znode changed. `event` is an `EventType`; the ACL decides who may see the event."""

    def deleted_by_other(self, delete: ForeignDelete) -> None:
        """A session has deleted an ephemeral znode of another one. This follows its `changed`."""

    def over_quota(self, path: bytes, what: str, limit: int, *, is_refused: bool) -> None:
        """A write exceeds a quota's limit of "znodes" or "bytes"."""

    def ended(self, session_id: int) -> None:
        """A session is closed or expired."""

    def swept(self, session_id: int) -> None:
        """An ended session that needed several entries has lost its last ephemeral znode."""

    def session_attached(self, session_id: int, attachment: int) -> None:
        """Close a session's older connections after it is created, resumed or barred (revoked)."""

    def write_applied(
        self, replica: int, start: int, n: int, zxid: int, error: int, body: bytes
    ) -> None:
        """A replica's write `n` of this `start` is applied; `body` is the reply if `error` is 0."""

    def entry_applied(self) -> None:
        """All writes of the entry are applied."""


SILENCE: Final = Audience()


@define(eq=False)
class Caller:
    """The connection that sends a read."""

    session_id: int
    identities: tuple[Id, ...]
    """The client's address, and the identities that it has proven."""
    watcher: Hashable
    """The key of its watches."""
    deliver: Callable[[int, bytes, int], None]
    """Queues an event for the client: event type, path, zxid (-1 for a missed event)."""
    login: Login | None = None
    unproven: tuple[Proof, ...] = ()
    """The passwords that the client has sent and that match no user. They are kept because an
    operator may add such a user later."""
    tried: Proof | None = None
    """The password of the client's last login, until the replica has noted the result."""
    is_wrong: bool = False
    """Whether the user of `tried` exists, and the password was wrong."""
    rights: Rights | None = None
    """A cache for `grant_checks.rights_of`."""
    count_hidden: Callable[[], int] | None = None
    """Returns how many create and delete events the client did not get because of ACLs."""
    lose_watch: Callable[[bytes, int, int], None] | None = None
    """Takes the path, the hidden event and the `WatchKind` of a watch that setWatches uses up."""
    end_lost_watches: Callable[[bytes, WatcherType], None] | None = None
    """Takes the arguments of a removeWatches, so that those watches do not fire late."""
    raised_request_bytes: int = 0
    """The replica's `request_bytes_max`, if that is above the default."""


@mypyc_attr(allow_interpreted_subclasses=True)
class Backups(ABC):
    """Serves backups of a replica's tree and log."""

    @abstractmethod
    def piece(self, caller: Caller, number: int, *, is_super: bool) -> bytes | None:
        """Return the next piece, or None if it is not ready; raises ZooKeeperError.

        Unless the caller is the super user, the backup fails at the first znode that it may not
        read.
        """

    @abstractmethod
    def entries(self, after: int, rehearsed_s: int = 0, uncopied_s: int = 0) -> EntriesReply:
        """Return the next applied entries of the log; raises BadArguments when they are gone."""

    def history(self, caller: Caller, request: HistoryRequest) -> bytes | None:  # noqa: ARG002
        """Return a piece of the replica's own history, or None if it is not ready."""
        raise Unimplemented


@frozen
class ReplicaAccess:
    """What one replica grants beyond the replicated settings: backups, logins, super users."""

    backups: Backups | None = None
    local_super: str | None = None
    """The super user in this replica's configuration file; used only if the ensemble has none."""
    begin_login: Callable[[bytes], Login] | None = None
    """Starts a SASL login from its first token. None if SASL is not set up."""
    super_users: frozenset[Id] = frozenset()
    changes_bytes_max: int = CHANGES_BYTES_MAX
    replica: int = 0
    history: UnwrittenChanges | None = None

    def known(self, *shown: Id) -> tuple[Id, ...]:
        """Return the proven identities, with `SUPER` if one of them is a super user."""
        return (SUPER, *shown) if self.super_users.intersection(shown) else shown


NO_ACCESS: Final = ReplicaAccess()


class ReadView:
    """What a read sees: one replica between two operations."""

    def __init__(
        self,
        context: Context,
        watches: WatchTable,
        access: ReplicaAccess,
    ) -> None:
        self.tree = context.tree
        self.store = context.tree.store
        self.sessions = context.sessions
        self.settings = context.settings
        self.recent = context.recent
        self.access_table = context.access
        self.refusals = context.refusals
        self.watches = watches
        self.access = access
        self.forget_marks = context.forget_marks


class Change:
    """The arguments of `Context.report`. Compiled, a tuple would box the numbers."""

    def __init__(self, event: int, path: bytes, acl: bytes, before: bytes, after: bytes) -> None:
        self.event = event
        self.path = path
        self.acl = acl
        self.before = before
        self.after = after


class Context:
    """What a write sees and changes. The machine reuses one object for all writes."""

    def __init__(
        self,
        tree: DataTree,
        sessions: SessionTable,
        settings: Settings,
        budget: Budget,
        recent: RecentChanges,
        replica: int = 0,
    ) -> None:
        self.access = AccessTable(tree, settings.access)
        self.refusals = Refusals(replica)
        self.origin = 0
        """The replica that has proposed the current operation."""
        self.recent = recent
        self.history: UnwrittenChanges | None = None
        self.forget_marks = ForgetMarks(tree)
        self.tree = tree
        """Its zxid and time are those of the current operation."""
        self.sessions = sessions
        self.settings = settings
        self.budget = budget
        self.deleted = self.counted = 0
        """Znodes that this entry has deleted for ended sessions, and read for new quotas."""
        self.has_uncounted = True
        """Whether the table UNCOUNTED may list a new quota whose usage has yet to be counted.
        While this is False, the state machine need not read that table."""
        self.audience: Audience = SILENCE
        self.held: list[Change | ForeignDelete] | None = None
        """During a multi: the changes to report once all its parts have succeeded."""
        self.session_id = 0
        """0 for internal operations."""
        self.identities = b""
        self.opcode = 0
        """The op code of the write being applied; 0 while a configuration entry is applied."""

    def changed(self, event: int, path: bytes, acl: bytes, before: bytes, after: bytes) -> None:
        """Report a znode's change, or buffer it until the current multi commits.

        `before` and `after` are the znode's records, or b"" where the znode does not exist.
        """
        held = self.held
        if held is None:
            self.report(event, path, acl, before, after)
        else:
            held.append(Change(event, path, acl, before, after))

    def deleted_by_other(self, delete: ForeignDelete) -> None:
        """Report such a deletion, or buffer it until the current multi commits."""
        if self.held is None:
            self.audience.deleted_by_other(delete)
        else:
            self.held.append(delete)

    def commit(self, held: list[Change | ForeignDelete]) -> None:
        """Commit the tree's open transaction, and report the buffered changes."""
        self.tree.write_deferred()
        self.tree.commit()
        for each in held:
            if isinstance(each, Change):
                self.report(each.event, each.path, each.acl, each.before, each.after)
            else:
                self.audience.deleted_by_other(each)

    def report(self, event: int, path: bytes, acl: bytes, before: bytes, after: bytes) -> None:
        """Record a change in the recent changes and the history, and trigger its watches."""
        zxid = self.tree.zxid
        if event != _CHILDREN_CHANGED:
            if event == _DELETED and acl != OPEN_ACL:
                self.recent.note_last_acl(path, czxid_of(before), zxid, acl)
            self.recent.add(event, path, zxid, acl if event == _DELETED else after)
            self.record(path, before, after)
        self.audience.changed(event, path, zxid, acl)

    def record(self, path: bytes, before: bytes, after: bytes) -> None:
        """Keep a change in the history, if this replica has one."""
        history = self.history
        if history is not None:
            history.add(self.opcode, self.session_id, self.identities, path, before, after)

    def require(self, needs: int, acl: bytes) -> None:
        """Raise NoAuth unless a znode's ACL grants the writer one of the permissions in `needs`."""
        if acl != OPEN_ACL and not permits(acl, identities_of(self.identities), needs):
            raise NoAuth


Apply = Callable[[Context, int, Fields], bytes]
"""A write: (context, permission needed, the request's fields) -> the reply's body."""

Answer = Callable[[ReadView, Caller, int, bytes], bytes | Slices]
"""A read: (view, caller, permission needed, frame) -> the reply's body, or its generator."""


def require(needs: int, acl: bytes, caller: Caller) -> None:
    """Raise NoAuth unless a znode's ACL grants a connection one of the permissions in `needs`."""
    if acl != OPEN_ACL and not permits(acl, caller.identities, needs):
        raise NoAuth
