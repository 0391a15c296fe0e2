"""Change random bytes of real log and tree files, then open them in a child process.

python -m tests.storage.flips ROUNDS SEED

Whatever the storage returns must be what was written. Otherwise it must report the damage. It must
never crash or hang.
"""

import multiprocessing
import random
import shutil
import sys
import tempfile
from collections import Counter
from pathlib import Path

from coord.core.consensus.log import HardState, position_after
from coord.server.backups.catch_up import write_checkpoint
from coord.server.storage.errors import Damaged
from coord.server.storage.storage import Storage
from coord.server.storage.write_ahead import AHEAD
from tests.storage.samples import everything, fill, history, persist, plant

ENTRIES, FLUSHED, COMMITTED = 300, 120, 240
SECONDS_MAX = 60


def made(folder: Path) -> None:
    """Create a data folder with 300 entries in many writes, and a checkpoint at entry 120."""
    storage = Storage.open(folder, 1)
    plant(storage.tree)
    entries = history(ENTRIES, size=90)
    for place in range(0, ENTRIES, 4):
        batch = entries[place : place + 4]
        hard = HardState(1, 1, min(COMMITTED, place), 0, position_after(batch[-1]))
        if place == ENTRIES - 20:
            storage.log.write_ahead()
        storage.log.write([persist(*batch, hard=hard)], max(0, place - 250), configuration=b"c")
        if place == FLUSHED:
            fill(storage.tree, 150)
            write_checkpoint(
                storage.tree, position_after(entries[FLUSHED - 1]), b"the configuration"
            )
    storage.close()


def flipped(file: Path, rng: random.Random) -> str:
    """Change up to eight random bytes of a file, or zero one sector. Return where, as text."""
    data = bytearray(file.read_bytes())
    end = len(data.rstrip(b"\0"))
    if rng.random() < 0.1:
        start = rng.randrange(-(-end // 512)) * 512
        data[start : start + 512] = bytes(512)
        places = [start]
    else:
        places = [rng.randrange(end) for _ in range(rng.randint(1, 8))]
        for place in places:
            data[place] ^= rng.choice((1 << rng.randrange(8), rng.randint(1, 255)))
    file.write_bytes(data)
    return f"{file.parent.name} at {places}"


def look(folder: Path, expected: object) -> str:
    """Open a damaged data folder, read all of it, and return a description of the outcome.

    Raises AssertionError if the storage returns anything other than what was written.
    """
    entries = history(ENTRIES, size=90)
    try:
        storage = Storage.open(folder, 1, may_lack_tree=True, suspects_log=True)
    except Damaged as fault:
        return f"ended: {type(fault).__name__}"
    log = storage.log
    assert log.last_index <= ENTRIES
    first = log.base.index + 1
    shown = log.read(first, log.last_index, 1 << 30) if log.last_index >= first else []
    assert shown == entries[log.base.index : log.last_index]
    if storage.lacks_tree:
        return "the tree is fetched"
    try:
        assert everything(storage.tree) == expected, "the tree is another one"
    except Damaged:
        return "the tree is found damaged when it is read"
    assert storage.tree.point.index <= log.last_index
    assert log.hard.reach == position_after(entries[-1]), "where the log ended is forgotten"
    if log.last_index < ENTRIES:
        return "entries are fetched"
    return "the log begins anew at the tree" if storage.warnings else "nothing was read there"


def opened_in_child(folder: Path, expected: object) -> str:
    """Open and check a damaged folder in a child process, and return the outcome from `look`.

    Raises AssertionError if the child crashes or hangs.
    """
    fork = multiprocessing.get_context("fork")
    said = fork.SimpleQueue()
    child = fork.Process(target=lambda: said.put(look(folder, expected)))
    child.start()
    child.join(SECONDS_MAX)
    if child.is_alive():
        child.kill()
        raise AssertionError("it hangs")
    if said.empty():
        raise AssertionError(f"it ended with {child.exitcode}")
    return said.get()


def play(rounds: int, seed: int, folder: Path) -> Counter[str]:
    """Damage `rounds` copies of one data folder at random, open each, and count the outcomes."""
    whole = folder / "whole"
    made(whole)
    storage = Storage.open(whole, 1)
    expected = everything(storage.tree)
    storage.close()
    outcomes: Counter[str] = Counter()
    for number in range(rounds):
        rng = random.Random(f"{seed} {number}")
        copy = folder / "copy"
        shutil.copytree(whole, copy)
        (tree,) = copy.glob("tree.*")
        file = rng.choice((copy / "log" / AHEAD, copy / "log" / "data.mdb", tree / "data.mdb"))
        where = flipped(file, rng)
        try:
            outcomes[opened_in_child(copy, expected)] += 1
        except AssertionError as fault:
            fault.add_note(f"seed {seed}, round {number}: {where}")
            raise
        shutil.rmtree(copy)
    return outcomes


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        print(play(*map(int, sys.argv[1:]), Path(folder)))
