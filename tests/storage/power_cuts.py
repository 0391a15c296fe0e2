"""Simulate power cuts during log writes, with subsets of the pages written since the last flush.

python -m tests.storage.power_cuts CUTS SEED

A write is an LMDB transaction, or a small record (a frame) in the write-ahead file. Until its flush
is complete, any of its pages may be on the disk, one of them only in part. The next start must find
the state before the write or after it. After the flush it must find the state after it, because the
write may have been acknowledged. Of several small writes in flight at once, it must find a prefix.
"""

import random
import shutil
import sys
from contextlib import contextmanager
from itertools import combinations
from pathlib import Path
from tempfile import TemporaryDirectory

import attrs

from coord.core.consensus.log import HardState, LogPosition, position_after
from coord.server.storage import write_ahead
from coord.server.storage.log_file import FLUSHED, LARGE_BYTES
from coord.server.storage.recovery import open_log
from coord.server.storage.write_ahead import AHEAD
from tests.storage.samples import history, opened_log, persist, snapshot_named, write_without_flush

PAGE = 4096
FILES = ("data.mdb", AHEAD)
AHEAD_BYTES = 8 * PAGE
"""A small size for the write-ahead file, so that it fills up often."""
KINDS = {"append": 12, "replace": 3, "trim": 3, "promise": 2, "install": 0.3}
"""The kinds of log writes, each with its weight in the random choice."""
SELECTIONS_MAX = 40
"""The most subsets of one write's pages to try. If there are more, they are drawn at random."""


