"""Streams the changes of a znode or a subtree from a replica's history files."""

from collections.abc import Iterator, Sequence
from heapq import merge
from pathlib import Path
from typing import Final

import attrs

from coord.backups.followed_backup import FollowedBackupError
from coord.backups.followed_files import FollowedFiles
from coord.backups.replay import WantedState
from coord.frozen import frozen
from coord.history.changes import Gap, ZnodeChange
from coord.history.reading import FolderReader
from coord.history.segments import FLEETING, LASTING, Removed, batches_in, segments_in
from coord.history.stored_changes import StoredChange
from coord.state.forget_marks import ForgetMark
from coord.state.paths import child_of
from coord.state.unwritten_changes import spans_in

FLEETING_LOST: Final = (
    "those of ephemeral znodes, TTL nodes and containers have made room for newer ones"
)


@frozen
class OwnReader:
    """Reads a replica's history folder for one query.

    A gap's `zxids` start at -1: the history has no snapshots, so no state before a gap can be
    reconstructed. A gap that affects only non-persistent znodes has no `zxids`, because published
    configuration can still be reconstructed across it.
    """

    folder: Path
    path: bytes
    is_recursive: bool
    since: WantedState
    last_zxid: int
    marks: Sequence[ForgetMark]
    """The `forget` requests not yet applied to the files. The reader applies them as it reads."""

    def events(self) -> Iterator[ZnodeChange | Gap]:
        """Yield the changes oldest first, and the gaps in any order."""
        zxid = 0
        time_ms = None
        if not self.marks and (files := FollowedFiles(self.folder)).backups:
            older = FolderReader(files, self.path, lambda *_: None, is_recursive=self.is_recursive)
            try:
                for each in older.events(self.since):
                    if isinstance(each, ZnodeChange) or each.until_ms is not None:
                        yield each
                zxid = older.zxid
                time_ms = older.time_ms
            except FollowedBackupError:
                pass  # the unreadable 0.4-format history is reported as a gap below
        shares = (self._events_of_share(each, zxid, time_ms) for each in (LASTING, FLEETING))
        yield from merge(*shares, key=lambda each: 0 if isinstance(each, Gap) else each.zxid)
        for subtree, (lost, lost_ms) in Removed.read(self.folder).evictions.items():
            top = subtree.encode()
            if lost > zxid and (self._is_asked(top) or (self.path + b"/").startswith(_below(top))):
                reason = (
                    f"{subtree} used most of the history, or shared a transaction with what did;"
                    " raise history_bytes_max"
                )
                yield Gap(None, lost_ms, reason, (-1, lost))

    def _is_asked(self, path: bytes) -> bool:
        return path == self.path or (self.is_recursive and path.startswith(_below(self.path)))

    def _events_of_share(
        self, share: str, known: int, time_ms: int | None
    ) -> Iterator[ZnodeChange | Gap]:
        """Yield the changes and gaps after the zxid `known` from one series of segment files."""
        last = known
        for segment in segments_in(self.folder, share):
            for _ensemble, batch in batches_in(segment):
                if batch.last <= last:
                    continue
                if batch.after > last:
                    yield _gap(share, time_ms, batch.first_ms, batch.after)
                if self.path in batch.changes and batch.last >= (self.since.zxid or 0):
                    for zxid, path, start, _end in spans_in(batch.changes):
                        if last < zxid <= self.last_zxid and self._is_asked(path):
                            stored = StoredChange.at(batch.changes, start)
                            yield (
                                stored.forgetting(self.marks) if self.marks else stored
                            ).to_znode_change()
                last = batch.last
                time_ms = batch.last_ms
        if share == LASTING and last < self.last_zxid:
            yield attrs.evolve(_gap(share, time_ms, 0, self.last_zxid), until_ms=None)


def _below(path: bytes) -> bytes:
    return child_of(path, b"")


def _gap(share: str, since_ms: int | None, until_ms: int, zxid: int) -> Gap:
    if share == FLEETING:
        return Gap(None, until_ms, FLEETING_LOST)
    reason = "the replica's history begins here"
    if since_ms is not None:
        reason = "the replica was cut off for long, or could not write or read its history"
    return Gap(since_ms, until_ms, reason, (-1, zxid))
