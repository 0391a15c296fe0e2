"""Which state of the log counts after a stop, where a write waits for the device only once.

An LMDB file names two states: that of the last transaction and that of the one before. LMDB itself
waits twice for a commit, for the pages and then for the page that names them, so that this page
never comes first. Here it waits once, and what that may leave is sorted out at the next start.

Rules

1. A transaction writes all its pages, in any order, and ends with one flush. Nothing rests on it
   before that is complete, and the next one begins after it.
2. It writes only where neither of the two states before it has anything. So a power cut leaves the
   state before it whole, and of its own pages any selection: it is torn, or whole by luck.
3. The file `flushed` has the number of the last transaction whose flush was complete, and how many
   writes that follow it were (`write_ahead`). It is written without waiting, so after a power cut
   it may lag behind, and is never ahead.
4. A state with a number up to that is not torn. What is wrong with it is damage to something that
   may have been acknowledged, and is never taken for something that was not there.
5. A later state is torn if it lacks what the one before has: then that one counts. Old versions of
   pages lie where its own are missing, whole in themselves. So what a state holds hangs together:
   its pages by their keys, counts and uses (`pages`), its records by standing in one page with the
   number of the state, its entries by a chain up to the end that the hard state names. A record
   with pages of its own hangs on nothing: who writes one waits for the number, too, and until then
   the state passes for torn.
6. What counts is flushed before anything rests on it: a process may have ended before a flush. The
   first transaction of a start has the number of one that was torn before. So a power cut during a
   start may bring that one back, whole: nothing was said since, and it counts as if found at once.
7. When a flush fails, its state is taken back. The kernel may hold the lost pages for clean: the
   next start would find the state whole in memory, and another flush would prove nothing. But what
   a start finds may have been acknowledged. So if its flush fails, those pages are dropped from
   memory, and the next start judges what the disk has.
8. While the first start of a folder is under way the number is 0, and the log counts for nothing.
"""

import mmap
import os
import struct
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Final

import attrs

from coord import unix
from coord.consensus.log import follows
from coord.storage import log_format as records
from coord.storage.checksum import verified, with_checksum
from coord.storage.device import drop_cached, flush_data, flush_file
from coord.storage.environment import DATA, FOLDER_MODE, sync_folder
from coord.storage.errors import DamagedLog, StorageFailed
from coord.storage.pages import (
    HEAD_BYTES,
    KEPT_ELSEWHERE,
    NUMBER_AT,
    PAGE,
    Broken,
    Item,
    MetaPage,
    PageChecker,
    meta_pages,
)
from coord.storage.write_ahead import AHEAD, Cycle, Frame, frames_in, in_order, proven_in, read_file

FLUSHED: Final = "flushed"
DATABASES: Final = {b"state": True, b"entries": False}
"""Those of the log, and whether a bad value spoils them: a damaged entry is mended by others."""

LARGE_BYTES: Final = 1900
"""LMDB gives pages of its own to a value that is a little longer than this."""

_ALWAYS: Final = (1 << 64) - 1
"""In a folder without the file: who wrote there waited twice, and left nothing torn."""
_NUMBER_BITS: Final = 48
"""Of what the file says; above them stands the number of writes that follow."""


@contextmanager
def _failing(path: Path) -> Iterator[None]:
    """Turn the system's errors into ours."""
    try:
        yield
    except OSError as error:
        raise _failure(error, path) from error


def _failure(error: OSError, path: Path) -> StorageFailed:
    return StorageFailed(f"a write in {path} failed: {error.strerror}")


class Flushed:
    """The file with the number of the last transaction that is known to be flushed (rule 3)."""

    def __init__(self, folder: Path) -> None:
        """Open it, or make it; what it says is durable only after `sync`."""
        self._path = folder / FLUSHED
        with _failing(self._path):
            self._descriptor = os.open(self._path, os.O_RDWR | os.O_CREAT, 0o600)

    def note(self, number: int, following: int = 0) -> None:
        """Write the number of a transaction, and that of writes after it, without waiting."""
        said = records.NUMBER.pack(following << _NUMBER_BITS | number)
        value = with_checksum(FLUSHED.encode(), said)
        try:
            unix.pwrite(self._descriptor, value, 0)
        except OSError as error:
            raise _failure(error, self._path) from error

    def sync(self) -> None:
        """Wait until it is durable."""
        with _failing(self._path):
            flush_file(self._descriptor)

    def close(self) -> None:
        """Let go of the file; may be repeated."""
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1


