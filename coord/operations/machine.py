"""The state machine: what an entry does, and what a read answers. The only doors to the state.

Rules

1. `apply` reads the entry and the replicated state and nothing else, so all replicas that applied
   the same entries hold the same bytes (`digest`).
2. `apply` is total for whatever `check` lets through: what is wrong with a write is its result. Any
   other exception means that this replica can no longer be trusted, and must end it.
3. A write is accepted when it is the next of its origin (replica, start, n): n follows the last
   one, or a newer start begins with 1. All else is skipped: no zxid, no reply. So an origin may
   send again what may be lost, and nothing is done twice, or after a gap.
4. Each accepted write takes the next zxid, also when it fails.
5. A write counts only under its session's current attachment. A session that one replica knows
   alone has none: it writes under attachment 0, and owns nothing.
"""

from collections.abc import Callable, Generator, Iterator, KeysView
from struct import Struct
from typing import Final

from coord import jute
from coord.consensus.configuration import Configuration
from coord.operations import batch, quotas
from coord.operations.context import Audience, Backups, Caller, Context, Login, ReadView
from coord.operations.ensemble import configuration_text
from coord.operations.layout import BODY_AT, PairLayout
from coord.operations.nodes import UNSETTLED
from coord.operations.queries import foresee, next_slice
from coord.operations.slices import BUDGET, Budget, Slices
from coord.operations.table import ANSWERS, APPLIES, LAYOUTS, NEED_NO_SESSION
from coord.state import genesis, reaping
from coord.state.genesis import SEVENTH_RULES, Settings
from coord.state.permissions import READ_ACL
from coord.state.sessions import SessionRecord, SessionTable, path_in
from coord.state.store import Store, Table
from coord.state.tree import DataTree
from coord.state.watches import WatchTable
from coord.wire.errors import SessionExpired, SessionMoved, Unimplemented, ZooKeeperError
from coord.wire.numbers import EventType, OpCode
from coord.wire.records import Id
from coord.wire.requests import DeleteRequest

_ORIGIN: Final = Struct(">IQ")
"""start, n"""
_PLACE: Final = int(OpCode.PLACE)
_CLOSE_SESSION: Final = int(OpCode.CLOSE_SESSION)
_TARGET: Final = PairLayout(DeleteRequest)
"""A setACL begins so, too: with a path and a number."""
# The tables again: compiled code finds what is final in its own module without a search.
_UNSETTLED: Final = UNSETTLED
_ANSWERS: Final = ANSWERS
_APPLIES: Final = APPLIES
_LAYOUTS: Final = LAYOUTS
_NEED_NO_SESSION: Final = NEED_NO_SESSION


