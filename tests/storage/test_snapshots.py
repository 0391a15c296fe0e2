"""Exporting a tree as a snapshot in chunks, and importing those chunks at another replica."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.server.storage import snapshots
from coord.server.storage.checkpoint import CheckpointLimits
from coord.server.storage.checksum import with_checksum
from coord.server.storage.errors import DamagedTree, SnapshotError, TransferExpired
from coord.server.storage.snapshots import SnapshotReader, SnapshotWriter
from coord.server.storage.tree import TreeStore
from coord.server.storage.tree_file import Checkpoint, PathKeys
from tests.storage.samples import begin_flush, everything, fill, flip_bit, flush_all


@pytest.fixture
def tree(open_tree, monkeypatch):
    monkeypatch.setattr(snapshots, "CHUNK_BYTES", 2000)
    tree = open_tree()
    fill(tree, 300)
    tree.put(b"/" + b"n" * 700, b"long name")
    tree.put(b"/large", b"x" * 100_000)
    flush_all(tree, 5, b"members")
    return tree


@pytest.fixture
def chunks(tree):
    return list(SnapshotReader.begin(tree))


@pytest.fixture
def target(tmp_path):
    writer = SnapshotWriter(tmp_path / "tree.2")
    yield writer
    writer.abort()


def test_an_export_is_the_tree_of_one_moment_while_writes_and_flushes_go_on(tree, target, tmp_path):
    expected = everything(tree)
    for number, chunk in enumerate(SnapshotReader.begin(tree)):
        target.feed(chunk)
        tree.put(b"/parent1/node%06d" % (number * 7 % 300), b"changed %d" % number)
        tree.put(b"/new%d" % number, b"new")
        if number % 3 == 0:
            flush_all(tree, 6 + number)
    assert number > 10
    target.finish()
    copy = TreeStore.open(tmp_path / "tree.2")
    assert everything(copy) == expected
    assert copy.point.index == 5
    assert copy.configuration == b"members"
    copy.close()


def test_received_chunks_do_not_pile_up_before_the_disk(chunks, target, monkeypatch):
    """The receiver of a snapshot flushes as the chunks arrive.

    Otherwise the last flush of a large tree could take so long that the disk would seem hung.
    """
    monkeypatch.setattr(snapshots, "UNSYNCED_BYTES_MAX", 5000)
    unsynced = [0]
    monkeypatch.setattr(target._environment, "flush", lambda: unsynced.append(0))
    for chunk in chunks:
        unsynced[-1] += len(chunk)
        target.feed(chunk)
    assert len(unsynced) > 3
    assert min(unsynced[:-1]) > 5000, "nor does it flush more often"
    assert max(unsynced) < 5000 + max(map(len, chunks))


def test_two_transfers_share_one_view_and_release_it(tree, tmp_path):
    first, second = SnapshotReader.begin(tree), SnapshotReader.begin(tree)
    flush_all(tree, 6)
    one, two = list(first), list(second)
    assert one == two
    first.close()
    with pytest.raises(StopIteration):
        next(first)


def test_nothing_is_exported_while_an_old_flush_is_unfinished(tree, open_tree):
    tree = open_tree(limits=CheckpointLimits(pages=0))
    tree.put(b"/new", b"x")
    flush = begin_flush(tree, 6)  # the journal is complete
    during = SnapshotReader.begin(tree)
    assert during.checkpoint.position.index == 5  # the previous checkpoint
    during.close()
    flush.abort()
    restarted = open_tree()
    assert SnapshotReader.begin(restarted) is None
    unfinished = restarted.unfinished()
    unfinished.write()
    restarted.finish(unfinished)
    export = SnapshotReader.begin(restarted)
    assert export.checkpoint.position.index == 6
    export.close()


def test_a_transfer_may_take_any_time_but_ends_when_it_stalls(tree):
    now = [0.0]
    export = SnapshotReader.begin(tree, clock=lambda: now[0])
    for _ in range(3):
        now[0] += snapshots.IDLE_SECONDS_MAX
        next(export)
    now[0] += snapshots.IDLE_SECONDS_MAX + 1
    with pytest.raises(TransferExpired, match="asked for no more data for 300 s"):
        next(export)


@pytest.mark.parametrize("full", ["tree.1", "log"])
@pytest.mark.parametrize(("room", "least"), [(100 << 30, 10 << 30), (4 << 30, 1 << 30), (80, 40)])
def test_a_transfer_ends_before_a_disk_is_full(tree, monkeypatch, room, least, full):
    """The tree's file and the log both grow during a transfer, so each volume is watched.

    The aim is to end the transfer before a volume is down to its reserve, where the replica may
    refuse writes. The reserve is 512 MiB, or an eighth of a volume smaller than 4 GiB.
    """
    free = [room]
    monkeypatch.setattr(snapshots, "free_bytes", lambda at: free[0] if at.name == full else 1 << 50)
    export = SnapshotReader.begin(tree)
    next(export)
    free[0] = least
    next(export)
    free[0] = least - 1
    with pytest.raises(TransferExpired, match="of the disk's free space"):
        next(export)
    assert tree._view._holders == 1


def test_a_transfer_ends_when_its_tree_is_replaced(tree):
    current, older = SnapshotReader.begin(tree), None
    flush_all(tree, 6)
    older, current = current, SnapshotReader.begin(tree)
    next(older)
    next(current)
    tree.close()
    for export in (older, current):
        with pytest.raises(TransferExpired, match="replaced its tree"):
            next(export)
        export.close()


def test_a_damaged_record_is_not_sent_on(tree, tmp_path):
    key = PathKeys(b"sixteen bytes ok").key_of(b"/parent5")
    flip_bit(tmp_path / "tree.1", b"nodes", key, 4)  # after the tree's pages were checked
    with pytest.raises(DamagedTree, match=key.hex()):
        list(SnapshotReader.begin(tree))


@pytest.mark.parametrize("place", ["first", "middle", "last"])
@pytest.mark.parametrize("fault", ["lost", "repeated", "damaged", "cut", "swapped"])
def test_chunks_that_are_lost_repeated_damaged_swapped_are_refused(chunks, target, place, fault):
    at = {"first": 0, "middle": len(chunks) // 2, "last": len(chunks) - 2}[place]
    wrong = list(chunks)
    match fault:
        case "lost":
            del wrong[at]
        case "repeated":
            wrong.insert(at, wrong[at])
        case "damaged":
            wrong[at] = wrong[at][:20] + b"?" + wrong[at][21:]
        case "cut":
            wrong[at] = wrong[at][:-1]
        case "swapped":
            wrong[at], wrong[at + 1] = wrong[at + 1], wrong[at]
    right = at + (fault == "repeated")
    for chunk in wrong[:right]:
        target.feed(chunk)
    with pytest.raises(SnapshotError):
        target.feed(wrong[right])


def framed(number, kind, body):
    maker = SnapshotReader.__new__(SnapshotReader)
    maker._number = number
    return maker._chunk(kind, body)


def test_records_that_are_not_in_order_are_refused(target):
    target.feed(framed(0, 0, snapshots._FORMAT.pack(snapshots.FORMAT) + Checkpoint().encode()))
    sealed = with_checksum(b"key", b"value")
    record = snapshots._RECORD.pack(3, len(sealed)) + b"key" + sealed
    target.feed(framed(1, 1, record))
    with pytest.raises(SnapshotError, match="are not in order"):
        target.feed(framed(2, 1, record))


def test_an_end_that_counts_other_records_than_have_come_is_refused(chunks, target):
    target.feed(chunks[0])
    with pytest.raises(SnapshotError, match="records are missing"):
        target.feed(framed(1, 3, snapshots._COUNTS.pack(0, 1)))


@pytest.mark.parametrize("kinds", [[1], [0, 0], [0, 2, 1], [0, 3, 2], [0, 3, 3]])
def test_chunks_come_in_the_order_head_nodes_rows_end(target, kinds):
    head = snapshots._FORMAT.pack(snapshots.FORMAT) + Checkpoint().encode()
    bodies = [head, b"", b"", snapshots._COUNTS.pack(0, 0)]
    *right, wrong = (framed(number, kind, bodies[kind]) for number, kind in enumerate(kinds))
    for chunk in right:
        target.feed(chunk)
    with pytest.raises(SnapshotError, match="cannot follow the chunk before"):
        target.feed(wrong)


def test_a_snapshot_of_another_format_is_refused(tree, target, monkeypatch):
    monkeypatch.setattr(snapshots, "FORMAT", 2)
    first = next(SnapshotReader.begin(tree))
    monkeypatch.undo()
    with pytest.raises(SnapshotError, match="has a format that"):
        target.feed(first)


@pytest.mark.parametrize("kind", range(6))
@given(body=st.binary(max_size=80))
def test_garbage_with_a_right_checksum_raises_the_documented_error(tmp_path_factory, kind, body):
    target = SnapshotWriter(tmp_path_factory.mktemp("import") / "tree.2")
    head = snapshots._FORMAT.pack(snapshots.FORMAT) + Checkpoint().encode()
    try:
        if kind:
            target.feed(framed(0, 0, head))
        target.feed(framed(int(kind > 0), kind, body))
    except SnapshotError:
        pass
    target.abort()
