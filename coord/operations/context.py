"""What operations are given, and whom they tell what they did."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Hashable
from typing import Final

from mypy_extensions import mypyc_attr

from coord.frozen import define
from coord.operations.layout import Fields
from coord.operations.slices import Budget, Slices
from coord.state.genesis import Settings
from coord.state.permissions import SUPER, identities_of, permits
from coord.state.record import OPEN_ACL
from coord.state.sessions import SessionTable
from coord.state.store import Store
from coord.state.tree import DataTree
from coord.state.watches import WatchTable
from coord.wire.errors import NoAuth
from coord.wire.records import Id
from coord.wire.requests import EntriesReply


@mypyc_attr(allow_interpreted_subclasses=True)
class Audience(ABC):
    """Who hears what an entry does, while it is applied.

    For each operation: first every `changed`, then `ended`, `swept` or `session_attached`, then
    `settled`.
    """

    @abstractmethod
    def changed(self, event: int, path: bytes, zxid: int, acl: bytes) -> None:
        """Tell of one trigger of watches: an `EventType`, and the ACL that says who may know."""

    @abstractmethod
    def over_quota(self, path: bytes, what: str, limit: int, *, is_refused: bool) -> None:
        """Tell of more znodes or bytes at a path than its limit; refused: there would be."""

    @abstractmethod
    def ended(self, session_id: int) -> None:
        """Tell that a session is closed or expired."""

    @abstractmethod
    def swept(self, session_id: int) -> None:
        """Tell that the last ephemeral node is gone of a session whose end had left some."""

    @abstractmethod
    def session_attached(self, session_id: int, attachment: int) -> None:
        """Tell that a session began, or has a newer attachment: older connections are cut."""

    @abstractmethod
    def settled(self, replica: int, start: int, n: int, zxid: int, error: int, body: bytes) -> None:
        """Tell the outcome of write `n` of an origin: 0 and the reply's body, or an error."""


@mypyc_attr(allow_interpreted_subclasses=True)
class Login(ABC):
    """A client that proves by SASL who it is, step by step."""

    @abstractmethod
    def step(self, token: bytes) -> tuple[bytes | None, str | None]:
        """Return what to answer, and the user's name once it is proved; raises AuthFailed."""
        raise NotImplementedError


@define(eq=False)
class Caller:
    """The connection that asks something; its owner changes the fields as the client does."""

    session_id: int
    """Its session."""
    identities: tuple[Id, ...]
    """Who the client is: the address, and what auth added."""
    watcher: Hashable
    """What its watches are registered under."""
    deliver: Callable[[int, bytes, int], None]
    """Queues an event for the client: event type, path, zxid (-1 when it is made up for)."""
    login: Login | None = None
    """What it has begun to prove."""


@mypyc_attr(allow_interpreted_subclasses=True)
class Backups(ABC):
    """Who takes backups of a replica's tree."""

    @abstractmethod
    def piece(self, caller: Caller, number: int, *, is_super: bool) -> bytes | None:
        """Return the next piece for a client; None: not ready yet. Raises ZooKeeperError.

        One who is not the super user gets no further than to what is not for it.
        """
        raise NotImplementedError

    @abstractmethod
    def entries(self, after: int, rehearsed_s: int = 0) -> EntriesReply:
        """Return the next applied entries of the log; raises BadArguments when they are gone."""
        raise NotImplementedError


@define(eq=False)
class ReadView:
    """What a read sees: one replica between two operations."""

    store: Store
    """The nodes."""
    tree: DataTree
    """Their counts."""
    sessions: SessionTable
    """The sessions."""
    watches: WatchTable
    """The watches of this replica."""
    settings: Settings
    """The replicated settings."""
    backups: Backups | None = None
    """Who takes backups; None: nobody here."""
    local_super: str | None = None
    """The super user by this replica's own file: is one here while the ensemble has none."""
    begin_login: Callable[[bytes], Login] | None = None
    """Begins one by SASL, by its first token; None: nobody can here."""
    super_users: frozenset[Id] = frozenset()
    """Who else is a super user at this replica, by certificate or login."""

    def known(self, *shown: Id) -> tuple[Id, ...]:
        """Return who a client has proved to be; with a super user that is `SUPER`, too."""
        return (SUPER, *shown) if self.super_users.intersection(shown) else shown


class Silence(Audience):
    """An audience that hears nothing: until the first entry comes, and for who only counts."""

    def changed(self, event: int, path: bytes, zxid: int, acl: bytes) -> None:
        """Ignore it."""

    def over_quota(self, path: bytes, what: str, limit: int, *, is_refused: bool) -> None:
        """Ignore it."""

    def ended(self, session_id: int) -> None:
        """Ignore it."""

    def swept(self, session_id: int) -> None:
        """Ignore it."""

    def session_attached(self, session_id: int, attachment: int) -> None:
        """Ignore it."""

    def settled(self, replica: int, start: int, n: int, zxid: int, error: int, body: bytes) -> None:
        """Ignore it."""


SILENCE: Final[Audience] = Silence()


Change = tuple[int, bytes, int, bytes]
"""What `Audience.changed` is told."""


class Context:
    """What a write sees and changes; one object serves all, field by field."""

    def __init__(
        self, tree: DataTree, sessions: SessionTable, settings: Settings, budget: Budget
    ) -> None:
        self.tree = tree
        """The nodes; its zxid and time are those of this operation."""
        self.sessions = sessions
        """The sessions."""
        self.settings = settings
        """The replicated settings."""
        self.budget = budget
        """What an entry may do beside what it names."""
        self.deleted = self.counted = 0
        """How much of that this entry has used: for sessions that end, for quotas that begin."""
        self.has_uncounted = True
        """False: the table UNCOUNTED is known to be empty."""
        self.audience: Audience = SILENCE
        """Who is told what happened."""
        self.held: list[Change] | None = None
        """In a multi: the changes that nobody is told before all is done."""
        self.session_id = 0
        """Who writes; 0 for internal operations."""
        self.identities = b""
        """The identities of its connection, as they travel."""

    def changed(self, event: int, path: bytes, zxid: int, acl: bytes) -> None:
        """Tell the audience of a change, as soon as it stands."""
        held = self.held
        if held is None:
            self.audience.changed(event, path, zxid, acl)
        else:
            held.append((event, path, zxid, acl))

    def require(self, needs: int, acl: bytes) -> None:
        """Raise NoAuth unless the ACL of a node permits it."""
        if acl != OPEN_ACL and not permits(acl, identities_of(self.identities), needs):
            raise NoAuth


Apply = Callable[[Context, int, Fields], bytes]
"""What a write does: context, permission needed, the request's fields -> the reply's body."""

Answer = Callable[[ReadView, Caller, int, bytes], bytes | Slices]
"""What a read does: view, who asks, permission needed, frame -> the reply's body, or what builds it
step by step."""


def require(needs: int, acl: bytes, caller: Caller) -> None:
    """Raise NoAuth unless the ACL of a node permits it to a connection."""
    if acl != OPEN_ACL and not permits(acl, caller.identities, needs):
        raise NoAuth
