"""Decides at a replica's start what a stop, a power cut or a failing disk has left usable.

The log is written in two ways: as an LMDB transaction, or as a *frame*, a small record appended to
the write-ahead file. The *flush mark* is a file that records the last flushed transaction, and how
many frames after it were flushed.

An unreadable write is *damaged* if the mark or a later frame proves that it was flushed. It may
have been acknowledged, so it is never dropped. Any other unreadable write is *torn*, and is
dropped. The step numbers are those of docs/design/storage.md; step 1 locks the folder.

A torn transaction may pass the check of pages, because old, well-formed pages lie where its own are
missing. So a transaction without a proof must also be *consistent*: the hard state must hold the
transaction's number, and the entries must form one chain up to `reach`. A stored configuration over
1,900 bytes gets pages of its own, which neither check covers. Such a transaction counts as torn
without a proof, so the replica flushes the mark before it acknowledges one.
"""

import shlex
import struct
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Final

import attrs

from coord.base.host.files import is_folder, is_there
from coord.core.consensus.log import position_after
from coord.server.storage import pairing, write_ahead
from coord.server.storage.errors import DamagedEntry, DamagedLog, DamagedTree, LostFrames, LostLog
from coord.server.storage.folder import TO_EMPTY, DataFolder
from coord.server.storage.lmdb_environment import (
    DATA,
    FOLDER_MODE,
    Environment,
    inodes_of,
    refuse_other_formats,
    sync_folder,
)
from coord.server.storage.lmdb_pages import Broken, MetaPage
from coord.server.storage.log import DurableLog
from coord.server.storage.log_file import FLUSHED, FlushMark, LogFile, read_mark, writing_to
from coord.server.storage.tree import TreeStore
from coord.server.storage.write_ahead import AHEAD, Cycle, Frame

MAP_BYTES: Final = 1 << 38
"""Reserved address space, far more than the log grows to."""
_ALL_FLUSHED: Final = (1 << 64) - 1
"""Replaces a missing flush mark. The first release wrote none, and never tore a transaction."""
_TOO_OLD: Final = "the tree does not fit the log"
"""Begins the only reason for distrust that each start checks again: an old volume may have hidden
the right tree of the same name."""


def way_out(path: Path) -> str:
    """Tell the operator how to save the tree of a folder whose log is damaged or gone."""
    return (
        f"save what is left with `coord backup FILE --data {shlex.quote(str(path))}`,"
        f" {TO_EMPTY}, and run `coord restore FILE CONFIG.toml`"
    )


def refuse_lost_log(folder: DataFolder) -> None:
    """Step 2. Refuse a tree without a log: the start would take it for a leftover and delete it."""
    if folder.trees() and _is_empty(file := folder.log_path / DATA):
        raise LostLog(
            f"The data folder {folder.path} holds a tree, but its log ({file}) is gone. Bring the"
            " log back, for example by mounting its volume. If it is lost and other replicas have"
            f" the data, start with an empty folder; else {way_out(folder.path)}."
        )


def _is_empty(file: Path) -> bool:
    return not is_there(file) or not file.stat().st_size


def open_log(path: Path, *, may_create: bool = True, salvages: bool = False) -> DurableLog:
    """Steps 3 and 4. Open or create the log in its folder; raises DamagedLog.

    A folder with a tree is past its first start. If its log looks new, it has stale blocks, and
    must not be created anew. `salvages` opens a log that has lost its write-ahead file.
    """
    file = path / DATA
    refuse_other_formats(file)
    number = 0
    frames: dict[int, Frame] = {}
    try:
        with writing_to(path):
            path.mkdir(FOLDER_MODE, exist_ok=True)
            marked, marked_frames = read_mark(path) or (_ALL_FLUSHED, 0)
            if may_create and not marked:  # the folder's first start was interrupted
                file.unlink(missing_ok=True)
            if not _is_empty(file):
                ahead = write_ahead.read_file(path)
                with closing(LogFile(file)) as found:
                    if marked == _ALL_FLUSHED and len(ahead) < write_ahead.FILE_BYTES:
                        _refuse_lost_frames(path, found)
                    number = _choose_transaction(found, max(marked, write_ahead.proven_in(ahead)))
                    if number:
                        frames = _frames_after(path, found, number, ahead, salvages=salvages)
            if not number:
                if not may_create:
                    raise DamagedLog(f"{file} holds no transaction; check the disk and its mount")
                (path / AHEAD).unlink(missing_ok=True)
    except (Broken, struct.error) as broken:
        raise DamagedLog(f"the log cannot be opened, because {file} is damaged: {broken}") from None
    marked_frames = marked_frames if number == marked else 0
    chosen, damaged = _choose_frames(path, frames, marked_frames)
    with ExitStack() as closed_on_failure:
        mark = closed_on_failure.enter_context(closing(FlushMark(path)))
        mark.write_durably(number, marked_frames)
        sync_folder(path)
        environment = Environment(
            path, map_bytes=MAP_BYTES, locked=False, durable=False, damage=DamagedLog
        )
        closed_on_failure.callback(environment.close)
        log = DurableLog(environment, mark, chosen, damaged)
        closed_on_failure.pop_all()
    return log


