"""Groups the transactions in a subtree's history into releases.

A release is one transaction, or several transactions of one session. There are three such cases:

1. `apply` and `revert` number their transactions in notes (see `coord.programs.publishing.notes`).
2. Older versions of these commands write no notes. Their transactions are consecutive, write
   different znodes, and would not have fitted into one transaction.
3. A recursive delete that is not atomic appears as a burst of deletes. A short burst counts as one
   release only if it ends by deleting the parent of the other znodes, or begins with a full step
   of the client, which has AT_ONCE deletes.

This module does no I/O.
"""

from itertools import groupby
from typing import Final

from coord.base.frozen import frozen
from coord.base.parallel import AT_ONCE
from coord.base.wire.frames import FRAME_BYTES_MAX
from coord.client._base.znodes import is_mark, parent_of
from coord.client._settings.releases import is_any_mark, is_report
from coord.core.state.record import NodeKind
from coord.programs.publishing.edits import PART_BYTES
from coord.programs.publishing.notes import Note
from coord.server.history.changes import Action, Gap, ZnodeChange, ZnodeVersion
from coord.server.history.reading import ZnodeHistory

PAUSE_MS_MAX: Final = 30_000
"""The longest pause between unnumbered transactions of one release. It allows for an election."""
BURST: Final = 10
"""This many deletes in quick succession count as one recursive delete, even an interrupted one."""
BURST_PAUSE_MS: Final = 1000
_UNNUMBERED_EDITS_MAX: Final = 1000
"""The most edits in a transaction of the commands that wrote no notes (case 2)."""
_FULL: Final = 0.9
"""A transaction counts as full at this fraction of the limits: its size can only be estimated."""


def data_of(version: ZnodeVersion | None) -> bytes | None:
    """Return the data of a persistent znode; None for any other."""
    return version.data if version and version.kind == NodeKind.PERSISTENT else None


def is_forgotten(version: ZnodeVersion | None) -> bool:
    """Whether `coord history forget` has erased this version's data."""
    return version is not None and version.is_forgotten


def differ(old: ZnodeVersion | None, new: ZnodeVersion | None) -> bool:
    """Whether two versions differ in persistent data. If data was erased, compare their zxids."""
    if old and new and data_of(new) is not None and (is_forgotten(old) or is_forgotten(new)):
        return old.mzxid != new.mzxid
    return data_of(old) != data_of(new)


def note_in(change: ZnodeChange) -> Note | None:
    """Return the release note if the changed znode holds one."""
    side = change.after or change.before
    return Note.read(side.data) if side and is_mark(change.path) else None


def changes_of(past: ZnodeHistory) -> list[ZnodeChange]:
    """Return the changes to user data, without the client's marker znodes and readers' reports."""
    changes = (each for each in past.events if isinstance(each, ZnodeChange))
    return [
        each
        for each in changes
        if not is_any_mark(each.path, data_of(each.after or each.before) or b"")
        and not is_report(each.path)
    ]


@frozen
class Write:
    """One transaction that has changed persistent znodes."""

    changes: list[ZnodeChange]
    note: Note

    @property
    def zxid(self) -> int:
        """The transaction's zxid."""
        return self.changes[0].zxid

    @property
    def time_ms(self) -> int:
        """When the transaction was applied, in milliseconds since the epoch."""
        return self.changes[0].time_ms

    @property
    def session(self) -> int | None:
        """The id of the session that sent the transaction; None if it is unknown."""
        author = self.changes[0].author
        return author.session if author else None

    @property
    def only_deletes(self) -> bool:
        """Whether the transaction only deletes znodes, as a step of a recursive delete does."""
        return all(each.action == Action.DELETED for each in self.changes)

    def overflows(self, earlier: Write) -> bool:
        """Whether this transaction and `earlier` look like one release that was split for size."""
        both = [*earlier.changes, *self.changes]
        sizes = (len(e.after.data) + len(e.after.encoded_acl) for e in both if e.after)
        size = sum(sizes) + sum(PART_BYTES + len(each.path.encode()) for each in both)
        is_full = len(both) > _FULL * _UNNUMBERED_EDITS_MAX or size > _FULL * FRAME_BYTES_MAX
        is_soon = self.time_ms - earlier.time_ms <= PAUSE_MS_MAX
        return is_full and is_soon and len({each.path for each in both}) == len(both)


