"""The same random requests to two servers; every reply and event compared, less ids and times.

A command:

    python -m tests.ensemble.support.differential --seeds 1:50 --steps 400

Several clients take turns, each at any server of its side, and each sees first what the others have
done. Who has its turn sends some requests at once; what it is sent until the last reply must be the
same on both sides, in the same order.
"""

import argparse
import itertools
import re
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from tests.ensemble.support.compared_server import TIMEOUT_MS, Address, ComparedServer, Shown
from tests.ensemble.support.random_requests import (
    LOGINS,
    QUOTA,
    ROOT,
    SUPER,
    RandomRequests,
    RandomStep,
)
from tests.support import frames
from tests.support.frames import boolean, buffer, int32, text
from tests.support.runs import options
from tests.support.servers import JVM_QUICK, CoordEnsemble, ProcessEnsemble, ZooKeeperEnsemble

HISTORY = 6
"""How many requests before a difference are shown, about the same paths."""

DOCUMENTED = (
    "several writes at once, or the parts of a multi, may go over",
    "a `zookeeper_limits` made anew beside an old `zookeeper_stats`",
    "a top-level `check`",
    "`deleteContainer` from a client",
    "`create2` in a multi",
    "`exists` without READ",
    "create flags that do not fit the op code",
    "requests behind a `setACL`, sent before it is answered",
    "several kinds of watches of one client on one path",
    "`checkWatches`",
    "a ping behind other requests",
    "the zxid in an event",
    "`setWatches` on a znode one may not read",
    "SASL where it is not set up",
    "characters above U+FFFF in ACLs, and in what `sync` repeats",
    "null paths, impossible counts, bad UTF-8 outside of paths, a `multiRead` of writes",
)
"""What is not drawn, or made the same: it stands so in docs/moving/differences.md."""
_SYNC = RandomStep(frames.SYNC)

TICK_MS = TIMEOUT_MS // 20
SETTINGS = {"super_digest": SUPER, "ttl": True, "election_ms": "30s"}
"""Of coord: no other leader is elected because a machine has much to do."""


class Differs(AssertionError):  # noqa: N818 - it names what was found
    """Two servers answered the same request in two ways."""


class ComparedZooKeeper(ZooKeeperEnsemble):
    def __init__(self, folder: Path, size: int) -> None:
        properties = {
            "DigestAuthenticationProvider.superDigest": SUPER,
            "extendedTypesEnabled": "true",
            "forceSync": "no",
            "digest.enabled": "false",
        }
        options = (f"-Dzookeeper.{key}={value}" for key, value in properties.items())
        # What is wrong with requests is told without its stack: it would take most of the time.
        jvm = (*JVM_QUICK, "-XX:-StackTraceInThrowable", *options)
        super().__init__(folder, size, jvm=jvm, tick_ms=TICK_MS)

    def settings(self, replica: int) -> dict[str, str]:
        """Members may change, by who has the right."""
        return super().settings(replica) | {"reconfigEnabled": "true"}