def _refuse_lost_frames(path: Path, file: LogFile) -> None:
    """Without a mark, nothing tells how many frames a short or missing write-ahead file has lost.

    No power cut leaves this state: every release flushes the mark before it creates that file. A
    missing file counts only with a stamp: the first release and a rescue's kept folder have none.
    This check precedes all writes, since a new mark would hide the loss from the next start.
    """
    if is_there(path / AHEAD) or file.is_stamped(inodes_of(path)):
        raise DamagedLog(
            f"the write-ahead file {path / AHEAD} is cut short or gone, and {path / FLUSHED} is"
            " damaged or gone: the newest writes may be missing from this replica's disk; check"
            " what has changed these files"
        )


def _frames_after(
    path: Path, file: LogFile, number: int, ahead: bytes, *, salvages: bool
) -> dict[int, Frame]:
    """Return the frames after a transaction; raises LostFrames.

    The stamp follows the flush of the whole write-ahead file, so no power cut shortens that file.
    """
    if len(ahead) < write_ahead.FILE_BYTES and not salvages and file.needs_frames:
        raise LostFrames(
            f"the write-ahead file {path / AHEAD} is cut short or gone: the newest writes may be"
            " missing from this replica's disk; if this folder is a copy, copy all files again"
        )
    return write_ahead.frames_in(ahead, Cycle(number, file.secret()))


def _choose_transaction(file: LogFile, flushed: int) -> int:
    """Step 3. Make the valid transaction LMDB's newest, durably; return its number, 0 for none.

    The transactions up to number `flushed` are known to be flushed. LMDB's two meta pages point to
    the last two transactions, and LMDB opens the one with the higher number.
    """
    older, newest = file.states()
    if newest.number == 0:
        return 0

    # The meta page with the lower number may really be the newer one, if that number is wrong.
    following = attrs.evolve(older, number=newest.number + 1)
    if _is_valid(file, following, newest, flushed):
        file.renumber(following.number)
        file.flush()
        return following.number
    if newest.number < flushed < _ALL_FLUSHED:
        raise Broken(
            f"the log's write in LMDB transaction {flushed} is lost, although it was flushed to"
            " disk; check that the disk is sound and honours flushes"
        )

    if newest.number <= flushed:
        file.check(newest)
        return newest.number

    if not _is_valid(file, newest, older, flushed):
        lowered = attrs.evolve(newest, number=older.number + 1)
        if lowered.number < newest.number and _is_valid(file, lowered, older, flushed):
            file.renumber(lowered.number)  # damage had raised its number
            newest = lowered
        elif older.number < flushed:
            raise Broken(
                f"the log's write in LMDB transaction {flushed} is lost, although it was flushed to"
                " disk; check that the disk is sound and honours flushes"
            )
        else:
            file.check(older)
            file.roll_back()
            newest = older
    file.flush()  # the process may have ended between a commit and its flush
    return newest.number


def _is_valid(file: LogFile, state: MetaPage, before: MetaPage, flushed: int) -> bool:
    try:
        file.check(state)
        return state.number <= flushed or not _is_torn(file, state, before)
    except Broken, struct.error:
        return False


def _is_torn(file: LogFile, state: MetaPage, before: MetaPage) -> bool:
    """Tell whether a power cut has left old but well-formed pages in the transaction `state`."""
    intact, end = file.extent(state)
    try:
        large_before = file.large_records(before)
    except Broken, struct.error:
        # `before` is unreadable: the transaction after `state` has reused its pages. That one began
        # only after `state` was flushed.
        return intact != end
    if file.large_records(state) - large_before:
        # A new large record has pages of its own, so a stale one would go unnoticed. Dropping it is
        # safe: such a write is acknowledged only after the flush mark covers it.
        return True
    if intact == end:
        return False
    # If the previous transaction lacked these entries too, the damage is old: peers will repair it.
    intact_before, end_before = file.extent(before)
    return intact_before == end_before or intact < intact_before


def _choose_frames(path: Path, frames: dict[int, Frame], marked: int) -> tuple[list[Frame], int]:
    """Step 4. Return the frames to replay, and how many flushed frames are damaged.

    `frames` are the intact ones by sequence number. The flush mark covers the first `marked`.
    """
    flushed = max([marked, *(frame.flushed for frame in frames.values())])
    prefix: list[Frame] = []
    while len(prefix) in frames:
        prefix.append(frames[len(prefix)])
    if len(prefix) >= flushed:
        return prefix, 0  # whatever follows is torn, and was never acknowledged
    if max(frames, default=-1) + 1 < flushed:
        raise DamagedLog(
            f"the write-ahead file {path / AHEAD} is damaged or gone: some of the newest writes are"
            " missing from this replica's disk; check the disk"
        )
    # Frames only append, and each has the full hard state: the damage costs nothing but entries.
    damaged = sum(sequence not in frames for sequence in range(flushed))
    return [frames[sequence] for sequence in sorted(frames)], damaged


