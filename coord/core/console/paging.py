"""Cuts the console's lists into pages. `paging.js` draws the pager.

Each item of a list has a unique *key*, and the list is ordered by key. A request names the key
after which its page begins: the *cursor*. A page therefore keeps its place while earlier items come
and go, and the replica keeps no state. One pass over the unsorted keys finds a page, so no step has
to sort a whole list.

The cursor of a view's main list is the parameter `after`. That of any other list is `after:NAME`.
"""

from bisect import bisect_right
from collections.abc import Generator, Iterable, Mapping
from itertools import accumulate, islice
from typing import Any, Final

from coord.core.operations.slices import SLICE_BYTES

KEYS_AT_ONCE: Final = 500
ROWS_ALONE: Final = 100
ROWS_AMONG_OTHERS: Final = 20

Query = Mapping[str, str]


class Pager:
    """Keeps, of all keys that it is given, those of one page and the cursors of other pages."""

    def __init__(self, query: Query, size: int, name: str = "") -> None:
        self._parameter = f"after:{name}" if name else "after"
        self._after = query.get(self._parameter, "").encode()
        self._size = size
        self.keys: list[bytes] = []
        """The keys of the page, sorted."""
        self.before: list[bytes] = []
        """The keys of the previous page and its cursor, nearest first."""
        self._last: list[bytes] = []
        """The keys of the last page and its cursor, greatest first."""
        self._skipped = 0
        self.total = 0

    def add(self, keys: Iterable[bytes]) -> None:
        """Take some more keys, in any order."""
        if not (some := sorted(keys)):
            return
        size = self._size
        cut = bisect_right(some, self._after)
        self._skipped += cut
        self.total += len(some)
        self.keys = _fitting(sorted(self.keys + some[cut : cut + size]), size)
        nearest = some[max(0, cut - size - 1) : cut]
        self.before = _fitting(sorted(self.before + nearest, reverse=True), size + 1)
        self._last = _fitting(sorted(self._last + some[-size - 1 :], reverse=True), size + 1)

    def fill(self, keys: Iterable[bytes]) -> Generator[None]:
        """Take any number of keys, in steps."""
        left = iter(keys)
        while some := [*islice(left, KEYS_AT_ONCE)]:
            self.add(some)
            if len(some) == KEYS_AT_ONCE:
                yield

    @property
    def has_more(self) -> bool:
        """Whether another page follows."""
        return self._skipped + len(self.keys) < self.total

    def described(self) -> dict[str, Any]:
        """Say where the page is in its list. A cursor is None if there is no such page."""
        is_second = self._skipped <= min(self._size, len(self.before))
        cursors = {
            "previous": (b"" if is_second else self.before[-1]) if self._skipped else None,
            "next": self.keys[-1] if self.has_more else None,
            "last": self._last[-1] if self.has_more else None,
        }
        return {
            "parameter": self._parameter,
            "skipped": self._skipped,
            "count": len(self.keys),
            "total": self.total,
            **{
                name: None if key is None else key.decode(errors="replace")
                for name, key in cursors.items()
            },
        }


def inner_size(outer: Pager) -> int:
    """Return the page size of the lists inside a list's items: larger if an item is alone."""
    return ROWS_ALONE if outer.total == 1 else ROWS_AMONG_OTHERS


def descending(number: int) -> bytes:
    """Return the 10 bytes that begin a key, if greater numbers are to come first."""
    return b"%010d" % max(0, 10**10 - 1 - number)


def _fitting(keys: list[bytes], count: int) -> list[bytes]:
    """Return the first keys: fewer than `count` if they are very long, as a name may be."""
    sizes = [*accumulate(map(len, keys[:count]))]
    return keys[: min(count, max(2, bisect_right(sizes, SLICE_BYTES)))]
