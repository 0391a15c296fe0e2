"""Reservations: lock contenders that expire after a TTL instead of with a session.

Rules

1. A reservation's znodes are ephemeral, with an owner that is no session. One write creates them
   all, and one deletes them all. In between they stay: a waiter that has seen the deletion of its
   blocker takes the lock without listing the queue again.
2. A reservation never expires early. The leader advances a replicated clock with ELAPSE writes,
   each by at most the real time since the previous measurement. An ELAPSE starts only the TTLs of
   writes that were applied before its own measurement.
3. A renewal never shortens a reservation, because an older one may arrive late. It never creates a
   reservation, and never revives one that is over.
4. A key has one reservation at a path, so every request may be repeated.
5. The servers grant a reservation only in an empty queue. Otherwise its client, which knows the
   contenders of all libraries, waits for its turn, and renews a short TTL until then.
6. A *block* is a client's `with` block. While one uses the reservation and has not timed out, no
   other block may enter or release it. Each block that enters raises the version of the first
   znode, so the conditional writes of earlier blocks fail.
7. A waiter counts how often it has asked. A WITHDRAW names that count, so it fails if the waiter
   has been granted, or has asked again through any client.
"""

from typing import Final

from coord.base import jute
from coord.base.wire.errors import BadArguments, ZooKeeperError
from coord.base.wire.numbers import CreateFlag, EventType
from coord.base.wire.reservations import (
    DATA_BYTES_MAX,
    PATH_BYTES_MAX,
    TIME_MS_MAX,
    Act,
    GetReservationRequest,
    ReservationReply,
    Stage,
    owner_of,
    seal_of,
)
from coord.core.operations import nodes
from coord.core.operations.context import Caller, Change, Context, ForeignDelete, ReadView
from coord.core.operations.queries import readable
from coord.core.operations.request_fields import BODY_AT, Fields, RequestLayout
from coord.core.state import record as znode
from coord.core.state.genesis import GRANT_EVENTS_LEVEL, WITHDRAWAL_LEVEL
from coord.core.state.paths import ROOT, is_path
from coord.core.state.record import STAT_SIZE, NodeKind, new_head
from coord.core.state.reservations import DUE, PENDING, ReservationRow, ReservationTable
from coord.core.state.tree import DataTree

STARTED_AT_ONCE: Final = 500
ENDED_AT_ONCE: Final = 100
BYTES_AT_ONCE: Final = 4 << 20
"""These three limits bound the work of one ELAPSE. Changing them requires a new format level."""

_OVER: Final = jute.encode(ReservationReply(Stage.OVER))
_REFUSED: Final = jute.encode(ReservationReply(Stage.REFUSED))
_NO_DATA: Final = bytes(4)
_ACTS: Final = frozenset(Act)
_GET: Final = RequestLayout(GetReservationRequest)


def reserve(context: Context, needs: int, fields: Fields) -> bytes:
    """Create a reservation, or renew it if one exists for this path and key."""
    path, data, acl, key, time_ms, wait_ms = fields
    is_too_long = len(path) > PATH_BYTES_MAX or len(data) - 4 > DATA_BYTES_MAX
    if is_too_long or path == ROOT or not (is_path(path) and _are_valid_ttls(time_ms, wait_ms)):
        raise BadArguments
    tree = context.tree
    table = ReservationTable(context.tree)
    seal = seal_of(path, key)
    row = table.get(owner_of(seal))
    if row is None:
        parent = tree.node(path)
        is_first = parent is None or not znode.children_of(parent)
        if parent is not None:
            context.require(needs, znode.acl_of(parent))
        if not (is_first or wait_ms):
            return _REFUSED
        number = 0 if parent is None else znode.creates_of(parent)
        stage = Stage.HELD if is_first else Stage.WAITING
        row = ReservationRow(path, seal, tree.zxid, number, stage, time_ms)
        _create(context, needs, row, data, acl)
        _count_ask(context, row)
        table.add(row, time_ms if is_first else wait_ms)
    elif row.seal != seal or row.stage == Stage.OVER:
        return _OVER
    else:
        row.time_ms = time_ms
        _count_ask(context, row)
        table.extend(row, time_ms if row.stage == Stage.HELD else wait_ms)
    return _reply(tree, row)


def _count_ask(context: Context, row: ReservationRow) -> None:
    if row.stage == Stage.WAITING and context.settings.format_level >= WITHDRAWAL_LEVEL:
        row.count_ask()


