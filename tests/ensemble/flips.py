"""Damage random bytes in the files of one of three replicas while it is down, and restart it.

    python -m tests.ensemble.flips --flips 1000 --seed 1

The replica must either serve all acknowledged writes and reach the same state as the other two, or
exit with status 1 and a one-line error. Sometimes a second replica is down meanwhile, so that no
leader can be elected without the damaged one.

Random damage mostly hits unused bytes, or ends the replica. So the first two rounds aim at the tree
and at an entry, which the other replicas must then supply.
"""

import random
import shutil
import sys
import tempfile
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, closing
from pathlib import Path

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException

from coord.server.storage.storage import Storage
from coord.server.storage.write_ahead import AHEAD
from tests.storage.flips import flipped
from tests.storage.samples import flip_bit
from tests.support.processes import wait_for
from tests.support.runs import options
from tests.support.servers import PATIENT_MS, CoordEnsemble, kazoo

NODES = 200
MAGIC = (0xBEEFC0DE).to_bytes(4, sys.byteorder)
"""The number that marks each of the two meta pages of an LMDB file."""

Spoil = Callable[[Path], tuple[Path, str]]
"""Damages a file of a data folder; returns that file, and the places with commas between them."""


def flip_in_tree(data: Path) -> tuple[Path, str]:
    """Flip a bit in each meta page of the tree, so that it cannot be opened."""
    (file,) = data.glob("tree.*/data.mdb")
    file.write_bytes(file.read_bytes().replace(MAGIC, bytes([MAGIC[0] ^ 1]) + MAGIC[1:], 2))
    return file, "the tree's first, and its second meta page"


def flip_in_entry(data: Path) -> tuple[Path, str]:
    """Flip a bit in the log's last entry but one, which the tree does not hold yet."""
    with closing(Storage.open(data, int(data.parent.name))) as storage:
        index = storage.log.last_index - 1
        assert storage.tree.point.index < index, "the tree would replace that entry"
    flip_bit(data / "log", b"entries", index.to_bytes(8, "big"), 20)
    return data / "log" / "data.mdb", f"entry {index}"


