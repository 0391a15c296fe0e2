"""The console's search for names below a path.

The search goes depth first, siblings by name. An answer ends at a limit and names the last path
visited; the next request resumes after that path, so the replica keeps no state. The store lists
children unsorted, so each answer reads all names of a znode's children and keeps those due next.
"""

from bisect import bisect_left
from collections.abc import Generator, Iterator
from contextlib import closing
from itertools import accumulate
from typing import Any, Final

from coord.core.console.tree import VisibleTree, key_of, text_of
from coord.core.operations.queries import next_slice
from coord.core.operations.slices import SLICE_BYTES
from coord.core.state import record as znode
from coord.core.state.paths import child_of
from coord.core.state.tree import DataTree

FOUND_MAX: Final = 200
FOUND_ON_REQUEST_MAX: Final = 5000
"""A request may ask for this many matches, so that a late page needs few answers."""
LOOKED_AT_MAX: Final = 20_000
LOOKED_AT_BYTES_MAX: Final = 16 << 20
"""An answer ends after this many matches, visited znodes, or bytes of visited paths."""
LISTED_MAX: Final = 2_000_000
"""The search reads at most this many children of one znode, which takes a second or two."""
FINISHED_MAX: Final = 500_000
"""An answer also ends once the subtrees that it has finished had this many children. The children
of unfinished znodes do not count, because the next answer lists them again."""
ZNODES_AT_ONCE: Final = 100
NAMES_AT_ONCE: Final = 1_000
"""The search yields after visiting this many znodes (perhaps on disk) or listing this many
names."""
SPACE: Final = "\N{OPEN BOX}"
"""The page shows this for a space at either end of a name."""


class PathFilter:
    """Selects the paths that contain a text, in any case.

    The text may have been pasted with spaces around it. A slash at its end stands for the end of a
    name, so "/a/" selects /a and its descendants, but not /ab.
    """

    def __init__(self, text: str) -> None:
        text = text.strip().lower().replace(SPACE, " ")
        self.text = text.rstrip("/") + "/" * text.endswith("/")

    def matches(self, path: bytes) -> bool:
        """Whether a path is selected."""
        return not self.text or self.text in f"{text_of(path)}/".lower()


class TreeSearch:
    """One answer of a search for the paths whose last part contains a text, in any case.

    A text with a slash is the end of a path, whose last name may be incomplete.
    """

    found_max = FOUND_MAX

    def __init__(self, tree: VisibleTree, text: str, after: str) -> None:
        """`after` is the path at which the previous answer ended, or "" for the first answer."""
        self._tree = tree
        folder, slash, self._wanted = PathFilter(text).text.rstrip("/").rpartition("/")
        self._folder = folder + slash
        self._last = after.encode()
        self._found: list[str] = []
        self._too_wide: list[str] = []
        self._end = b""
        self._looked_at = self._passed_over = self._listed = self._finished = self._closed = 0
        self._looked_at_bytes = 0

    def ask_for(self, most: str) -> None:
        """Let the answer have more than FOUND_MAX matches, if `most` is a greater number."""
        if most.isascii() and most.isdigit():
            self.found_max = max(self.found_max, min(int(most[:20]), FOUND_ON_REQUEST_MAX))

    def answer(self) -> dict[str, Any]:
        """Return what was found, and what was not searched.

        Not searched are the paths after `after`, the subtrees that the user may not read (`closed`
        counts them), and some children of the znodes in `too_wide`.
        """
        return {
            "found": self._found,
            "looked_at": self._looked_at + self._passed_over,
            "after": text_of(self._end),
            "closed": self._closed,
            "too_wide": self._too_wide,
        }

    def below(self, top: str) -> Generator[None]:
        """Search step by step, until the tree ends or the answer is full."""
        self._tree.enter(key_of(top))
        levels = [(yield from self._children(key_of(top)))]
        visited = 0
        while levels:
            path = next(levels[-1], None)
            if path is None:
                levels.pop()
                continue
            if not (self._last + b"/").startswith(path + b"/"):  # else an earlier answer visited it
                self._looked_at += 1
                self._looked_at_bytes += len(path)
                name_at = path.rindex(b"/") + 1
                if self.matches(path[:name_at], path[name_at:]):
                    self._found.append(text_of(path))
                if self._is_full():
                    self._end = path
                    return
            levels.append((yield from self._children(path)))
            visited += 1
            if visited % ZNODES_AT_ONCE == 0:
                yield

    def matches(self, prefix: bytes, name: bytes) -> bool:
        """Whether the search looks for the znode of this name; `prefix` is the rest of its path."""
        if not self._folder:
            return self._wanted in text_of(name).lower()
        is_named = text_of(name).lower().startswith(self._wanted)
        return is_named and text_of(prefix).lower().endswith(self._folder)

    def _is_full(self) -> bool:
        return (
            len(self._found) >= self.found_max
            or self._looked_at >= LOOKED_AT_MAX
            or self._looked_at_bytes >= LOOKED_AT_BYTES_MAX
            or self._finished >= FINISHED_MAX
        )

    def _children(self, path: bytes) -> Generator[None, None, Iterator[bytes]]:
        """Return the children to visit, in order, from where the previous answer ended."""
        store = self._tree.store
        record = store.get(path)
        if record is None:
            return iter(())
        prefix = child_of(path, b"")
        last = self._last
        first = last.removeprefix(prefix).partition(b"/")[0] if last.startswith(prefix) else b""
        if not self._tree.is_granted(path):
            return (
                prefix + name for name in self._tree.children_toward_grants(path) if name >= first
            )
        if not self._tree.may_read(path, record):
            self._closed += 1
            return iter(())
        count = znode.children_of(record)
        if not count:
            return iter(())
        if count > LISTED_MAX:
            self._too_wide.append(text_of(path))
        are_leaves = count > NAMES_AT_ONCE and DataTree(store).descendants(path, record) == count
        names = yield from self._names(path, first, only_matches=are_leaves)
        return self._paths(prefix, names, count)

    def _paths(self, prefix: bytes, names: list[bytes], count: int) -> Iterator[bytes]:
        yield from (prefix + name for name in names)
        self._finished += count

    def _names(
        self, path: bytes, first: bytes, *, only_matches: bool
    ) -> Generator[None, None, list[bytes]]:
        """Return the sorted child names from `first` on: all, or enough to fill an answer."""
        kept: list[bytes] = []
        prefix = child_of(path, b"")
        listed = 0
        is_full = False
        with closing(self._tree.store.listing(path)) as listing:
            while listed < LISTED_MAX and (names := next_slice(listing, NAMES_AT_ONCE)):
                listed += len(names)
                steps_before = self._listed // NAMES_AT_ONCE
                self._listed += max(len(names), sum(map(len, names)) * NAMES_AT_ONCE // SLICE_BYTES)
                if only_matches:
                    matches = [name for name in names if self.matches(prefix, name)]
                    self._passed_over += 0 if first else len(names) - len(matches)
                    names = matches
                if nearer := [n for n in names if n >= first and not (is_full and n > kept[-1])]:
                    kept = sorted(kept + nearer)
                    if (count := _enough_of(kept)) < len(kept):
                        kept = kept[:count]
                        is_full = True
                if self._listed // NAMES_AT_ONCE > steps_before:
                    yield
        return kept


def _enough_of(names: list[bytes]) -> int:
    """Return how many of these names fill an answer. The first may be the previous answer's."""
    sizes = list(accumulate(map(len, names[1:LOOKED_AT_MAX])))
    return 2 + bisect_left(sizes, LOOKED_AT_BYTES_MAX)