def open_tree(
    folder: DataFolder, log: DurableLog, cache_bytes: int, *, may_fetch: bool = False
) -> TreeStore:
    """Step 5. Open or create the tree that the log names; raises DamagedTree or DamagedLog.

    With `may_fetch`, an empty tree replaces a damaged one until a peer sends a snapshot.
    """
    pairing.refuse_unnamed_trees(folder, log)
    try:
        tree = _named_tree(folder, log, cache_bytes)
        try:
            _check_fit(folder, log, tree)
            if log.distrust:  # see _TOO_OLD
                log.name_tree(tree.file.environment.path.name)
        except BaseException:
            tree.close()
            raise
    except DamagedTree as fault:
        pairing.refuse_other_ensembles(folder, log, folder.trees())
        knows_members = log.base.index == 0 or log.configuration
        if not (may_fetch and knows_members):
            raise
        pairing.remove_unfinished_trees(folder, log)
        log.distrust_tree(str(fault), b"")
        return TreeStore.create(folder.tree_path(folder.new_tree()), cache_bytes=cache_bytes)
    return tree


def _named_tree(folder: DataFolder, log: DurableLog, cache_bytes: int) -> TreeStore:
    if log.tree is None:
        pairing.remove_unfinished_trees(folder, log)
        name = folder.new_tree()
        tree = TreeStore.create(folder.tree_path(name), cache_bytes=cache_bytes)
        log.name_tree(name)
        return tree
    if log.distrust and not log.distrust.startswith(_TOO_OLD):
        raise DamagedTree(log.distrust)
    path = folder.tree_path(log.tree)
    if not is_folder(path):
        raise DamagedTree(
            f"the tree is missing: the log names the folder {log.tree}, which is not in the data"
            " folder; check what has removed it"
        )
    return TreeStore.open(path, cache_bytes=cache_bytes)


def _check_fit(folder: DataFolder, log: DurableLog, tree: TreeStore) -> None:
    """Check that the tree's last applied entry is in the log, or just before the log's first."""
    point = tree.point
    extents = (
        f"the tree stands at entry {point.index}, but the log begins after entry {log.base.index}"
        f" and ends with entry {log.last_index}"
    )
    if point.index > log.last_index:
        raise pairing.unmatched(folder, extents)
    if point.index < log.base.index:
        raise DamagedTree(f"{_TOO_OLD}: {extents}; check whether one of them is an older copy")
    known = log.base
    if point.index > known.index:
        try:
            known = position_after(log.read(point.index, point.index, 0)[0])
        except DamagedEntry:
            pairing.refuse_other_ensembles(folder, log, [tree.file.environment.path.name])
            return  # the tree may still be right; step 6 drops the damaged entry
    if known != point:
        raise pairing.unmatched(folder, f"they differ at entry {point.index}")


def check_entries(
    log: DurableLog, tree: TreeStore, *, may_fetch: bool, reads_all: bool
) -> tuple[int | None, list[str]]:
    """Step 6. Return the first entry that peers must send, if any, and the start's warnings.

    Without `may_fetch`, such an entry raises DamagedEntry. `reads_all` also checks the entries that
    the tree has already applied.
    """
    point = tree.point
    warnings: list[str] = []
    if log.distrust:
        warnings.append(
            f"{log.distrust}; the state is fetched from the leader anew, and this replica then"
            " serves again by itself"
        )
        point = log.base
    elif log.base.index < point.index:
        first = log.base.index + 1 if reads_all or log.damaged_frames else point.index
        if log.is_damaged(first, point.index):
            log.forget(point, tree.configuration)
            warnings.append(
                "an entry of the log is damaged; the tree already holds its changes, so nothing is"
                f" lost, and the log restarts after entry {point.index}. Check the disk"
            )
    damaged = log.find_damage(point)
    # Where the log should end. Fast-path votes are stored after that, but are not part of the log.
    end = log.hard.votes.behind.index or log.hard.reach.index
    if damaged is None and max(end, log.hard.commit_index) > log.last_index:
        damaged = log.last_index + 1  # the replica stopped before peers had resent all entries
    if damaged is not None:
        if not may_fetch:
            raise DamagedEntry(damaged)
        warnings.append(
            f"entry {damaged} of the log is damaged; this replica does not stand for election until"
            " other replicas have sent that entry, or a leader has replaced it. That happens by"
            " itself, but check the disk"
        )
    if log.damaged_frames and not warnings:
        warnings.append(
            "a write in log/ahead is damaged; it held no entry, so nothing is lost. Check the disk"
        )
    return damaged, warnings