class StateMachine:
    """The replicated state of one replica, and the watches of its own clients.

    A store that comes from a snapshot gets a new machine; the old one goes with its watches.
    """

    def __init__(
        self, store: Store, watches: WatchTable | None = None, budget: Budget = BUDGET
    ) -> None:
        self.store = store
        self.watches = WatchTable() if watches is None else watches
        self._tree = tree = DataTree(store)
        self._sessions = SessionTable(tree)
        self._origins: dict[int, tuple[int, int]] = {
            key[0]: _ORIGIN.unpack(value[4:]) for key, value in store.rows(Table.ORIGINS)
        }
        settings = genesis.settings_of(tree)
        quotas.begin(tree, settings.format_level)
        self._view = ReadView(store, tree, self._sessions, self.watches, settings)
        self._context = Context(tree, self._sessions, settings, budget)

    def offer_backups(self, backups: Backups) -> None:
        """Let clients take backups from now on."""
        self._view.backups = backups

    def know_super(self, digest: str | None, others: frozenset[Id] = frozenset()) -> None:
        """Take this one for the super user here, as long as the ensemble has none; and others."""
        self._view.local_super = digest
        self._view.super_users = others

    def known(self, shown: tuple[Id, ...]) -> tuple[Id, ...]:
        """Return the identities of who has shown these by a certificate."""
        return self._view.known(*shown)

    def admit_logins(self, begin: Callable[[bytes], Login] | None) -> None:
        """Let clients log in by SASL from now on; None: nobody can."""
        self._view.begin_login = begin

    # Entries of the log.

    def configure(self, payload: bytes, time_ms: int, audience: Audience | None = None) -> None:
        """Apply a configuration entry; the first one founds the tree.

        A later one takes a zxid: the znode that shows the configuration changes.
        """
        tree = self._tree
        configuration = Configuration.decode(payload)
        if configuration.ends_change:
            return  # it says nothing new
        settings = jute.decode_all(Settings, configuration.settings)
        tree.time_ms = max(tree.time_ms, time_ms)
        if not tree.node_count:
            genesis.found(tree, settings)
        else:
            tree.zxid += 1
            genesis.put_settings(tree, settings)
        before = self._view.settings.format_level
        self._view.settings = self._context.settings = genesis.settings_of(tree)
        if before < SEVENTH_RULES:
            self._context.counted = 0
            quotas.count_all(self._context)
        text = configuration_text(configuration, tree.zxid, settings)
        genesis.put_configuration(tree, text)
        tree.save()
        if audience is not None:
            changed = EventType.NODE_DATA_CHANGED
            audience.changed(changed, genesis.CONFIG_PATH, tree.zxid, READ_ACL)

    def apply(self, payload: bytes, audience: Audience, *, goes_on: bool = False) -> None:
        """Apply an operations entry, telling the audience what each operation did.

        `goes_on`: it is a later piece of an entry that was cut up, and shares its budget.
        """
        tree, context = self._tree, self._context
        if not goes_on:
            context.deleted = context.counted = 0
        time_ms = batch.time_of(payload)
        if time_ms > tree.time_ms or context.settings.format_level >= SEVENTH_RULES:
            tree.time_ms = time_ms
        context.audience = audience
        for bundle in batch.bundles_of(payload):
            first = self._first_accepted(bundle)
            if first is not None:
                self._apply_bundle(payload, bundle, first)
        tree.save()

    def skip_to(self, zxid: int) -> None:
        """Count the writes up to this zxid as applied: for `coord.history`, never for a replica."""
        self._tree.zxid = zxid

    def _first_accepted(self, bundle: batch.Bundle) -> int | None:
        """Return the first write of a bundle that is not to be skipped, if there is one."""
        start, last = self._origins.get(bundle.replica, (0, 0))
        if bundle.start < start:
            return None
        due = last + 1 if bundle.start == start else 1
        return due if bundle.first <= due < bundle.first + bundle.size else None

    def _apply_bundle(self, payload: bytes, bundle: batch.Bundle, first: int) -> None:
        tree, context = self._tree, self._context
        attachments, audience = self._sessions.attachments, context.audience
        replica, start, n = bundle.replica, bundle.start, bundle.first
        end = bundle.at
        known, may_wait = -1, False  # the last op code: most often they are all of a kind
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
                known, may_wait = opcode, opcode in _UNSETTLED
            if not may_wait and (tree.unsettled or tree.usage):
                tree.settle()
            try:
                if attachments.get(session) != attachment and opcode not in _NEED_NO_SESSION:
                    self._demand_local(session, attachment, opcode)
                body, error = apply(context, needs, layout.fields(payload, at)), 0
            except ZooKeeperError as failure:
                body, error = b"", failure.code
            audience.settled(replica, start, n, tree.zxid, error, body)
            n += 1
        self._origins[replica] = start, n - 1
        tree.put_row(Table.ORIGINS, bytes([replica]), _ORIGIN.pack(start, n - 1))

    def _demand_local(self, session: int, attachment: int, opcode: int) -> None:
        """Raise why a session may not write, unless one replica knows it alone (rule 5)."""
        if session in self._sessions.attachments:
            raise SessionMoved
        knows_local = self.settings.format_level >= SEVENTH_RULES
        if attachment or opcode == _CLOSE_SESSION or not knows_local:
            raise SessionExpired

    # Requests of clients.

    def check(self, opcode: int, frame: bytes) -> None:
        """Raise what makes a write impossible to propose: what passes can be applied."""
        layout = _LAYOUTS.get(opcode)
        if layout is None or (opcode == _PLACE and self.settings.format_level < SEVENTH_RULES):
            raise Unimplemented
        layout.end(frame, BODY_AT)

    def answer(self, caller: Caller, opcode: int, frame: bytes) -> bytes | Slices:
        """Return the body of the reply to a read, or what builds it; or raise its error."""
        try:
            answer, needs = _ANSWERS[opcode]
        except KeyError:
            raise Unimplemented from None
        self._tree.settle()  # an operation of the entry that is being applied may let this pass
        return answer(self._view, caller, needs, frame)

    def foresee(self, frame: bytes, written: int) -> int:
        """Return about how long the answer to a read would be.

        `written`: the longest data that may be written before it is answered.
        """
        self._tree.settle()
        return foresee(self._view, frame, written)

    def size_of_target(self, frame: bytes) -> int:
        """Return how long the record is of the node that a delete or a setACL names; 0: none."""
        record = self._tree.node(_TARGET.pair(frame, BODY_AT)[0])
        return 0 if record is None else len(record)

    # What the replica asks.

    @property
    def settings(self) -> Settings:
        """The replicated settings."""
        return self._view.settings

    @property
    def configuration_version(self) -> int:
        """Version of the configuration, as /zookeeper/config tells it."""
        return genesis.configuration_version(self._tree)

    @property
    def is_founded(self) -> bool:
        """Whether a configuration was applied; before, there is no znode."""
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
    def session_count(self) -> int:
        """Number of sessions that live."""
        return self._sessions.living_count

    def sessions(self) -> Iterator[int]:
        """Go through the ids of all sessions that live."""
        return self._sessions.living()

    @property
    def expirable(self) -> KeysView[int]:
        """Ids of all sessions that can expire: also of those that are barred until then."""
        return self._sessions.attachments.keys()

    @property
    def ending(self) -> dict[int, bytes]:
        """By id, the sessions that are over and still have ephemeral nodes, for SWEEP."""
        return self._sessions.ending

    def counting(self) -> quotas.Counting | None:
        """Return what counts for the quotas that wait for it, for COUNTED; None: none does."""
        context = self._context
        if context.has_uncounted:
            context.has_uncounted = next(self.store.rows(Table.UNCOUNTED), None) is not None
        return quotas.counting(context) if context.has_uncounted else None

    def session(self, session_id: int) -> SessionRecord | None:
        """Return a session's attachment and timeout, or None when it is over or never was."""
        return self._sessions.get(session_id)

    def ephemerals(self) -> Generator[tuple[int, list[bytes]], None, None]:
        """Go through all sessions and the paths of their ephemeral nodes, for administrators.

        A session with many comes several times, one with none once. Operations may be applied
        meanwhile. Close the iterator when it is not used up.
        """
        for session_id in sorted(self._sessions.living()):
            listing = self._sessions.ephemeral_listing(session_id)
            try:
                rows = next_slice(listing)
                yield session_id, [path_in(row) for row in rows]
                while rows := next_slice(listing):
                    yield session_id, [path_in(row) for row in rows]
            finally:
                listing.close()

    def origin(self, replica: int) -> tuple[int, int]:
        """Return (start, n) of the last write applied of a replica; (0, 0) when there is none."""
        return self._origins.get(replica, (0, 0))

    def reapable(
        self,
        latest_ms: int,
        limit: int,
        age_of: reaping.AgeOf | None = None,
        *,
        emptied: bool = True,
    ) -> list[tuple[bytes, int, int]]:
        """Return (path, mzxid, pzxid) of at most `limit` nodes whose time has come, for REAP."""
        return reaping.reapable(self._view.store, latest_ms, limit, age_of, emptied=emptied)
