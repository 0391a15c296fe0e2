"""Reservations: contenders in the queue of a lock that last a time instead of a session.

Rules

1. A reservation's znodes are ephemeral, with an owner that is no session. One write creates them
   all, and one deletes them all. In between they stay: a waiter that has seen the deletion of its
   blocker enters without another look.
2. It never ends early. Each ELAPSE advances the clock by no more than the time since the one before
   it was measured, and starts only the times of writes that were applied before it was measured.
3. A renewal never shortens a reservation, because an older one may arrive late. It never creates a
   reservation, and never revives one that is over.
4. A key has one reservation at a path, so every request may be repeated.
5. The servers grant a reservation only in an empty queue. Otherwise its client, which knows the
   contenders of all libraries, waits for its turn, and renews a short time until then.
6. While a *block* is inside and its time runs, no other may enter, and only it may release. Each
   block that enters raises the version of the first znode, so the guards of earlier blocks fail.
7. A waiter counts how often it has asked. A WITHDRAW names that count, so it fails if the waiter
   has been granted, or has asked again through any client.
"""

from typing import Final

from coord import jute
from coord.operations import nodes
from coord.operations.context import Caller, Change, Context, ReadView
from coord.operations.queries import readable
from coord.operations.request_fields import BODY_AT, Fields, RequestLayout
from coord.state import record as znode
from coord.state.genesis import GRANT_EVENTS_LEVEL, WITHDRAWAL_LEVEL
from coord.state.paths import ROOT, is_path
from coord.state.record import STAT_SIZE, NodeKind, new_head
from coord.state.reservations import DUE, PENDING, ReservationRow, ReservationTable
from coord.state.tree import DataTree
from coord.wire.errors import BadArguments, ZooKeeperError
from coord.wire.numbers import CreateFlag, EventType
from coord.wire.reservations import (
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

STARTED_AT_ONCE: Final = 500
ENDED_AT_ONCE: Final = 100
BYTES_AT_ONCE: Final = 4 << 20
"""These bound the work of one ELAPSE, and are part of the format level's rules."""

_OVER: Final = jute.encode(ReservationReply(Stage.OVER))
_REFUSED: Final = jute.encode(ReservationReply(Stage.REFUSED))
_NO_DATA: Final = bytes(4)
_ACTS: Final = frozenset(Act)
_GET: Final = RequestLayout(GetReservationRequest)


def reserve(context: Context, needs: int, fields: Fields) -> bytes:
    """Create a reservation, or renew the one that the key has."""
    path, data, acl, key, time_ms, wait_ms = fields
    is_too_long = len(path) > PATH_BYTES_MAX or len(data) - 4 > DATA_BYTES_MAX
    if is_too_long or path == ROOT or not (is_path(path) and _are_times(time_ms, wait_ms)):
        raise BadArguments
    tree, table, seal = context.tree, ReservationTable(context.tree), seal_of(path, key)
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


def _are_times(one_ms: int, other_ms: int) -> bool:
    return 0 <= one_ms <= TIME_MS_MAX and 0 <= other_ms <= TIME_MS_MAX


def _create(context: Context, needs: int, row: ReservationRow, data: bytes, acl: bytes) -> None:
    """Create all znodes of a reservation and their missing parent, or nothing."""
    tree = context.tree
    held: list[Change] = []
    undo_log, context.held = tree.begin(), held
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
    """Do an `Act`. The key stands in for a permission, as a session does for its znodes."""
    path, key, token, act, time_ms, block, block_ms = fields
    if not _is_act(context, act) or not _are_times(time_ms, block_ms):
        raise BadArguments
    tree, table, seal = context.tree, ReservationTable(context.tree), seal_of(path, key)
    row = table.get(owner_of(seal))
    if row is None or (row.seal, row.path) != (seal, path) or not _lives(row, token):
        return _OVER
    if act == Act.WITHDRAW:
        return _release(context, table, row, 0) if _may_withdraw(row, block) else _REFUSED
    if (block or act == Act.RELEASE) and _keeps_out(table, row, block):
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


def _lives(row: ReservationRow, token: int) -> bool:
    """Rule 3."""
    return row.stage != Stage.OVER and token in (0, row.token)


def _may_withdraw(row: ReservationRow, asks: int) -> bool:
    """Rule 7."""
    return row.stage == Stage.WAITING and row.asks == asks


def _keeps_out(table: ReservationTable, row: ReservationRow, block: int) -> bool:
    """Rule 6."""
    if row.block in (0, block):
        return False
    return row.pending_zxid != 0 or table.now_ms() < row.started_ms + row.block_ms


def _enter(context: Context, row: ReservationRow, block: int, block_ms: int) -> None:
    if not block:
        return
    if block != row.block:
        _touch(context, row)
    row.block, row.block_ms = block, block_ms


def _announce_grant(context: Context, row: ReservationRow) -> None:
    """Wake observers. Only the guards of blocks check the version, and no block has entered yet."""
    if context.settings.format_level >= GRANT_EVENTS_LEVEL:
        _touch(context, row)


def _touch(context: Context, row: ReservationRow) -> None:
    """Raise the version of the first znode, and fire its data watches."""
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
    """Return its znodes by path. A client may have deleted some, and used their names again."""
    owner, found = owner_of(row.seal), [(path, tree.node(path)) for path in row.paths]
    return {path: record for path, record in found if record and znode.owner_of(record) == owner}


def elapse(context: Context, _needs: int, fields: Fields) -> bytes:
    """Advance the clock, start pending times, and end the reservations that are due (rule 2)."""
    seen_zxid, elapsed_ms = fields
    table = ReservationTable(context.tree)
    clock = table.clock()
    if clock is None:
        return b""
    if seen_zxid >= clock.zxid:  # else another ELAPSE has counted that time: go on with its work
        clock.zxid, clock.replica, clock.seen_zxid = context.tree.zxid, context.origin, seen_zxid
        clock.now_ms += elapsed_ms
    seen_zxid, now_ms = clock.seen_zxid, clock.now_ms
    starting = table.timers(PENDING, clock.least_pending, seen_zxid, STARTED_AT_ONCE)
    for zxid, row in starting:
        table.start(row, now_ms)
        clock.least_pending = zxid
    ending, size = table.timers(DUE, clock.least_due, now_ms, ENDED_AT_ONCE), 0
    clock.is_behind = len(starting) == STARTED_AT_ONCE or len(ending) == ENDED_AT_ONCE
    for due_ms, row in ending:
        if size >= BYTES_AT_ONCE:
            clock.is_behind = True
            break
        size += _remove(context, table, row)
        clock.least_due = due_ms
    if not clock.is_behind:
        clock.least_pending, clock.least_due = seen_zxid, now_ms
    table.put_clock(clock)
    return b""


def get(view: ReadView, caller: Caller, needs: int, frame: bytes) -> bytes:
    """Answer with a reservation. The ACL of the lock must permit it."""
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
    """Let all reservations block a new ensemble's queues, but neither renew nor guard.

    The old ensemble may have renewed one, so its whole time begins again. It may also have passed
    the lock on, so the znodes get other names. No waiter watches them: all sessions have ended.
    """
    tree, table = context.tree, ReservationTable(context.tree)
    for _number, row in [*table.timers(PENDING), *table.timers(DUE)]:
        records, before = _records(tree, row), row.paths
        time_ms = row.time_ms if row.stage == Stage.HELD else 0
        _remove(context, table, row)
        tree.zxid += 1
        row.token, row.stage = tree.zxid, Stage.OVER
        for old, path in zip(before, row.paths, strict=True):
            if (record := records.get(old)) and not tree.node(path):
                head = new_head(NodeKind.EPHEMERAL, 0, znode.acl_of(record))
                parent = row.path, tree.parent(row.path) or b""
                data = znode.body_of(record)[:-STAT_SIZE]
                tree.create(path, parent, head, data, owner_of(row.seal))
        tree.write_deferred()
        table.add(row, time_ms)