def _flushed_in(folder: Path) -> tuple[int, int]:
    """Return up to which transaction the log there cannot be torn, and which write after it."""
    try:
        stored = (folder / FLUSHED).read_bytes()
    except FileNotFoundError:
        return _ALWAYS, 0
    value = verified(FLUSHED.encode(), stored)
    if value is None:
        return _ALWAYS, 0
    following, number = divmod(records.number(value), 1 << _NUMBER_BITS)
    return number, following


def recover(folder: Path) -> tuple[Flushed, list[Frame]]:
    """Make the state that counts the one that LMDB will show, durably; DamagedLog if there is none.

    Returns also the writes that follow it. Nobody may have the log open. One that is not there is
    made later.
    """
    try:
        with _failing(folder):
            folder.mkdir(FOLDER_MODE, exist_ok=True)
            flushed_to, following = _flushed_in(folder)
            number, frames = _settled(folder, flushed_to)
    except (Broken, struct.error) as broken:
        raise DamagedLog(f"{folder / DATA} is damaged: {broken}") from None
    if number != flushed_to:
        following = 0
    whole = in_order(frames, following)
    if whole is None:
        raise DamagedLog(
            f"{folder / AHEAD} is damaged or gone: some of the newest writes are missing"
        )
    flushed = Flushed(folder)
    try:
        flushed.note(number, following)
        flushed.sync()
        sync_folder(folder)
    except BaseException:
        flushed.close()
        raise
    return flushed, whole


def _settled(folder: Path, flushed_to: int) -> tuple[int, dict[int, Frame]]:
    """Settle which state counts; return its number, and the frames that follow it.

    0: the log begins anew, for nothing was ever written, or its first start was cut short (rule 8).
    """
    file = folder / DATA
    if not flushed_to:
        file.unlink(missing_ok=True)
    elif file.exists() and file.stat().st_size:
        ahead = read_file(folder)
        with closing(_LogFile(file)) as log:
            number = log.settle(max(flushed_to, proven_in(ahead)))
            if number:
                return number, frames_in(ahead, Cycle(number, log.secret()))
    (folder / AHEAD).unlink(missing_ok=True)
    return 0, {}


def roll_back(folder: Path) -> None:
    """Make the newest state one that never was (rule 7); as well as a disk that fails allows."""
    with closing(_LogFile(folder / DATA)) as file:
        file.roll_back()