def _is_act(context: Context, act: int) -> bool:
    if act == Act.WITHDRAW:
        return context.settings.format_level >= WITHDRAWAL_LEVEL
    return act in _ACTS


def _are_valid_ttls(one_ms: int, other_ms: int) -> bool:
    return 0 <= one_ms <= TIME_MS_MAX and 0 <= other_ms <= TIME_MS_MAX


def _create(context: Context, needs: int, row: ReservationRow, data: bytes, acl: bytes) -> None:
    """Create all znodes of a reservation and their missing parent, or nothing."""
    tree = context.tree
    held: list[Change | ForeignDelete] = []
    undo_log = tree.begin()
    context.held = held
    try:
        if tree.node(row.path) is None:
            nodes.create_container(context, needs, [row.path, _NO_DATA, acl, CreateFlag.CONTAINER])
        nodes.create_owned(context, needs, row.paths, data, acl, owner_of(row.seal))
    except ZooKeeperError:
        tree.roll_back(undo_log)
        raise
    finally:
        context.held = None
    context.commit(held)


def change(context: Context, _needs: int, fields: Fields) -> bytes:
    """Grant, renew or end a reservation. The secret key authorizes this, so no ACL is checked."""
    path, key, token, act, time_ms, block, block_ms = fields
    if not _is_act(context, act) or not _are_valid_ttls(time_ms, block_ms):
        raise BadArguments
    tree = context.tree
    table = ReservationTable(context.tree)
    seal = seal_of(path, key)
    row = table.get(owner_of(seal))
    if row is None or (row.seal, row.path) != (seal, path) or not _is_active(row, token):
        return _OVER
    if act == Act.WITHDRAW:
        return _release(context, table, row, 0) if _may_withdraw(row, block) else _REFUSED
    if (block or act == Act.RELEASE) and _is_used_by_other_block(table, row, block):
        return _REFUSED
    is_held = row.stage == Stage.HELD
    if act == Act.LEAVE and block:
        row.block = 0
        table.update(row)
    if act == Act.RELEASE or (act == Act.LEAVE and not is_held):
        return _release(context, table, row, time_ms)
    if is_held and act in (Act.GRANT, Act.RENEW):
        _enter(context, row, block, block_ms)
        row.time_ms = time_ms or row.time_ms
        table.extend(row, row.time_ms)
    elif not is_held and act == Act.GRANT:
        row.time_ms = time_ms
        table.advance(row, Stage.HELD, time_ms)
        _announce_grant(context, row)
    elif not is_held and act == Act.WAIT:
        table.extend(row, time_ms)
    return _reply(tree, row)


def _is_active(row: ReservationRow, token: int) -> bool:
    """Return whether the reservation has not ended and has this token. Token 0 matches any."""
    return row.stage != Stage.OVER and token in (0, row.token)


def _may_withdraw(row: ReservationRow, asks: int) -> bool:
    """Return whether the reservation still waits, and was requested exactly `asks` times."""
    return row.stage == Stage.WAITING and row.asks == asks


def _is_used_by_other_block(table: ReservationTable, row: ReservationRow, block: int) -> bool:
    """Return whether another `with` block is using the reservation and has not timed out."""
    if row.block in (0, block):
        return False
    return row.pending_zxid != 0 or table.now_ms() < row.started_ms + row.block_ms


def _enter(context: Context, row: ReservationRow, block: int, block_ms: int) -> None:
    if not block:
        return
    if block != row.block:
        _touch(context, row)
    row.block = block
    row.block_ms = block_ms


def _announce_grant(context: Context, row: ReservationRow) -> None:
    """Trigger the data watches of a reservation that has just acquired its lock.

    Raising the znode's version is harmless here: only `with` blocks check it, and none has entered
    yet.
    """
    if context.settings.format_level >= GRANT_EVENTS_LEVEL:
        _touch(context, row)


def _touch(context: Context, row: ReservationRow) -> None:
    """Increment the version of the reservation's first znode, and trigger its data watches."""
    path = row.paths[0]
    old = context.tree.node(path)
    assert old is not None, "rule 1"
    new, _stat = context.tree.set_data(path, old, znode.body_of(old)[:-STAT_SIZE])
    context.changed(int(EventType.NODE_DATA_CHANGED), path, znode.acl_of(old), old, new)


