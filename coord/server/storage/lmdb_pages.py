"""Checks the pages of an LMDB file before LMDB reads them.

LMDB's pages have no checksums. One flipped bit can make it show an older state, lose a key, or
crash. Values have coord's checksums; this module checks everything else. A closed file has these
properties, and a changed byte outside a value breaks at least one:

1. The newest of the two meta pages is well-formed. An even transaction has page 0, an odd one 1.
2. A record of the log repeats that number, so an older state cannot pass for it (`log_file`).
3. Each page has the right number and kind, and its items fill it without gaps.
4. Keys ascend within the bounds set by the parent pages. Depths and counts match `BTree`.
5. Each page is either used once or free.

A disk that drops a write may leave an older version of the same page, which has all these
properties. Only the sum of a tree's records reveals that (`tree_file.RecordSum`).

The check takes about 2 µs an item. The log and small trees are checked at once. A million znodes
take seconds, so a larger tree is checked in short steps while it is served (`Scrub`). Until that
scrub is done:

6. A page is checked before it is used, and before a key is reported missing: by `check_leaf` for a
   key, and by `passing` for a range.
7. Nothing is written to the file, because LMDB would trust the free list and copy damaged pages.
   The tree is not sent to peers either.

Source: mdb.c of LMDB 0.9, as a 64-bit little-endian host lays it out.
"""

import mmap
import struct
from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from struct import Struct
from time import perf_counter
from typing import Any, Final, NamedTuple

from librt.strings import read_i16_le, read_i64_le

from coord.base.frozen import frozen
from coord.server.storage.checksum import verified
from coord.server.storage.errors import DamagedTree

HEAD_BYTES: Final = 16
HEAD: Final = Struct("<QHHHH")  # number, unused, kind, lower, upper
META: Final = Struct("<IIQQ")  # magic, version, address, size of the map
TREE: Final = Struct("<IHHQQQQQ")
ENDS: Final = Struct("<QQ")  # last page, number of the transaction
NODE_BYTES: Final = 8  # size or page (low, high), flags or page, size of the key: u16 each
PAGE: Final = Struct("<Q")
RUN: Final = Struct("<I")  # the pages of a large value; replaces lower and upper of HEAD

MAGIC: Final = 0xBEEFC0DE
VERSION: Final = 1
BRANCH, LEAF, OVERFLOW, META_PAGE = 1, 2, 4, 8
OVERFLOWS, HOLDS_TREE = 1, 2
INTEGER_KEYS: Final = 8
NO_ROOT: Final = (1 << 64) - 1
NUMBER_AT: Final = HEAD_BYTES + META.size + 2 * TREE.size + 8


class Broken(Exception):  # noqa: N818 - never leaves this package
    """The file violates one of the properties."""


@frozen
class BTree:
    """LMDB's record of one B-tree. Only the free list's tree holds the page size."""

    page_bytes: int
    flags: int
    depth: int
    branches: int
    leaves: int
    overflow: int
    items: int
    root: int


@frozen
class MetaPage:
    """One of the file's first two pages. It points to a state of the whole file."""

    free: BTree
    """Free pages by the transaction that freed them."""
    main: BTree
    """The B-tree that lists the named databases."""
    last_page: int
    """The highest page number ever used."""
    number: int
    """The number of the transaction that wrote the page."""


def meta_pages(data: mmap.mmap) -> tuple[MetaPage, MetaPage]:
    """Return both meta pages, the newest last."""
    first = _meta_page(data, 0, 0)
    states = [first, _meta_page(data, 1, first.free.page_bytes)]
    older, newest = sorted(states, key=lambda state: state.number)
    if newest.number and states[newest.number & 1] is not newest:
        raise Broken(
            "the file's header is damaged: its two LMDB meta pages are swapped; check the disk"
        )
    if older.number == newest.number != 0:  # LMDB would open page 0, which may be the older state
        raise Broken(
            "the file's header is damaged: its two LMDB meta pages name the same transaction; check"
            " the disk"
        )
    return older, newest


