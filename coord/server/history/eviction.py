"""Chooses what to evict from a full history: the oldest transactions of the largest subtree.

Rules
1. Usage is counted per path, down to `DEPTH` levels. If there are too many counters, small ones are
   merged into their parents.
2. The bytes to free are assigned in `STEPS` equal parts. For each part, descend from the root into
   the largest child, as long as that child uses more than its parent's own changes and small
   children together. The part is added to that subtree's *debt*: the bytes that it must free.
3. A transaction that touches a subtree with a debt is evicted as a whole. But changes of
   non-persistent znodes are evicted one by one: the end of a session deletes unrelated znodes.
4. A znode that is mostly written alone pays with those writes, if they suffice. That spares the
   rare transaction that also changes another znode, as when a fail-over names a new primary.
"""

from typing import Final

from coord.core.state.paths import ROOT, parent_of
from coord.core.state.unwritten_changes import spans_in, time_at

DEPTH: Final = 16
PATH_BYTES_MAX: Final = 512
STEPS: Final = 256
COUNTS_MAX: Final = 20_000
EVICTION_RECORDS_MAX: Final = 256
"""Evictions are recorded for at most this many subtrees. Beyond that, records are merged into a
common ancestor."""


def subtree_of(path: bytes) -> bytes:
    """Return the path that a znode's usage is charged to: its own, or a shorter ancestor's."""
    if len(path) <= PATH_BYTES_MAX and path.count(ROOT) <= DEPTH:
        return path
    end = 0
    for _ in range(DEPTH):
        found = path.find(ROOT, end + 1)
        if not 0 <= found <= PATH_BYTES_MAX:
            break
        end = found
    return path[:end] or ROOT