class TwoSides:
    def __init__(self, sides: tuple[ComparedServer, ComparedServer]) -> None:
        self.count = 0
        self._sides = sides
        self._taken: list[tuple[int, Sequence[RandomStep], list[Shown]]] = []

    def take(self, client: int, steps: Sequence[RandomStep]) -> list[Shown]:
        """Take a turn on both sides and return what came back; Differs when it is not the same."""
        for side in self._sides:
            side.begin(client, steps)
        first, second = (side.end(client, steps) for side in self._sides)
        if first != second:
            self._explain(client, steps, first, second)
        self.count += len(first)
        self._taken.append((client, steps, first))
        return first

    def clear(self) -> None:
        """Look at every znode that there is, then delete it."""
        self.take(0, [RandomStep(frames.AUTH, int32(0) + text("digest") + buffer(LOGINS[-1]))])
        found, level = [], [ROOT, QUOTA]
        reads = (frames.GET_CHILDREN2, frames.GET_DATA, frames.GET_ACL)
        while level:
            found += level
            steps = [RandomStep(code, text(p) + boolean(False)) for p in level for code in reads]
            listed = self.take(0, steps)[1 :: len(reads)]
            level = [
                f"{path}/{name}"
                for path, (_, _, _, error, body) in zip(level, listed, strict=True)
                if not error
                for name in body[0]
            ]
        self.take(0, [RandomStep(frames.DELETE, text(p) + int32(-1)) for p in reversed(found)])

    def _explain(self, client: int, steps: Sequence[RandomStep], *shown: list[Shown]) -> None:
        """Raise with the first reply that is not the same, and what led to it."""
        pairs = enumerate(itertools.zip_longest(*shown))
        place, pair = next((place, pair) for place, pair in pairs if pair[0] != pair[1])
        self._taken.append((client, steps, shown[0][: place + 1]))
        *before, (content, last) = self._told()
        paths = re.findall(rb"/differential[/\w-]*", content) or [b""]
        lines = [line for each, line in before if any(path in each for path in paths)][-HISTORY:]
        lines += [last, f"{self._sides[0].name}: {pair[0]}", f"{self._sides[1].name}: {pair[1]}"]
        raise Differs("\n".join(lines))

    def _told(self) -> Iterator[tuple[bytes, str]]:
        """What was asked so far, and in words with what came back."""
        for client, steps, shown in self._taken:
            for step, reply in zip([_SYNC, *steps], shown, strict=False):
                yield step.content, f"client {client} {step.describe()} -> {reply}"


def run(addresses: Mapping[str, Sequence[Address]], seed: int, steps: int) -> int:
    """One seed against two sides, named in what is raised; return how many replies were equal."""
    first, second = (ComparedServer(name, places) for name, places in addresses.items())
    both = TwoSides((first, second))
    try:
        # A ZooKeeper alone knows of no other members.
        for turn in RandomRequests(seed, reconfigures=len(second.addresses) > 1).turns(steps):
            both.take(*turn)
        both.clear()
    except Differs as difference:
        difference.add_note(f"seed {seed}, after {both.count} requests")
        raise
    finally:
        first.close()
        second.close()
    return both.count


@contextmanager
def beside_zookeeper(
    folder: Path, replicas: int = 1, zookeepers: int = 1
) -> Iterator[tuple[ProcessEnsemble, ProcessEnsemble, dict[str, list[Address]]]]:
    """coord and ZooKeeper, and where the clients of each go."""
    with (
        CoordEnsemble(folder / "coord", replicas, tick_ms=TICK_MS, **SETTINGS) as ours,
        ComparedZooKeeper(folder / "zookeeper", zookeepers) as theirs,
    ):
        addresses = {
            "coord": [ours.address(i) for i in ours.ids],
            # The leader of several answers a sync at once, though others have seen more.
            "zookeeper": [theirs.address(i) for i in theirs.followers() or theirs.ids],
        }
        yield ours, theirs, addresses


def compare(seeds: Iterator[int], chosen: argparse.Namespace) -> int:
    """Take seeds until there is a difference; return how many replies were the same."""
    count = 0
    with (
        tempfile.TemporaryDirectory() as folder,
        beside_zookeeper(Path(folder), chosen.replicas, chosen.zookeepers) as sides,
    ):
        ours, theirs, addresses = sides
        try:
            for seed in seeds:
                count += run(addresses, seed, chosen.steps)
                if seed % 10 == 0:
                    print(f"seed {seed}: {count} replies the same", flush=True)
        except Differs as difference:
            if not chosen.go_on:
                raise
            print(difference, *difference.__notes__, "", sep="\n", flush=True)
        spent = (ours.cpu_seconds(), theirs.cpu_seconds(), time.process_time())
        print("coord, ZooKeeper and this took {:.1f}, {:.1f} and {:.1f} s of a core".format(*spent))
    return count


def main() -> None:
    chosen = options(__doc__, seeds="1:20", steps=400, replicas=3, zookeepers=1, go_on=False)
    first, end = map(int, chosen.seeds.split(":"))
    seeds, count, began = iter(range(first, end)), 0, time.monotonic()
    while seeds.__length_hint__():
        count += compare(seeds, chosen)
    print(f"{count} replies the same in {time.monotonic() - began:.0f} s")


if __name__ == "__main__":
    main()
