"""The state machine: it applies entries and answers reads. All access to the state goes here.

Rules

1. `apply` reads only the entry and the replicated state. Replicas that applied the same entries
   therefore hold the same bytes (`digest`).
2. `apply` handles every write that passes `check`; a ZooKeeperError is that write's result. Any
   other exception must end the replica, whose state can no longer be trusted.
3. A write's *origin* is the replica whose client sent it, in one run of its process (`start`). Each
   origin numbers its writes from 1. The machine accepts only the next number, or 1 from a newer
   start. It skips other writes, without a zxid or a reply. An origin may thus resend freely: no
   write is applied twice or after a gap.
4. Each accepted write takes the next zxid, even if it fails.
5. A write must name its session's current *attachment*, a number that rises with each reconnect. A
   local session, which only one replica knows, writes under attachment 0 and cannot own ephemeral
   znodes.
"""

from collections.abc import Generator, KeysView, Sequence
from itertools import chain
from struct import Struct
from typing import Final

from coord.base import jute
from coord.base.wire.errors import (
    BadArguments,
    SessionExpired,
    SessionMoved,
    Unimplemented,
    ZooKeeperError,
)
from coord.base.wire.numbers import EventType, OpCode
from coord.base.wire.records import Id
from coord.base.wire.requests import DeleteRequest
from coord.core.consensus.configuration import Configuration
from coord.core.operations import batch, quotas
from coord.core.operations.acls import knows_name
from coord.core.operations.context import (
    NO_ACCESS,
    Audience,
    Caller,
    Context,
    ReadView,
    ReplicaAccess,
)
from coord.core.operations.ensemble import configuration_text
from coord.core.operations.grant_checks import check_read, check_write, is_ungranted, rights_of
from coord.core.operations.nodes import DEFERRABLE
from coord.core.operations.queries import foresee, next_slice
from coord.core.operations.request_fields import (
    BODY_AT,
    Fields,
    MultiLayout,
    PairLayout,
    RequestLayout,
    first_path,
)
from coord.core.operations.sessions import Internal, finish_touched
from coord.core.operations.slices import BUDGET, Budget, Slices
from coord.core.operations.table import ANSWERS, APPLIES, GRANTS, LAYOUTS, NEED_NO_SESSION
from coord.core.state import genesis
from coord.core.state.access import TO_WRITE
from coord.core.state.genesis import (
    ACCESS_LEVEL,
    FORGET_LEVEL,
    LEADERS_TIME_LEVEL,
    LOCAL_SESSIONS_LEVEL,
    LONG_WRITES_LEVEL,
    PLACE_LEVEL,
    QUOTAS_LEVEL,
    RESERVATIONS_LEVEL,
    Settings,
)
from coord.core.state.permissions import READ_ACL
from coord.core.state.recent_changes import RecentChanges
from coord.core.state.reservations import ReservationTable
from coord.core.state.sessions import SessionRecord, SessionTable, path_in, reserved_owners
from coord.core.state.store import Store, Table
from coord.core.state.tree import DataTree
from coord.core.state.undeleted_ephemerals import Remains
from coord.core.state.watches import WatchTable

LONG_WRITE_BYTES: Final = 4 << 20
"""A longer write needs format level 10."""
LONG_MULTI_PARTS_MAX: Final = 20_000
"""A multi is one step. With more parts, a longer one could outlast the election timeout."""
_ORIGIN: Final = Struct(">IQ")
_PLACE: Final = int(OpCode.PLACE)
_LEVELS: Final = {
    _PLACE: PLACE_LEVEL,
    int(OpCode.INTRODUCE): ACCESS_LEVEL,
    int(OpCode.CHANGE_USER): ACCESS_LEVEL,
    int(OpCode.FORGET): FORGET_LEVEL,
    int(OpCode.RESERVE): RESERVATIONS_LEVEL,
    int(OpCode.CHANGE_RESERVATION): RESERVATIONS_LEVEL,
}
"""Maps each write that coord adds to ZooKeeper's protocol to the format level that it requires."""
_CLOSE_SESSION: Final = int(OpCode.CLOSE_SESSION)
_MULTI: Final = int(OpCode.MULTI)
_SWEEP: Final = int(Internal.SWEEP)
_TARGET: Final = PairLayout(DeleteRequest)
"""Parses the path of a delete, setACL or reservation request. Each starts with a path and an
int."""
# Aliases: compiled code finds a Final of its own module without a lookup.
_DEFERRABLE: Final = DEFERRABLE
_ANSWERS: Final = ANSWERS
_APPLIES: Final = APPLIES
_GRANTS: Final = GRANTS
_LAYOUTS: Final = LAYOUTS
_NEED_NO_SESSION: Final = NEED_NO_SESSION