def writes_in(past: ZnodeHistory) -> list[Write]:
    """Return the transactions that have changed persistent user data, oldest first."""
    events = (each for each in past.events if isinstance(each, ZnodeChange))
    notes = {each.zxid: note for each in events if (note := note_in(each))}
    changes = sorted((e for e in changes_of(past) if differ(e.before, e.after)), key=_zxid)
    return [Write([*some], notes.get(zxid, Note())) for zxid, some in groupby(changes, _zxid)]


def _zxid(change: ZnodeChange) -> int:
    return change.zxid


def releases_in(past: ZnodeHistory) -> list[list[Write]]:
    """Group the transactions into releases, sorted by the zxid at which each release ended."""
    by_session: dict[int | None, list[Write]] = {}
    for each in writes_in(past):
        by_session.setdefault(each.session, []).append(each)
    found = [[each] for each in by_session.pop(None, ())]
    for writes in by_session.values():
        while writes:
            count = max(_parts_at_end(writes), _deletes_at_end(writes))
            found.append(writes[-count:])
            del writes[-count:]
    return sorted(found, key=lambda release: release[-1].zxid)


def _parts_at_end(writes: list[Write]) -> int:
    """Count how many of a session's last transactions are parts of one `apply` or `revert`."""
    count = 1
    while count < len(writes):
        later = writes[-count]
        earlier = writes[-count - 1]
        if later.note.part == 1 and not later.overflows(earlier):
            break
        count += 1
    return count


def _deletes_at_end(writes: list[Write]) -> int:
    """Count how many of a session's last transactions are steps of one recursive delete."""
    last = writes[-1]
    if not last.only_deletes:
        return 1
    deleted = {each.path for each in last.changes}
    below = burst = 1
    for count in range(2, len(writes) + 1):
        each = writes[-count]
        pause_ms = writes[1 - count].time_ms - each.time_ms
        if not each.only_deletes or pause_ms > PAUSE_MS_MAX:
            break
        deleted.update(change.path for change in each.changes)
        if below == count - 1 and all(parent_of(e.path) in deleted for e in each.changes):
            below = count
        if burst == count - 1 and (pause_ms <= BURST_PAUSE_MS or count > BURST):
            burst = count
        if max(below, burst) < count:
            break
    is_long = burst >= BURST or len(writes[-burst].changes) == AT_ONCE
    return max(below, burst if is_long else 1)


def earliest_possible(releases: list[list[Write]]) -> Write:
    """Return the earliest transaction that could be part of the last release.

    A release of a larger tree can look like several small releases in the history of one subtree.
    """
    first = releases[-1][0]
    written = {change.path for write in releases[-1] for change in write.changes}
    for release in reversed(releases[:-1]):
        paths = {change.path for write in release for change in write.changes}
        if first.time_ms - release[-1].time_ms > PAUSE_MS_MAX or first.session is None:
            break
        if release[-1].session == first.session:
            if paths & written:
                break
            first = release[0]
            written = written | paths
    return first


def lacks_beginning(past: ZnodeHistory, release: list[Write]) -> bool:
    """Whether the first transactions of a release are missing from the history, or may be."""
    first = release[0]
    if first.note.part > 1:
        return True
    if len(release) == 1 or not first.only_deletes:
        return False
    known = [each.zxid for each in changes_of(past) if each.author and each.zxid < first.zxid]
    return any(
        max(known, default=0) <= gap.zxids[1] < first.zxid
        and first.time_ms - (gap.until_ms or 0) <= BURST_PAUSE_MS
        for gap in past.events
        if isinstance(gap, Gap) and gap.zxids
    )


def last_whole_state(releases: list[list[Write]], zxid: int) -> int | None:
    """Return the newest zxid, up to this one, at which no release was written only in part.

    Return None if that lies before the history begins.
    """
    for release in reversed(releases):
        first, last = release[0], release[-1]
        is_partial = last.note.has_more if last.zxid <= zxid else last.note.part > 1
        if is_partial and first.note.part > 1:
            return None
        if is_partial:
            zxid = min(zxid, first.zxid - 1)
        elif last.zxid <= zxid:
            break
    return zxid


def restores_earlier_state(writes: list[Write]) -> bool:
    """Whether the last transaction leaves the data as they have been before, as a revert does."""
    final: dict[str, bytes | None] = {}
    differing = set()
    for write in reversed(writes):
        for change in reversed(write.changes):
            if data_of(change.before) == final.setdefault(change.path, data_of(change.after)):
                differing.discard(change.path)
            else:
                differing.add(change.path)
        if not differing:
            return True
    return False
