"""Streams the changes of a znode or a subtree from a replica's history files."""

from collections.abc import Callable, Iterator, Sequence
from functools import cache, partial
from heapq import merge
from pathlib import Path
from posixpath import commonpath
from typing import Final

import attrs

from coord.base.frozen import frozen
from coord.core.state.forget_marks import ForgetMark
from coord.core.state.paths import child_of
from coord.core.state.unwritten_changes import ChangeBatch, spans_in, time_at
from coord.server.backups.followed_backup import FollowedBackupError
from coord.server.backups.followed_files import FollowedFiles
from coord.server.backups.replay import WantedState
from coord.server.history.changes import Gap, ZnodeChange
from coord.server.history.reading import FolderReader
from coord.server.history.segments import FLEETING, LASTING, Removed, batches_in, segments_in
from coord.server.history.stored_changes import StoredChange

FLEETING_LOST: Final = (
    "those of ephemeral znodes, TTL nodes and containers{} have made room for newer ones"
)
_Spans = list[tuple[int, bytes, int, int]]
_Selection = Callable[[str, ChangeBatch], _Spans]
"""Chooses the changes to decode from a batch of a share."""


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

    def events(self, until: WantedState, fleeting_max: int) -> Iterator[ZnodeChange | Gap]:
        """Yield the changes oldest first, and the gaps in any order.

        Locks make too many changes to decode them all. Changes before `since` may be left out, and
        so may fleeting changes after `until` or before the newest `fleeting_max`.
        """
        zxids = cache(partial(self._fleeting_zxids, until, fleeting_max))

        def spans_of(share: str, batch: ChangeBatch) -> _Spans:
            if share == FLEETING and not (batch.after < zxids()[1] and batch.last > zxids()[0]):
                return []
            return [each for each in spans_in(batch.changes) if self._is_asked(each[1])]

        return self._events(spans_of)

    def events_of(self, paths: set[str]) -> Iterator[ZnodeChange | Gap]:
        """Yield the events as `events` does, with every change of these paths."""
        wanted = {each.encode() for each in paths}
        return self._events(
            lambda _share, batch: [each for each in spans_in(batch.changes) if each[1] in wanted]
        )

    def _fleeting_zxids(self, until: WantedState, count_max: int) -> tuple[int, int]:
        """Return the zxid before the fleeting changes that `events` needs, and their last zxid."""
        after = seen = last = self.last_zxid
        is_late = until != WantedState()
        count = 0
        for segment in reversed(segments_in(self.folder, FLEETING)):
            for _ensemble, batch in reversed(list(batches_in(segment))):
                is_new = batch.last <= seen  # a killed compaction leaves duplicates
                seen = min(seen, batch.after)
                early, late = _ends_of(batch)
                if not _is_between(late, early, self.since, until):
                    last = min(last, batch.after) if is_late else last
                    continue
                is_late = False
                after = min(after, batch.after)
                if (
                    is_new
                    and _is_between(early, late, self.since, until)
                    and self._may_be_in(batch)
                ):
                    count += sum(self._is_asked(each[1]) for each in spans_in(batch.changes))
                if count > count_max:
                    return after, last
        return after, last

    def _events(self, spans_of: _Selection) -> Iterator[ZnodeChange | Gap]:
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
        shares = (
            self._events_of_share(each, zxid, time_ms, spans_of) for each in (LASTING, FLEETING)
        )
        yield from merge(*shares, key=lambda each: 0 if isinstance(each, Gap) else each.zxid)
        yield from self._evictions(zxid)

    def _evictions(self, known: int) -> Iterator[Gap]:
        """Yield the gaps that evictions after the zxid `known` have left."""
        removed = Removed.read(self.folder)
        for subtree, (lost, lost_ms) in removed.evictions.items():
            if lost > known and self._overlaps(subtree.encode()):
                reason = (
                    f"{subtree} used most of the history, or shared a transaction with what did;"
                    " raise history_bytes_max"
                )
                yield Gap(None, lost_ms, reason, (-1, lost), subtree=subtree)
        fleeting = removed.fleeting_evictions
        if busy := [each for each in fleeting if self._overlaps(each.encode())]:
            reason = FLEETING_LOST.format(f" in {commonpath(busy)}")
            yield Gap(None, max(fleeting[each][1] for each in busy), reason)

    def _overlaps(self, top: bytes) -> bool:
        return self._is_asked(top) or (self.path + b"/").startswith(_below(top))

    def _is_asked(self, path: bytes) -> bool:
        return path == self.path or (self.is_recursive and path.startswith(_below(self.path)))

    def _may_be_in(self, batch: ChangeBatch) -> bool:
        """Search the batch's bytes for the asked paths, which is much quicker than decoding it."""
        itself = len(self.path).to_bytes(4) + self.path
        return itself in batch.changes or (self.is_recursive and _below(self.path) in batch.changes)

    def _events_of_share(
        self, share: str, known: int, time_ms: int | None, spans_of: _Selection
    ) -> Iterator[ZnodeChange | Gap]:
        """Yield the changes and gaps after the zxid `known` from one series of segment files."""
        last = known
        since_ms = self.since.time_ms or 0
        # Leases write persistent znodes, so both shares may be full of changes before `since`. Only
        # the leading ones are skipped: after a clock was set back, a later one may close an ACL.
        is_early = True
        for segment in segments_in(self.folder, share):
            for _ensemble, batch in batches_in(segment):
                if batch.last <= last:
                    continue
                if batch.after > last:
                    yield _gap(share, time_ms, batch.first_ms, batch.after)
                if batch.last >= (self.since.zxid or 0) and self._may_be_in(batch):
                    for zxid, _path, start, _end in spans_of(share, batch):
                        is_early = is_early and time_at(batch.changes, start) < since_ms
                        if last < zxid <= self.last_zxid and not is_early:
                            stored = StoredChange.at(batch.changes, start)
                            yield (
                                stored.forgetting(self.marks) if self.marks else stored
                            ).to_znode_change()
                last = batch.last
                time_ms = batch.last_ms
        if share == LASTING and last < self.last_zxid:
            yield attrs.evolve(_gap(share, time_ms, 0, self.last_zxid), until_ms=None)


def _ends_of(batch: ChangeBatch) -> tuple[tuple[int, int], tuple[int, int]]:
    """Return the zxid and time of a batch's early end, and of its late end."""
    early_ms, late_ms = sorted((batch.first_ms, batch.last_ms))  # a clock may have been set back
    return (batch.after + 1, early_ms), (batch.last, late_ms)


def _is_between(
    one: tuple[int, int], other: tuple[int, int], since: WantedState, until: WantedState
) -> bool:
    """Return whether one zxid and time are not before `since`, and the others not after `until`."""
    return (
        one[0] >= (since.zxid or 0)
        and one[1] >= (since.time_ms or 0)
        and (until.zxid is None or other[0] <= until.zxid)
        and (until.time_ms is None or other[1] <= until.time_ms)
    )


def _below(path: bytes) -> bytes:
    return child_of(path, b"")


def _gap(share: str, since_ms: int | None, until_ms: int, zxid: int) -> Gap:
    if share == FLEETING:
        return Gap(None, until_ms, FLEETING_LOST.format(""))
    reason = "the replica's history begins here, as after a restore or when it was switched on"
    if since_ms is not None:
        reason = "the replica was cut off for long, or could not write or read its history"
    return Gap(since_ms, until_ms, reason, (-1, zxid))