class Eviction:
    """Evicts changes in two passes over the history, each from oldest to newest.

    Call `count` on every batch, then `make_room` once, then `evict` on every batch.
    """

    def __init__(self, *, is_lasting: bool) -> None:
        self.is_lasting = is_lasting
        self.total = 0
        self._counts: dict[bytes, int] = {}
        self._alone: dict[bytes, int] = {}
        """The part of `_counts` that is known to come from transactions with a single change."""
        self._sparing: set[bytes] = set()
        """The debtors of rule 4."""
        self._debts: dict[bytes, int] = {}

    def count(self, changes: bytes) -> None:
        """Add the size of each encoded change to the usage of its subtree."""
        self.total += len(changes)
        spans = spans_in(changes)
        for at, (zxid, path, start, end) in enumerate(spans):
            subtree = subtree_of(path)
            self._counts[subtree] = self._counts.get(subtree, 0) + end - start
            is_first = at == 0 or spans[at - 1][0] != zxid
            if self.is_lasting and is_first and self._end_of(spans, at) == at + 1:
                self._alone[subtree] = self._alone.get(subtree, 0) + end - start
        while len(self._counts) > COUNTS_MAX:
            small = 4 * self.total // COUNTS_MAX
            counts = self._counts
            self._counts = {}
            for path, size in counts.items():
                subtree = parent_of(path) if size < small and path != ROOT else path
                self._counts[subtree] = self._counts.get(subtree, 0) + size
            self._alone = {path: size for path, size in self._alone.items() if path in self._counts}

    def _end_of(self, spans: list[tuple[int, bytes, int, int]], first: int) -> int:
        """Return the index after the changes that are evicted together with `first` (rule 3)."""
        end = first + 1
        while self.is_lasting and end < len(spans) and spans[end][0] == spans[first][0]:
            end += 1
        return end

    def make_room(self, wanted: int) -> None:
        """Decide how many of the `wanted` bytes each subtree must free, largest subtree first."""
        step = wanted // STEPS + 1
        used: dict[bytes, int] = {}
        for path, size in self._counts.items():
            for each in _path_and_ancestors(path):
                used[each] = used.get(each, 0) + size
        large: dict[bytes, list[bytes]] = {}
        for path, size in used.items():
            if size >= step and path != ROOT:
                large.setdefault(parent_of(path), []).append(path)
        for _ in range(STEPS if wanted > 0 and used else 0):
            debtor = _largest_subtree(used, large)
            self._debts[debtor] = self._debts.get(debtor, 0) + step
            for each in _path_and_ancestors(debtor):
                used[each] -= step
        for debtor, debt in self._debts.items():
            if self._alone.get(debtor, 0) >= max(debt, (used[debtor] + debt) // 2):
                self._sparing.add(debtor)

    def evict(self, changes: bytes, evictions: dict[str, tuple[int, int]]) -> bytes:
        """Return the encoded changes without the evicted transactions.

        For each affected subtree, record the newest evicted zxid and its time in `evictions`.
        """
        if not self._debts:
            return changes
        spans = spans_in(changes)
        first = 0
        kept: list[bytes] = []
        lost: dict[bytes, tuple[int, int]] = {}
        while first < len(spans):
            zxid = spans[first][0]
            end = self._end_of(spans, first)
            payers = [self._debtor_of(spans[at][1]) for at in range(first, end)]
            if any(each and (len(payers) == 1 or each not in self._sparing) for each in payers):
                time_ms = time_at(changes, spans[first][2])
                for at in range(first, end):
                    payer = payers[at - first]
                    lost[payer or subtree_of(spans[at][1])] = zxid, time_ms
                    self._pay(payer, spans[at][3] - spans[at][2])
            else:
                kept.append(changes[spans[first][2] : spans[end - 1][3]])
            first = end
        for subtree, newest in lost.items():
            _record_eviction(evictions, subtree.decode(), newest)
        _merge_evictions(evictions)
        return b"".join(kept)

    def _debtor_of(self, path: bytes) -> bytes:
        """Return the nearest enclosing subtree that must still free bytes; b"" if none must."""
        subtree = subtree_of(path)
        while subtree not in self._debts:
            if subtree == ROOT:
                return b""
            subtree = parent_of(subtree)
        return subtree

    def _pay(self, debtor: bytes, size: int) -> None:
        debt = self._debts.get(debtor, 0)
        if debt > size:
            self._debts[debtor] = debt - size
        elif debt:
            del self._debts[debtor]


def _path_and_ancestors(path: bytes) -> list[bytes]:
    found = [path]
    while found[-1] != ROOT:
        found.append(parent_of(found[-1]))
    return found


def _largest_subtree(used: dict[bytes, int], large: dict[bytes, list[bytes]]) -> bytes:
    path = ROOT
    while path in large:
        sizes = [used[each] for each in large[path]]
        if max(sizes) < used[path] - sum(sizes):
            break
        path = large[path][sizes.index(max(sizes))]
    return path


def _record_eviction(
    evictions: dict[str, tuple[int, int]], subtree: str, newest: tuple[int, int]
) -> None:
    known = evictions.get(subtree)
    if known is None or known[0] < newest[0]:
        evictions[subtree] = newest


def _merge_evictions(evictions: dict[str, tuple[int, int]]) -> None:
    """Merge eviction records into common ancestors until at most `EVICTION_RECORDS_MAX` remain.

    Deep ancestors with many records are preferred.
    """
    while len(evictions) > EVICTION_RECORDS_MAX:
        by_ancestor: dict[str, list[str]] = {}
        for path in evictions:
            for ancestor in _path_and_ancestors(path.encode())[1:]:
                by_ancestor.setdefault(ancestor.decode(), []).append(path)
        # Merge into the root only as a last resort: every query would then report a gap.
        ranked = [
            (
                top != "/" and len(descendants) > 1,
                min(len(descendants), EVICTION_RECORDS_MAX // 4),
                len(top),
                top,
            )
            for top, descendants in by_ancestor.items()
        ]
        top = max(ranked)[3]
        oldest = sorted([(evictions[path][0], path) for path in by_ancestor[top]])
        for _zxid, path in oldest[: EVICTION_RECORDS_MAX // 2] if top == "/" else oldest:
            _record_eviction(evictions, top, evictions.pop(path))
