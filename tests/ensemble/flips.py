"""Damage random bytes in the files of one of three replicas while it is down, and restart it.

    python -m tests.ensemble.flips --flips 1000 --seed 1

The replica must either serve all acknowledged writes and reach the same state as the other two, or
exit with status 1 and a one-line error. Sometimes a second replica is down meanwhile, so that no
leader can be elected without the damaged one.
"""

import random
import shutil
import tempfile
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager
from pathlib import Path

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException

from coord.storage.write_ahead import AHEAD
from tests.storage.flips import flipped
from tests.support.processes import wait_for
from tests.support.runs import options
from tests.support.servers import PATIENT_MS, CoordEnsemble, kazoo

NODES = 200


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

    def round(self, spoil: Callable[[Path], str] | None = None) -> None:
        """Stop a replica, damage one of its files, restart it, and check the result.

        `spoil`, if given, damages the write-ahead file `log/ahead`. Otherwise random bytes change
        in that file or in an LMDB file.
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
        ahead = data / "log" / AHEAD
        file = ahead if spoil else draw.choice([ahead, *sorted(data.glob("*/data.mdb"))])
        where = spoil(file) if spoil else flipped(file, draw)
        self.flips += where.count(",") + 1
        before = len(process.output)
        try:
            self._start(victim, other, before)
            if not process.running:
                self._judge_end(victim, before)
                shutil.rmtree(data)
                copy.rename(data)
                process.start()
            else:
                shutil.rmtree(copy)
                self._note(file.parent.name.partition(".")[0], process.output[before:])
            ensemble.agree()
            self.check(victim)
        except BaseException as fault:
            fault.add_note(f"after {self.flips} flips: replica {victim}, {where}")
            fault.add_note(process.output[before:][-3000:])
            raise

    def _meanwhile(self, victim: int) -> int:
        """While `victim` is down, maybe write, or kill a second replica; return that id, or 0."""
        if self.random.random() < 0.2:
            other = self.random.choice([i for i in self.ensemble.ids if i != victim])
            self.ensemble.kill(other)
            return other
        if self.random.random() < 0.5:
            self.write()
        return 0

    def _start(self, victim: int, other: int, before: int) -> None:
        """Start `victim`, then `other` if not 0. Wait until all agree or `victim` has exited."""
        ensemble = self.ensemble
        process = ensemble.processes[victim]
        process.start()
        up = [i for i in ensemble.ids if i != other]
        if other:
            wait_for(
                lambda: not process.running or ensemble.is_alike(up) or self._lacks_state(before),
                f"{up} have the same state, or {victim} has ended",
            )
            if process.running and ensemble.is_alike(up):
                self.check(victim)
            ensemble.processes[other].start()
        wait_for(
            lambda: not process.running or ensemble.is_alike(),
            f"all have the same state, or {victim} has ended",
        )

    def _lacks_state(self, before: int) -> bool:
        """Return whether a replica has logged that a tree must be fetched from the leader.

        In that case, the two running replicas may be unable to serve without the third.
        """
        return any("fetched" in p.output[before:] for p in self.ensemble.processes.values())

    def _judge_end(self, victim: int, before: int) -> None:
        """Check that the damaged replica exited with status 1 and a one-line reason."""
        process = self.ensemble.processes[victim]
        output = process.output[before:]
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
        rounds = 0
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