@attrs.frozen
class TornWrite:
    """A log write, or several in flight, that a power cut may interrupt.

    `before` and `after` are the contents of the log's files. `shown` lists the log's state before
    the writes and after each of them.
    """

    before: list[bytes]
    after: list[bytes]
    shown: list[object]
    flushed: tuple[bytes, bytes]
    """The file `log/flushed`, which records the last flushed write, before and after the writes.

    Each is the oldest content that a power cut could leave.
    """

    def selections(self, rng):
        """Yield the subsets of the changed pages that may have reached the disk.

        A page is (file, page number). If there are too many subsets, a random sample is taken.
        """
        written = [
            (file, number)
            for file, (before, after) in enumerate(zip(self.before, self.after, strict=True))
            for number in range(max(len(before), len(after)) // PAGE)
            if page(before, number) != page(after, number)
        ]
        if 2 ** len(written) <= SELECTIONS_MAX:
            for count in range(len(written) + 1):
                yield from combinations(written, count)
        else:
            yield from ((), written)
            for _ in range(SELECTIONS_MAX - 2):
                share = rng.random()
                yield [place for place in written if rng.random() < share]

    def left(self, selection, last_bytes=PAGE):
        """Return the files' contents if only the pages in `selection` have reached the disk.

        Of the last of these pages, only the first `last_bytes` bytes have.
        """
        left = [bytearray(data) for data in self.before]
        for place in selection:
            data, at = left[place[0]], place[1] * PAGE
            length = last_bytes if place == selection[-1] else PAGE
            data.extend(bytes(max(0, at + PAGE - len(data))))
            data[at : at + length] = page(self.after[place[0]], place[1])[:length]
        return left


def page(data, number):
    return data[number * PAGE : (number + 1) * PAGE]


class LogWriter:
    """Makes random log writes of the `KINDS`, as a replica does that follows several leaders."""

    def __init__(self, log, rng):
        self.log = log
        self.rng = rng
        self.epoch = 1

    def write(self):
        log, rng = self.log, self.rng
        log.writes_ahead = rng.random() < 0.7
        (kind,) = rng.choices(list(KINDS), list(KINDS.values()))
        end = log.hard.reach
        if kind == "promise":
            self.epoch += 1
            hard = attrs.evolve(log.hard, promised=self.epoch)
            log.write([persist(hard=hard)])
            return
        if kind == "install":
            end = LogPosition(end.index + 50, self.epoch, rng.getrandbits(60))
            hard = HardState(self.epoch, self.epoch, end.index, 0, end)
            log.write([persist(hard=hard, snapshot=snapshot_named("tree.2", end))])
            return
        truncate_after = None
        if kind == "replace" and log.last_index > log.base.index:
            self.epoch += 1
            truncate_after = rng.randint(log.base.index, log.last_index - 1)
            end = self.point(truncate_after)
        size = rng.choice((20, 100, 100, 3000, 9000))
        entries = history(rng.choice((1, 1, 1, 2, 10)), after=end, epoch=self.epoch, size=size)
        hard = HardState(self.epoch, self.epoch, 0, 0, position_after(entries[-1]))
        trim_to = rng.randint(log.base.index, log.last_index) if kind == "trim" else None
        # Only a few lengths, so that an older configuration could be mistaken for this one.
        configuration = rng.randbytes(rng.choice((0, 300, 3000)))
        persists = [persist(*entries, hard=hard, truncate_after=truncate_after)]
        log.write(persists, trim_to, configuration)

    def point(self, index):
        if index == self.log.base.index:
            return self.log.base
        return position_after(self.log.read(index, index, 0)[0])


def writes_at_once(log, rng, folder):
    """Make small log writes that are in flight together, and yield a `TornWrite` for each.

    A `TornWrite` has the files before and after the unflushed writes, which a power cut may tear.
    """
    log.writes_ahead = True
    flushed = 2 * ((folder / FLUSHED).read_bytes(),)
    # Each list has the state after the last flush, and after each write since.
    files, shown = [files_in(folder)], [shown_by(log)]
    for _ in range(rng.randint(2, 12)):
        hard, base, entries, *rest = shown[-1]
        epoch = hard.promised or 1
        added = history(rng.choice((0, 1, 2)), after=hard.reach, epoch=epoch)
        end = position_after(added[-1]) if added else hard.reach
        hard = attrs.evolve(hard, promised=epoch, current_epoch=epoch, reach=end)
        if rng.random() < 0.6 and log.stage([persist(*added, hard=hard)]):
            if log._transaction is not None:
                break  # the write-ahead file is full, so this write goes into LMDB
            write_without_flush(log)
            files.append(files_in(folder))
            shown.append((hard, base, (*entries, *added), *rest))
            yield TornWrite(files[0], files[-1], [*shown], flushed)
        elif log.under_way:
            log.commit()
            log.finish()
            del files[0], shown[0]
            assert shown_by(log) == shown[0]
    for _ in range(log.under_way):
        log.commit()
        log.finish()


def shown_by(log):
    first = log.base.index + 1
    entries = log.read(first, log.last_index, 1 << 30) if log.last_index >= first else []
    return log.hard, log.base, tuple(entries), log.tree, log.configuration


def writes(folder, rng):
    """Make random writes to a new log for ever, and yield a `TornWrite` for each."""
    log = opened_log(folder)
    writer = LogWriter(log, rng)
    number = folder / "log" / FLUSHED
    flushed = number.read_bytes()
    log.write_ahead()
    data, shown = files_in(folder / "log"), shown_by(log)
    while True:
        writer.write()
        before, shown_before = data, shown
        data, shown = files_in(folder / "log"), shown_by(log)
        flushed_before = flushed
        if log.configuration != shown_before[-1] and len(log.configuration) > LARGE_BYTES:
            flushed = number.read_bytes()  # a write of a large record also flushes the mark
        yield TornWrite(before, data, [shown_before, shown], (flushed_before, flushed))
        if rng.random() < 0.2:
            yield from writes_at_once(log, rng, folder / "log")
            data, shown = files_in(folder / "log"), shown_by(log)


def files_in(folder):
    return [(folder / name).read_bytes() for name in FILES]


def found_after(folder, files, flushed):
    """Write a log's files, with `log/flushed`, into `folder`; open it, and return its state."""
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir()
    for name, data in zip(FILES, files, strict=True):
        (folder / name).write_bytes(data)
    (folder / FLUSHED).write_bytes(flushed)
    log = open_log(folder)
    try:
        return shown_by(log)
    finally:
        log.close()


def play(folder, cuts, seed):
    """Simulate at least `cuts` power cuts during random log writes, and check each recovery.

    Returns how often the log had the state before the write, and how often a later state.
    """
    rng = random.Random(seed)
    found = [0, 0]
    for cut in writes(folder, rng):
        for selection in cut.selections(rng):
            left = cut.left(selection, rng.choice((PAGE, PAGE, PAGE, rng.randrange(PAGE))))
            shown = found_after(folder / "cut", left, cut.flushed[0])
            assert shown in cut.shown, "neither the state before a write nor after it"
            found[shown != cut.shown[0]] += 1
        assert found_after(folder / "cut", cut.after, cut.flushed[1]) == cut.shown[-1]
        if sum(found) >= cuts:
            break
    return found


if __name__ == "__main__":
    write_ahead.FILE_BYTES = AHEAD_BYTES
    # In memory, so that the thousands of starts wait for no disk.
    with TemporaryDirectory(dir="/dev/shm") as folder:
        print("before the write, after it:", play(Path(folder), *map(int, sys.argv[1:])))


@contextmanager
def lagging_mark(log, folder):
    """Close the log after the block, and reset its flush mark to what it was before the block.

    The *flush mark* is the file `log/flushed`, which records the log's last flushed write. After
    the reset, the log has no proof that the block's writes were flushed, as after a power cut.
    """
    mark = (folder / "log" / FLUSHED).read_bytes()
    yield
    log.close()
    (folder / "log" / FLUSHED).write_bytes(mark)


def ending_with(*entries, promised=1):
    return persist(*entries, hard=HardState(promised, 1, 0, 0, position_after(entries[-1])))