def _meta_page(data: mmap.mmap, place: int, page_bytes: int) -> MetaPage:
    start = place * page_bytes
    if start + 4096 > len(data):
        raise Broken(
            "the file is damaged: it is cut off within its LMDB meta pages; check the disk"
        )
    number, _unused, kind, _lower, _upper = HEAD.unpack_from(data, start)
    at = start + HEAD_BYTES
    magic, version, address, _map_bytes = META.unpack_from(data, at)
    at += META.size
    free, main = _tree_at(data, at), _tree_at(data, at + TREE.size)
    last_page, transaction = ENDS.unpack_from(data, at + 2 * TREE.size)
    size = free.page_bytes
    is_plain = (magic, version, number, kind, address) == (MAGIC, VERSION, place, META_PAGE, 0)
    is_sized = size >= 4096 and not size & (size - 1) and size == (page_bytes or size)
    if not is_plain or not is_sized or (free.flags, main.flags) != (INTEGER_KEYS, 0):
        raise Broken(
            f"the file's header is damaged: page {place} is not a valid LMDB meta page; check the"
            " disk"
        )
    return MetaPage(free, main, last_page, transaction)


def _tree_at(data: mmap.mmap, at: int) -> BTree:
    return BTree(*TREE.unpack_from(data, at))


_DEPTH_MAX: Final = 32
_ITEMS_AT_ONCE: Final = 16


class Item(NamedTuple):
    """A key, and the offset and size of its value in the file."""

    key: bytes
    flags: int
    start: int
    size: int


Visit = Callable[[bytes, bytes, bytes], None]
"""Takes a database's name, a key, and the stored value with its verified checksum."""