def _release(context: Context, table: ReservationTable, row: ReservationRow, time_ms: int) -> bytes:
    reply = jute.encode(ReservationReply(row.stage, row.token))
    if time_ms:
        table.advance(row, Stage.OVER, time_ms)
    else:
        _remove(context, table, row)
    return reply


def _remove(context: Context, table: ReservationTable, row: ReservationRow) -> int:
    """Delete a reservation; return the size of its znodes and their parent."""
    table.delete(row)
    size = len(context.tree.node(row.path) or b"")
    for path, record in _records(context.tree, row).items():
        nodes.remove(context, path)
        size += len(path) + len(record)
    context.tree.write_deferred()
    return size


def _records(tree: DataTree, row: ReservationRow) -> dict[bytes, bytes]:
    """Return the znodes that a reservation still owns.

    Clients may have deleted or replaced some.
    """
    owner = owner_of(row.seal)
    found = [(path, tree.node(path)) for path in row.paths]
    return {path: record for path, record in found if record and znode.owner_of(record) == owner}


def elapse(context: Context, _needs: int, fields: Fields) -> bytes:
    """Advance the replicated clock, start pending TTLs, and delete expired reservations."""
    seen_zxid, elapsed_ms = fields
    table = ReservationTable(context.tree)
    clock = table.clock()
    if clock is None:
        return b""
    if seen_zxid >= clock.zxid:  # otherwise an earlier ELAPSE has already counted this interval
        clock.zxid = context.tree.zxid
        clock.replica = context.origin
        clock.seen_zxid = seen_zxid
        clock.now_ms += elapsed_ms
    seen_zxid = clock.seen_zxid
    now_ms = clock.now_ms
    starting = table.timers(PENDING, clock.least_pending, seen_zxid, STARTED_AT_ONCE)
    for zxid, row in starting:
        table.start(row, now_ms)
        clock.least_pending = zxid
    ending = table.timers(DUE, clock.least_due, now_ms, ENDED_AT_ONCE)
    size = 0
    clock.is_behind = len(starting) == STARTED_AT_ONCE or len(ending) == ENDED_AT_ONCE
    for due_ms, row in ending:
        if size >= BYTES_AT_ONCE:
            clock.is_behind = True
            break
        size += _remove(context, table, row)
        clock.least_due = due_ms
    if not clock.is_behind:
        clock.least_pending = seen_zxid
        clock.least_due = now_ms
    table.put_clock(clock)
    return b""


def get(view: ReadView, caller: Caller, needs: int, frame: bytes) -> bytes:
    """Reply with the state of a reservation, if the caller may read the lock's znode."""
    path, owner = _GET.fields(frame, BODY_AT)
    readable(view, caller, needs, path)
    row = ReservationTable(view.tree).get(owner)
    return _OVER if row is None or row.path != path else _reply(view.tree, row)


def _reply(tree: DataTree, row: ReservationRow) -> bytes:
    record = tree.node(row.paths[0]) if row.block else None
    version = row.asks if record is None else znode.version_of(record)
    left_ms = ReservationTable(tree).left_ms(row)
    reply = ReservationReply(row.stage, row.token, row.number, version, row.time_ms, left_ms)
    return jute.encode(reply)


def carry_over(context: Context) -> None:
    """Invalidate all reservations after a restore or rescue, but keep their locks taken.

    The old ensemble may have renewed a reservation, so its full TTL starts again. It may also have
    given the lock to another client, so the znodes are renamed, which makes the holder's
    conditional writes fail. Renaming wakes no waiter, because all sessions have ended.
    """
    tree = context.tree
    table = ReservationTable(context.tree)
    for _number, row in [*table.timers(PENDING), *table.timers(DUE)]:
        records = _records(tree, row)
        before = row.paths
        time_ms = row.time_ms if row.stage == Stage.HELD else 0
        _remove(context, table, row)
        tree.zxid += 1
        row.token = tree.zxid
        row.stage = Stage.OVER
        for old, path in zip(before, row.paths, strict=True):
            if (record := records.get(old)) and not tree.node(path):
                head = new_head(NodeKind.EPHEMERAL, 0, znode.acl_of(record))
                parent = row.path, tree.parent(row.path) or b""
                data = znode.body_of(record)[:-STAT_SIZE]
                tree.create(path, parent, head, data, owner_of(row.seal))
        tree.write_deferred()
        table.add(row, time_ms)