class StateMachine:
    """One replica's state and its clients' watches. An installed snapshot gets a new machine."""

    def __init__(
        self,
        store: Store,
        watches: WatchTable | None = None,
        budget: Budget = BUDGET,
        access: ReplicaAccess = NO_ACCESS,
    ) -> None:
        self.store = store
        self.watches = WatchTable() if watches is None else watches
        self._tree = tree = DataTree(store)
        self._sessions = SessionTable(tree)
        self.reservations = ReservationTable(tree)
        self.large_ending = self._sessions.large.sessions
        """The ended sessions whose znodes are deleted in several entries."""
        self.partly_deleted = self._sessions.partial.sessions
        """Those among them that have lost a part of their znodes."""
        self._origins: dict[int, tuple[int, int]] = {
            key[0]: _ORIGIN.unpack(value[4:]) for key, value in store.rows(Table.ORIGINS)
        }
        settings = genesis.settings_of(tree)
        quotas.begin(tree, settings.format_level)
        self.recent = recent = RecentChanges(tree.zxid, access.changes_bytes_max)
        self._context = Context(tree, self._sessions, settings, budget, recent, access.replica)
        self._view = ReadView(self._context, self.watches, access)
        self.access = self._context.access
        self.refusals = self._context.refusals
        self.forget_marks = self._context.forget_marks
        self._context.history = access.history
        if access.history is not None:
            access.history.follow(tree)

    def known(self, shown: tuple[Id, ...]) -> tuple[Id, ...]:
        """Return the identities of a client whose certificate shows these."""
        return self._view.access.known(*shown)

    def knows_name(self, name: str) -> bool:
        """Tell whether a user or a super user logs in with this name."""
        return knows_name(self._view, name)

    # Entries of the log.

    def configure(self, payload: bytes, time_ms: int, audience: Audience | None = None) -> None:
        """Apply a configuration entry. The first one creates the initial znodes.

        A later one takes a zxid, because it changes /zookeeper/config.
        """
        tree = self._tree
        configuration = Configuration.decode(payload)
        if configuration.ends_change:
            return  # it repeats the configuration before it
        settings = jute.decode_all(Settings, configuration.settings)
        tree.time_ms = max(tree.time_ms, time_ms)
        if not tree.node_count:
            genesis.found(tree, settings)
        else:
            tree.zxid += 1
            genesis.put_settings(tree, settings)
        before = self._view.settings.format_level
        self._view.settings = self._context.settings = genesis.settings_of(tree)
        self.access.set_mode(settings.access)
        if before < QUOTAS_LEVEL:
            self._context.counted = 0
            quotas.count_all(self._context)
        text = configuration_text(configuration, tree.zxid, settings)
        old = tree.node(genesis.CONFIG_PATH) or b""
        genesis.put_configuration(tree, text)
        tree.save()
        if audience is not None:
            self._context.audience = audience
            self._context.opcode = 0
            changed = int(EventType.NODE_DATA_CHANGED)
            record = tree.node(genesis.CONFIG_PATH) or b""
            self._context.changed(changed, genesis.CONFIG_PATH, READ_ACL, old, record)

    def apply(self, payload: bytes, audience: Audience, *, goes_on: bool = False) -> None:
        """Apply an entry of writes, and report each one's effects to the audience.

        `goes_on`: the payload is a later piece of a split entry, and shares its limit on work.
        """
        tree = self._tree
        context = self._context
        if not goes_on:
            context.deleted = context.counted = 0
        time_ms = batch.time_of(payload)
        if time_ms > tree.time_ms or context.settings.format_level >= LEADERS_TIME_LEVEL:
            tree.time_ms = time_ms
        context.audience = audience
        for bundle in batch.bundles_of(payload):
            first = self._first_accepted(bundle)
            if first is not None:
                self._apply_bundle(payload, bundle, first)
        tree.save()
        audience.entry_applied()

    def skip_to(self, zxid: int) -> None:
        """Count the writes up to this zxid as applied: for the history, never for a replica."""
        self._tree.zxid = zxid

    def _first_accepted(self, bundle: batch.Bundle) -> int | None:
        start, last = self._origins.get(bundle.replica, (0, 0))
        if bundle.start < start:
            return None
        due = last + 1 if bundle.start == start else 1
        return due if bundle.first <= due < bundle.first + bundle.size else None

    def _apply_bundle(self, payload: bytes, bundle: batch.Bundle, first: int) -> None:  # noqa: PLR0915
        # Every write passes through this loop. It stays one function to avoid a call per write.
        tree = self._tree
        context = self._context
        attachments = self._sessions.attachments
        audience = context.audience
        replica = bundle.replica
        start = bundle.start
        n = bundle.first
        end = bundle.at
        context.origin = replica
        known = -1  # the op code whose lookups are cached: op codes mostly repeat
        is_deferrable = False
        while end < bundle.end:
            session, attachment, identities, opcode, at, end = batch.operation_at(payload, end)
            if n < first:
                n += 1
                continue
            tree.zxid += 1
            context.session_id = session
            context.identities = identities
            if opcode != known:
                apply, needs, layout = _APPLIES[opcode]
                known = opcode
                is_deferrable = opcode in _DEFERRABLE
                context.opcode = opcode
                grant = _GRANTS[opcode]
                is_of_a_client = opcode not in _NEED_NO_SESSION
            if not is_deferrable and (tree.deferred or tree.usage):
                tree.write_deferred()
            try:
                if attachments.get(session) != attachment and is_of_a_client:
                    self._demand_local(session, attachment, opcode)
                fields = layout.fields(payload, at)
                if self.access.is_used and is_of_a_client:
                    check_write(context, grant, opcode, fields)
                if self.partly_deleted:
                    self._finish_touched(opcode, fields)
                body = apply(context, needs, fields)
                error = 0
            except ZooKeeperError as failure:
                body = b""
                error = failure.code
            audience.write_applied(replica, start, n, tree.zxid, error, body)
            n += 1
        self._origins[replica] = start, n - 1
        tree.put_row(Table.ORIGINS, replica.to_bytes(1, "big"), _ORIGIN.pack(start, n - 1))

    def _finish_touched(self, opcode: int, fields: Fields) -> None:
        """Delete ended sessions' leftover ephemeral znodes that this write would touch.

        The op code is switched so that the history does not attribute the deletes to the writer.
        """
        self._context.opcode = _SWEEP
        finish_touched(self._context, opcode, fields)
        self._context.opcode = opcode

    def _demand_local(self, session: int, attachment: int, opcode: int) -> None:
        """Raise SessionMoved or SessionExpired, unless the writer is a local session (rule 5)."""
        if session in self._sessions.attachments:
            raise SessionMoved
        knows_local = self.settings.format_level >= LOCAL_SESSIONS_LEVEL
        if attachment or opcode == _CLOSE_SESSION or not knows_local:
            raise SessionExpired

    # Requests of clients.

    def check(self, opcode: int, frame: bytes) -> None:
        """Raise the error of a write that must not be proposed (rule 2)."""
        layout = _LAYOUTS.get(opcode)
        if layout is None or (opcode >= _PLACE and self.settings.format_level < _LEVELS[opcode]):
            raise Unimplemented
        if len(frame) > LONG_WRITE_BYTES:
            self._check_long(layout, frame)
        layout.end(frame, BODY_AT)

    def _check_long(self, layout: RequestLayout, frame: bytes) -> None:
        if self.settings.format_level < LONG_WRITES_LEVEL:
            raise BadArguments(
                f"a write may have {LONG_WRITE_BYTES} bytes at most until all members are upgraded:"
                " write less at once, or upgrade coord on every replica"
            )
        if isinstance(layout, MultiLayout):
            for count, _ in enumerate(layout.parts(frame, BODY_AT)):
                if count == LONG_MULTI_PARTS_MAX:
                    raise BadArguments(
                        f"a multi of over {LONG_WRITE_BYTES} bytes may have {count} parts at"
                        " most: split it into smaller ones"
                    )

    def lacks_grant(self, caller: Caller, opcode: int, frame: bytes) -> bool:
        """Predict from the current grants whether closed access will reject a validated write."""
        rights = rights_of(self.access, caller)
        if rights.is_super:
            return False
        grant: int = _GRANTS[opcode]
        if grant == TO_WRITE and rights.is_known_writable(first_path(frame, BODY_AT)):
            return False  # fast path: no need to parse the rest of the request
        fields = _LAYOUTS[opcode].fields(frame, BODY_AT)
        if opcode != _MULTI:
            return is_ungranted(self._tree, rights, grant, opcode, fields)
        return any(
            is_ungranted(self._tree, rights, _GRANTS[part], part, its) for part, its in fields
        )

    def answer(self, caller: Caller, opcode: int, frame: bytes) -> bytes | Slices:
        """Return the body of the reply to a read, or its generator; or raise its error."""
        try:
            answer, needs = _ANSWERS[opcode]
        except KeyError:
            raise Unimplemented from None
        self._tree.write_deferred()  # the callback of a write may read in the middle of an entry
        if self.access.is_used:
            check_read(self._view, caller, _GRANTS[opcode], frame)
        return answer(self._view, caller, needs, frame)

    def foresee(self, frame: bytes, written: int) -> int:
        """Estimate the size of the reply to a read that follows writes of up to `written` bytes."""
        self._tree.write_deferred()
        return foresee(self._view, frame, written)

    def size_of_target(self, frame: bytes) -> int:
        """Return the stored size of the znode that a write targets; 0 if it does not exist."""
        record = self._tree.node(_TARGET.pair(frame, BODY_AT)[0])
        return 0 if record is None else len(record)

    # What the replica asks.

    @property
    def settings(self) -> Settings:
        """The replicated settings."""
        return self._view.settings

    @property
    def configuration_version(self) -> int:
        """The version in /zookeeper/config."""
        return genesis.configuration_version(self._tree)

    @property
    def is_founded(self) -> bool:
        """Whether a configuration was applied. Before that, there is no znode."""
        return self._tree.node_count > 0

    @property
    def zxid(self) -> int:
        """Number of the last operation applied."""
        return self._tree.zxid

    @property
    def time_ms(self) -> int:
        """Time of the last entry applied."""
        return self._tree.time_ms

    @property
    def digest(self) -> int:
        """What two replicas that applied the same entries must agree on."""
        return self._tree.digest

    @property
    def node_count(self) -> int:
        """Number of znodes; ZooKeeper reports one more, since it counts the root twice."""
        return self._tree.node_count

    @property
    def ephemeral_count(self) -> int:
        """Number of ephemeral znodes."""
        return self._tree.ephemeral_count

    @property
    def data_bytes(self) -> int:
        """Bytes of all paths and data: ZooKeeper's approximate_data_size."""
        return self._tree.data_bytes

    @property
    def session_table(self) -> SessionTable:
        """The sessions, for reading only."""
        return self._sessions

    @property
    def session_count(self) -> int:
        """Number of live sessions."""
        return self._sessions.living_count

    @property
    def expirable(self) -> KeysView[int]:
        """The ids of all sessions that can expire, including those kept to refuse late writes."""
        return self._sessions.attachments.keys()

    @property
    def ending(self) -> dict[int, bytes]:
        """The ended sessions that still have ephemeral znodes, which the leader must delete."""
        return self._sessions.ending

    def remains_now(self) -> Remains:
        """Return what `large_ending` still own; also in the middle of an entry."""
        self._tree.write_deferred()
        return self._sessions.large

    def counting(self) -> quotas.Counting | None:
        """Return a generator that counts the usage of large new quotas; None if there are none."""
        context = self._context
        if context.has_uncounted:
            context.has_uncounted = next(self.store.rows(Table.UNCOUNTED), None) is not None
        return quotas.counting(context) if context.has_uncounted else None

    def session(self, session_id: int) -> SessionRecord | None:
        """Return a session's attachment and timeout; None if it is over or unknown."""
        return self._sessions.get(session_id)

    def ephemerals(
        self, *, of_reservations: bool = True, first: Sequence[int] = ()
    ) -> Generator[tuple[int, list[bytes]]]:
        """Yield each session, and then each reservation, with the paths of its ephemeral znodes.

        Each session comes at least once, a large one in several slices. Entries may be applied
        between steps. The sessions in `first` come first. The caller must close the generator.
        """
        living = set(self._sessions.living())
        ahead = [each for each in first if each in living]
        reserved = reserved_owners(self.store) if of_reservations else ()
        for session_id in chain(ahead, sorted(living.difference(ahead)), reserved):
            listing = self._sessions.ephemeral_listing(session_id)
            try:
                yield session_id, [path_in(row) for row in next_slice(listing)]
                while rows := next_slice(listing):
                    yield session_id, [path_in(row) for row in rows]
            finally:
                listing.close()

    def origin(self, replica: int) -> tuple[int, int]:
        """Return (start, n) of a replica's last applied write; (0, 0) when there is none."""
        return self._origins.get(replica, (0, 0))