class _LogFile:
    """The file of the log, while LMDB does not look."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._descriptor = os.open(path, os.O_RDWR)
        try:
            self._data = mmap.mmap(self._descriptor, 0, access=mmap.ACCESS_READ)
        except BaseException:
            os.close(self._descriptor)
            raise

    def close(self) -> None:
        """Let go of the file."""
        self._data.close()
        os.close(self._descriptor)

    def settle(self, flushed: int) -> int:
        """Find the state that counts, and make it the newest; return its number."""
        older, newest = meta_pages(self._data)
        if newest.number == 0:
            return 0  # nothing was ever written

        # The other page may name the very newest state, with a number that is damaged, or was on
        # its way to the disk.
        hidden = attrs.evolve(older, number=newest.number + 1)
        if self._is_whole(hidden, newest, flushed):
            place = ~newest.number & 1
            self._write(place * newest.free.page_bytes + NUMBER_AT, PAGE.pack(hidden.number))
            self._flush()
            return hidden.number
        if newest.number < flushed < _ALWAYS:
            raise Broken(f"its state {flushed} is lost")

        if newest.number <= flushed:  # it cannot be torn
            self._check(newest)
            return newest.number

        if not self._is_whole(newest, older, flushed):
            self._check(older)  # when that is broken, too, it is damage
            self.roll_back()
            newest = older
        self._flush()
        return newest.number

    def secret(self) -> bytes:
        """Return what the frames behind the newest state have; b"": there are none."""
        newest = meta_pages(self._data)[1]
        return self._records(newest).get(b"ahead", b"")

    def roll_back(self) -> None:
        """Let the page that names the newest state name the one before, as a yet older one."""
        older, newest = meta_pages(self._data)
        page_bytes = newest.free.page_bytes
        source, target = (older.number & 1) * page_bytes, (newest.number & 1) * page_bytes
        named = self._data[source + HEAD_BYTES : source + NUMBER_AT]
        self._write(target + HEAD_BYTES, named + PAGE.pack(max(0, newest.number - 2)))

    def _flush(self) -> None:
        """Wait for the device (rule 7)."""
        try:
            flush_data(self._descriptor)
        except OSError:
            self._data.close()  # pages that are mapped would stay
            with suppress(OSError):
                drop_cached(self._descriptor)
            raise

    def _is_whole(self, state: MetaPage, before: MetaPage, flushed: int) -> bool:
        """Whether a state is not damaged, nor torn if it may be (rules 4 and 5)."""
        try:
            self._check(state)
            return state.number <= flushed or self._is_consistent(state, before)
        except (Broken, struct.error):
            return False

    def _is_consistent(self, state: MetaPage, before: MetaPage) -> bool:
        """Whether all its own pages are there, and no old versions of them."""
        whole, end = self._extent(state)
        try:
            large_before = self._large_records(before)
        except (Broken, struct.error):
            return whole == end  # the next write had begun to take its place: this one was flushed
        if self._large_records(state) - large_before:
            return False
        if whole == end:
            return True
        # A disk that lost entries before goes on without them, until others have sent them.
        whole_before, end_before = self._extent(before)
        return whole_before < end_before and whole_before <= whole

    def _check(self, state: MetaPage) -> None:
        """Check all but what is in the entries: first its own number, which is most often it."""
        if state.number:
            hard = self._records(state).get(b"hard")
            if hard is not None and records.transaction_of(hard) not in (None, state.number):
                raise Broken(f"its state {state.number} is another one")
            PageChecker(self._data, state).check(DATABASES)
            if hard is None:
                raise Broken(f"its state {state.number} has no hard state")

    def _items(self, state: MetaPage, database: bytes) -> Iterator[Item]:
        """Go through what a database holds; nothing when it is not there yet."""
        pages = PageChecker(self._data, state)
        tree = pages.trees(DATABASES).get(database)
        return iter(()) if tree is None else pages.items(tree)

    def _records(self, state: MetaPage) -> dict[bytes, bytes]:
        """Return the records beside the entries that are what was written."""
        stored = {item.key: self._stored(item) for item in self._items(state, b"state")}
        values = {key: verified(key, value) for key, value in stored.items()}
        return {key: value for key, value in values.items() if value is not None}

    def _large_records(self, state: MetaPage) -> set[tuple[bytes, int]]:
        """Return the records that have pages of their own, and where."""
        items = self._items(state, b"state")
        return {(item.key, item.start) for item in items if item.flags & KEPT_ELSEWHERE}

    def _extent(self, state: MetaPage) -> tuple[int, int]:
        """Return up to where the log is what was written, and where it ended then."""
        values = self._records(state)
        base = records.unpacked_point(values.get(b"base"))
        index, chain, whole = base.index, base.chain, base.index
        for item in self._items(state, b"entries"):
            index += 1
            if item.key != records.INDEX.pack(index):
                raise Broken(f"entry {index} is not where it should be")
            entry = records.unpacked_entry(index, self._stored(item))
            if entry is not None and whole == index - 1 and follows(chain, entry):
                whole, chain = index, entry.chain
        reach = records.unpacked_hard(values.get(b"hard")).reach
        if 0 < reach.index < index:
            raise Broken(f"it holds entries behind its last one, {reach.index}")
        if reach.index == whole > base.index and reach.chain != chain:
            whole -= 1
        return whole, max(index, reach.index)

    def _stored(self, item: Item) -> bytes:
        return self._data[item.start : item.start + item.size]

    def _write(self, at: int, data: bytes) -> None:
        unix.pwrite(self._descriptor, data, at)