class PageChecker:
    """Checks the pages of one state; raises Broken."""

    def __init__(self, data: mmap.mmap, state: MetaPage) -> None:
        self._data = data
        self._state = state
        self._page_bytes = state.free.page_bytes
        # LMDB maps all pages when it opens a file. Only free pages may lie beyond the file's end.
        if state.last_page > len(data) // self._page_bytes + len(data) // PAGE.size:
            raise Broken(
                f"the file's header is damaged: the LMDB meta page claims {state.last_page} pages,"
                " too many for the file's size; check the disk"
            )
        self._taken = bytearray(min(state.last_page, len(data) // self._page_bytes + 1) + 1)
        self._branches = self._leaves = self._overflow = 0

    def check(self, databases: Mapping[bytes, bool]) -> None:
        """Check the whole state. `databases` says of each whether its checksums are checked."""
        for _ in self.steps(databases):
            pass

    def steps(self, databases: Mapping[bytes, bool], visit: Visit | None = None) -> Iterator[None]:
        """Check the whole state, a few items at a time."""
        self._take(0)
        self._take(1)
        for name, tree in self.trees(databases).items():
            for count, item in enumerate(self.items(tree)):
                stored = self.check_value(item, has_checksum=databases[name])
                if visit is not None:
                    visit(name, item.key, stored)
                if count % _ITEMS_AT_ONCE == 0:
                    yield
        self._check_free()

    def trees(self, databases: Mapping[bytes, bool]) -> dict[bytes, BTree]:
        """Return the named databases."""
        found: dict[bytes, BTree] = {}
        for item in list(self.items(self._state.main)):
            if item.flags != HOLDS_TREE or item.size != TREE.size:
                raise Broken(
                    "LMDB's list of databases is damaged: it has an item that is not a database;"
                    " check the disk"
                )
            if item.key not in databases:
                raise Broken(
                    f"the file holds the unknown LMDB database {item.key!r}, so it is damaged or"
                    " not coord's; check the disk"
                )
            found[item.key] = _tree_at(self._data, item.start)
        return found

    def check_value(self, item: Item, *, has_checksum: bool = True) -> bytes:
        """Check that a value is not a database. If it has a checksum, verify and return it."""
        if item.flags & HOLDS_TREE:
            raise Broken(
                "an LMDB database is damaged: it holds another database where a value belongs;"
                " check the disk"
            )
        value = self._data[item.start : item.start + item.size] if has_checksum else b""
        if has_checksum and verified(item.key, value) is None:
            raise Broken(
                f"the stored record {item.key!r} is damaged: it has a wrong checksum; check the"
                " disk"
            )
        return value

    def _check_free(self) -> None:
        """Check that all pages that are not in use are free, once each (property 5)."""
        freed: list[int] = []
        for item in self.items(self._state.free):
            count = PAGE.unpack_from(self._data, item.start)[0] if item.size >= PAGE.size else -1
            if not 0 <= count < item.size // PAGE.size:
                raise Broken("LMDB's list of free pages is damaged; check the disk")
            first = item.start + PAGE.size
            freed += memoryview(self._data[first : first + count * PAGE.size]).cast("Q")
        for number in freed:
            if number > self._state.last_page:
                raise Broken(
                    f"LMDB's list of free pages is damaged: it names page {number}, which is beyond"
                    " the last page; check the disk"
                )
            if number < len(self._taken):
                self._take(number)
        unused = len(self._taken) - sum(self._taken)
        beyond = sum(number >= len(self._taken) for number in freed)
        if unused or len(self._taken) + beyond != self._state.last_page + 1:
            raise Broken(
                "LMDB's page lists are damaged: a page is neither in use nor listed as free; check"
                " the disk"
            )

    def items(self, tree: BTree) -> Iterator[Item]:
        """Yield the items of a B-tree, then check its counts."""
        branches, leaves, overflow = self._branches, self._leaves, self._overflow
        count = 0
        if tree.root == NO_ROOT:
            if tree.depth or tree.items:
                raise Broken(
                    "an LMDB database is damaged: it has no root page, but claims to have items;"
                    " check the disk"
                )
        else:
            if not 0 < tree.depth <= _DEPTH_MAX:
                raise Broken(
                    f"an LMDB database is damaged: it claims the impossible depth {tree.depth};"
                    " check the disk"
                )
            previous = b""
            order = tree.flags & INTEGER_KEYS
            for item in self._below(tree.root, tree.depth, b"", None, order):
                key = item.key[::-1] if order else item.key
                if count and key <= previous:
                    raise Broken(
                        "an LMDB database is damaged: its keys are out of order; check the disk"
                    )
                previous = key
                count += 1
                yield item
        found = (self._branches - branches, self._leaves - leaves, self._overflow - overflow, count)
        if found != (tree.branches, tree.leaves, tree.overflow, tree.items):
            raise Broken(
                "an LMDB database is damaged: it has other numbers of pages and items than its"
                " header says; check the disk"
            )

    def _below(
        self, number: int, depth: int, low: bytes, high: bytes | None, integers: int
    ) -> Iterator[Item]:
        if depth == 1:
            self._leaves += 1
            yield from self.leaf(number, low, high, integers)
            return
        self._branches += 1
        self._take(number)
        keys, children = self.branch(number, low, high, integers)
        for place, child in enumerate(children):
            upper = keys[place + 1] if place + 1 < len(keys) else high
            yield from self._below(child, depth - 1, keys[place], upper, integers)

    def branch(
        self, number: int, low: bytes, high: bytes | None, integers: int = 0
    ) -> tuple[list[bytes], list[int]]:
        """Return the lowest key and the page number of each child of a branch page."""
        nodes = self._nodes(number, BRANCH)
        keys = [node[3][::-1] if integers else node[3] for node in nodes]
        keys[0] = low
        for place, key in enumerate(keys):
            upper = keys[place + 1] if place + 1 < len(keys) else high
            if upper is not None and upper <= key:
                raise Broken(
                    "an LMDB branch page is damaged: its keys are out of order; check the disk"
                )
        return keys, [low | flags << 32 for _start, low, flags, _key in nodes]

    def leaf(
        self, number: int, low: bytes, high: bytes | None, integers: int = 0
    ) -> Iterator[Item]:
        """Yield the items of a leaf, whose keys must lie within the bounds."""
        self._take(number)
        for start, size, flags, key in self._nodes(number, LEAF):
            order = key[::-1] if integers else key
            if order < low or (high is not None and order >= high):
                raise Broken(
                    f"LMDB page {number} is damaged: it holds a key that belongs in another page;"
                    " check the disk"
                )
            yield self._item(start, key, flags, size)

    def _item(self, start: int, key: bytes, flags: int, size: int) -> Item:
        at = start + NODE_BYTES + len(key)
        if flags & ~(OVERFLOWS | HOLDS_TREE):
            raise Broken(
                f"an LMDB item is damaged: it has the unknown flags {flags:#x}; check the disk"
            )
        if flags & OVERFLOWS:
            run = int(PAGE.unpack_from(self._data, at)[0])
            self._take_run(run, (HEAD_BYTES - 1 + size) // self._page_bytes + 1)
            at = run * self._page_bytes + HEAD_BYTES
        return Item(key, flags, at, size)

    def _take_run(self, first: int, needed: int) -> None:
        """Take the overflow pages of a large value. They may be more than it needs.

        A value that shrinks within the transaction that wrote it keeps its run (`mdb_cursor_put`).
        LMDB does that to its own free list. A wrong length still breaks property 4 or 5.
        """
        start = first * self._page_bytes
        if start + needed * self._page_bytes > len(self._data):
            raise Broken(
                "an LMDB item is damaged: its large value reaches beyond the end of the file; check"
                " the disk"
            )
        number, _unused, kind, _lower, _upper = HEAD.unpack_from(self._data, start)
        count = int(RUN.unpack_from(self._data, start + 12)[0])
        is_inside = start + count * self._page_bytes <= len(self._data)
        if (number, kind) != (first, OVERFLOW) or count < needed or not is_inside:
            raise Broken(f"LMDB page {first} is damaged: it has a wrong header; check the disk")
        for number in range(first, first + count):
            self._take(number)
        self._overflow += count

    def _nodes(self, number: int, wanted: int) -> list[tuple[int, int, int, bytes]]:
        """Check a page (property 3); return each item's offset, first 32 bits, flags and key."""
        page_bytes = self._page_bytes
        start = number * page_bytes
        page = self._data[start : start + page_bytes]
        if len(page) < page_bytes:
            raise Broken(
                f"the file is cut short or damaged: LMDB page {number} lies beyond the end of the"
                " file; check the disk"
            )
        lower = _unsigned(page, 12)
        upper = _unsigned(page, 14)
        count = (lower - HEAD_BYTES) >> 1
        is_such = read_i64_le(page, 0) == number and _unsigned(page, 10) == wanted
        if not is_such or lower & 1 or count < 1:
            raise Broken(f"LMDB page {number} is damaged: it has a wrong header; check the disk")
        if not lower <= upper <= page_bytes:
            raise Broken(
                f"LMDB page {number} is damaged: its header gives impossible bounds for its free"
                " space; check the disk"
            )
        found: list[tuple[int, int, int, bytes]] = []
        filled = 0
        for pointer in range(HEAD_BYTES, lower, 2):
            place = _unsigned(page, pointer)
            if not upper <= place <= page_bytes - NODE_BYTES:
                raise Broken(
                    f"LMDB page {number} is damaged: an item begins outside that page's data; check"
                    " the disk"
                )
            head: int = read_i64_le(page, place)
            low, flags, key_bytes = head & 0xFFFFFFFF, head >> 32 & 0xFFFF, head >> 48 & 0xFFFF
            size = NODE_BYTES + key_bytes
            if wanted == LEAF:
                size += PAGE.size if flags & OVERFLOWS else low
            if place + size > page_bytes:
                raise Broken(
                    f"LMDB page {number} is damaged: an item reaches beyond the end of that page;"
                    " check the disk"
                )
            filled += size + (size & 1)
            key_at = place + NODE_BYTES
            found.append((start + place, low, flags, page[key_at : key_at + key_bytes]))
        if filled != page_bytes - upper:
            raise Broken(
                f"LMDB page {number} is damaged: its items do not take the space that its header"
                " says; check the disk"
            )
        return found

    def _take(self, number: int) -> None:
        if number >= len(self._taken):
            raise Broken(
                f"LMDB's index is damaged: page {number} is referenced, but is beyond the last"
                " page; check the disk"
            )
        if self._taken[number]:
            raise Broken(
                f"LMDB's index is damaged: page {number} is referenced twice; check the disk"
            )
        self._taken[number] = 1


def _unsigned(page: bytes, at: int) -> int:
    number: int = read_i16_le(page, at)
    return number & 0xFFFF


_BRANCHES_MAX: Final = 2000
"""How many branch pages are cached, at 12 KB each: enough for two million znodes."""


class Scrub:
    """Checks a tree's file in slices, and single pages on demand. All its values have checksums."""

    def __init__(
        self, file: Path, databases: Mapping[bytes, bool], visit: Visit | None = None
    ) -> None:
        """The file must not change until the scrub is done. `visit` gets each record once."""
        self._file = file
        with file.open("rb") as opened:
            self._data = mmap.mmap(opened.fileno(), 0, access=mmap.ACCESS_READ)
        try:
            newest = meta_pages(self._data)[1]
            self._asked = PageChecker(self._data, newest)
            """Checks pages on demand. `_steps` checks all pages again, in order."""
            self._trees = self._asked.trees(databases)
        except (Broken, struct.error) as fault:
            self._data.close()
            raise self._damaged(fault) from None
        self._steps: Iterator[None] = PageChecker(self._data, newest).steps(databases, visit)
        self._branches: dict[int, tuple[list[bytes], list[int]]] = {}
        self._leaves = bytearray(len(self._data) // newest.free.page_bytes)
        self.is_done = False

    def run(self, seconds: float) -> None:
        """Check more pages, for about so many seconds; raises DamagedTree."""
        deadline = perf_counter() + seconds
        try:
            while not self.is_done:
                if next(self._steps, self) is self:
                    self.close()
                elif perf_counter() >= deadline:
                    return
        except (Broken, struct.error) as fault:
            raise self._damaged(fault) from None

    def check_all(self, database: bytes, key: bytes | None = b"") -> None:
        """Check all leaves of a database at once, from that of a key on."""
        while key is not None:
            key = self.check_leaf(database, key)

    def passing(
        self, database: bytes, following: bytes | None, found: Iterator[Any]
    ) -> Iterator[Any]:
        """Yield a cursor's keys or items, each once all leaves up to its own are checked.

        `following` is what `check_leaf` returned for the cursor's start.
        """
        for item in found:
            key = item if isinstance(item, bytes) else item[0]
            while following is not None and key >= following:
                following = self.check_leaf(database, following)
            yield item
        self.check_all(database, following)  # damage may have hidden further keys from LMDB

    def check_leaf(self, database: bytes, key: bytes) -> bytes | None:
        """Check the leaf that holds a key, or would; return the next leaf's lowest key, or None."""
        if self.is_done:
            return None
        try:
            return self._check_leaf(database, key)
        except (Broken, struct.error) as fault:
            raise self._damaged(fault) from None

    def close(self) -> None:
        """Close the file; may be repeated."""
        if not self.is_done:
            self.is_done = True
            self._branches.clear()
            self._data.close()

    def _check_leaf(self, database: bytes, key: bytes) -> bytes | None:
        tree = self._trees.get(database)
        if tree is None or tree.root == NO_ROOT:
            return None
        number, low, high = tree.root, b"", None
        for _ in range(tree.depth - 1):
            keys, children = self._branch(number, low, high)
            place = bisect_right(keys, key) - 1
            number, low = children[place], keys[place]
            if place + 1 < len(keys):
                high = keys[place + 1]
        # a damaged number may be out of range
        is_known = self._leaves[number : number + 1] == b"\1"
        if not is_known:
            for item in self._asked.leaf(number, low, high):
                self._asked.check_value(item)
            self._leaves[number] = 1
        return high

    def _branch(self, number: int, low: bytes, high: bytes | None) -> tuple[list[bytes], list[int]]:
        known = self._branches.get(number)
        if known is None:
            if len(self._branches) >= _BRANCHES_MAX:
                self._branches.clear()
            known = self._branches[number] = self._asked.branch(number, low, high)
        return known

    def _damaged(self, fault: Exception) -> DamagedTree:
        return DamagedTree(f"{self._file} is damaged: {fault}")