class Flipping:
    """Damages an ensemble's files repeatedly, and tracks acknowledged writes and the outcomes."""

    def __init__(self, ensemble: CoordEnsemble, seed: int) -> None:
        self.ensemble = ensemble
        self.random = random.Random(seed)
        self.acknowledged: dict[str, set[bytes]] = {}
        """Each znode's allowed values: the last acknowledged one, and later unanswered ones."""
        self.outcomes: Counter[str] = Counter()
        self.flips = 0
        self._written = 0
        self._logged: dict[int, int] = {}
        """The length of each replica's log when this round's damage was done."""

    def prepare(self) -> None:
        with self._client(self.ensemble.ids) as client:
            for number in range(NODES):
                client.create_async(f"/n{number}", b"first")
                self.acknowledged[f"/n{number}"] = {b"first"}
            client.create("/end")

    def write(self) -> None:
        running = [i for i in self.ensemble.ids if self.ensemble.processes[i].running]
        with self._client(running) as client:
            for _ in range(12):
                self._written += 1
                path = f"/n{self.random.randrange(NODES)}"
                value = b"%d." % self._written * self.random.choice((1, 10, 60))
                try:
                    client.set(path, value)
                except KazooException:
                    self.acknowledged[path].add(value)
                else:
                    self.acknowledged[path] = {value}

    def check(self, replica: int) -> None:
        with self._client([replica]) as client:
            client.retry(client.sync, "/")
            for path, values in self.acknowledged.items():
                found = client.retry(client.get, path)[0]
                assert found in values, f"replica {replica}: {path} is {found!r}, not of {values}"

    def round(self, spoil: Spoil | None = None) -> None:
        """Stop a replica, damage one of its files, restart it, and check the result.

        Without `spoil`, random bytes change in the write-ahead file or in an LMDB file.
        """
        ensemble, draw = self.ensemble, self.random
        self.write()
        victim = draw.choice(list(ensemble.ids))
        process = ensemble.processes[victim]
        if draw.random() < 0.3 and spoil is None:
            process.kill()
        else:
            assert process.terminate() == 0
        other = self._meanwhile(victim)
        data, copy = ensemble.folder / str(victim) / "data", ensemble.folder / "copy"
        shutil.copytree(data, copy)
        file, where = (spoil or self._flip_anywhere)(data)
        self.flips += where.count(",") + 1
        self._logged = {i: len(each.output) for i, each in ensemble.processes.items()}
        try:
            self._start(victim, other)
            if not process.running:
                self._judge_end(victim)
                shutil.rmtree(data)
                copy.rename(data)
                process.start()
            else:
                shutil.rmtree(copy)
                self._note(file.parent.name.partition(".")[0], self._news(victim))
            ensemble.agree()
            self.check(victim)
        except BaseException as fault:
            fault.add_note(f"after {self.flips} flips: replica {victim}, {where}")
            fault.add_note(self._news(victim)[-3000:])
            raise

    def _flip_anywhere(self, data: Path) -> tuple[Path, str]:
        file = self.random.choice([data / "log" / AHEAD, *sorted(data.glob("*/data.mdb"))])
        return file, flipped(file, self.random)

    def _news(self, replica: int) -> str:
        """Return what a replica has logged since this round's damage."""
        return self.ensemble.processes[replica].output[self._logged[replica] :]

    def _meanwhile(self, victim: int) -> int:
        """While `victim` is down, maybe write, or kill a second replica; return that id, or 0."""
        if self.random.random() < 0.2:
            other = self.random.choice([i for i in self.ensemble.ids if i != victim])
            self.ensemble.kill(other)
            return other
        if self.random.random() < 0.5:
            self.write()
        return 0

    def _start(self, victim: int, other: int) -> None:
        """Start `victim`, then `other` if not 0. Wait until all agree or `victim` has exited."""
        ensemble = self.ensemble
        process = ensemble.processes[victim]
        process.start()
        up = [i for i in ensemble.ids if i != other]
        if other:
            wait_for(
                lambda: not process.running or ensemble.is_alike(up) or self._lacks_state(),
                f"{up} have the same state, or {victim} has ended",
            )
            if process.running and ensemble.is_alike(up):
                self.check(victim)
            ensemble.processes[other].start()
        wait_for(
            lambda: not process.running or ensemble.is_alike(),
            f"all have the same state, or {victim} has ended",
        )

    def _lacks_state(self) -> bool:
        """Return whether a replica has logged that a tree must be fetched from the leader.

        In that case, the two running replicas may be unable to serve without the third.
        """
        return any("fetched" in self._news(replica) for replica in self.ensemble.ids)

    def _judge_end(self, victim: int) -> None:
        """Check that the damaged replica exited with status 1 and a one-line reason."""
        process = self.ensemble.processes[victim]
        output = self._news(victim)
        said = [line for line in output.splitlines() if line.startswith("coord: ")]
        assert process.status == 1, f"it ended with {process.status}"
        assert len(said) == 1, said
        assert "damaged" in said[0] or "differ" in said[0] or "tree" in said[0], said
        assert "Traceback" not in output
        self.outcomes["ended with one line"] += 1

    def _note(self, file: str, output: str) -> None:
        """Count how a replica that survived the damage dealt with it, according to its log."""
        assert "Traceback" not in output
        if "fetched from the leader" in output:
            self.outcomes["tree fetched anew"] += 1
        elif "does not stand for election" in output:
            self.outcomes["entries mended"] += 1
        elif "the log restarts" in output:
            self.outcomes["log begun anew at the tree"] += 1
        elif "held no entry" in output:
            self.outcomes["a frame without entries"] += 1
        else:
            self.outcomes[f"nothing read there ({file})"] += 1

    def _client(self, replicas: Iterable[int]) -> AbstractContextManager[KazooClient]:
        return kazoo(
            self.ensemble.hosts_of(replicas),
            connection_retry={"max_tries": -1, "delay": 0.02, "max_delay": 0.2},
            command_retry={"max_tries": 200, "delay": 0.02, "max_delay": 0.2},
        )


def play(folder: Path, flips: int, seed: int, *, is_told: bool = False) -> Flipping:
    with CoordEnsemble(folder, tick_ms=PATIENT_MS) as ensemble:
        flipping = Flipping(ensemble, seed)
        flipping.prepare()
        flipping.round(flip_in_tree)
        flipping.round(flip_in_entry)
        rounds = 2
        while flipping.flips < flips:
            flipping.round()
            rounds += 1
            if is_told and rounds % 10 == 0:
                print(f"{rounds} restarts, {flipping.flips} flips: {_told(flipping)}", flush=True)
        for replica in ensemble.ids:
            flipping.check(replica)
    return flipping


def _told(flipping: Flipping) -> str:
    return ", ".join(f"{count} {name}" for name, count in flipping.outcomes.most_common())


def main() -> None:
    given = options(__doc__, flips=1000, seed=1)
    with tempfile.TemporaryDirectory() as folder:
        done = play(Path(folder), given.flips, given.seed, is_told=True)
    print(f"{done.flips} flips, nothing wrong and nothing lost: {_told(done)}")


if __name__ == "__main__":
    main()
