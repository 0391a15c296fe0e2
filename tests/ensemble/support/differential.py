"""Send the same random requests to coord and ZooKeeper, and compare all replies and events.

    python -m tests.ensemble.support.differential --seeds 1:50 --steps 400

Session ids and zxids are compared by their order of appearance, and times only by whether they are
set. Several clients take turns, and may move between the servers of an ensemble. In its turn a
client syncs, to see the other clients' writes, and sends a batch of requests. What it receives up
to the last reply must be the same from both ensembles, in the same order, except where that order
is undefined. Known differences from ZooKeeper are avoided or normalized.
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
"""The report of a difference shows up to this many earlier requests for the same paths."""

DOCUMENTED = (
    "several writes at once, or the parts of a multi, may go over",
    "a `zookeeper_limits` made anew beside an old `zookeeper_stats`",
    "a top-level `check`",
    "`deleteContainer` from a client",
    "`create2` in a multi",
    "`exists` without READ",
    "create flags that do not fit the op code",
    "a null ACL in a multi",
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
"""The known differences from ZooKeeper, as worded in docs/moving/differences.md.

The random requests avoid these cases, or the comparison normalizes them.
"""
_SYNC = RandomStep(frames.SYNC)

TICK_MS = TIMEOUT_MS // 20
SETTINGS = {"super_digest": SUPER, "ttl": True, "election_ms": "30s"}
"""coord's settings. The long election timeout keeps a busy machine from causing elections."""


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
        # Log bad requests without stack traces, which would take most of the test's time.
        jvm = (*JVM_QUICK, "-XX:-StackTraceInThrowable", *options)
        super().__init__(folder, size, jvm=jvm, tick_ms=TICK_MS)

    def settings(self, replica: int) -> dict[str, str]:
        """Enable reconfiguration, which ZooKeeper then allows to authorized clients."""
        return super().settings(replica) | {"reconfigEnabled": "true"}


class TwoSides:
    def __init__(self, sides: tuple[ComparedServer, ComparedServer]) -> None:
        self.count = 0
        self._sides = sides
        self._taken: list[tuple[int, Sequence[RandomStep], list[Shown]]] = []

    def take(self, client: int, steps: Sequence[RandomStep]) -> list[Shown]:
        """Send one client's steps to both servers and return the replies, or raise `Differs`."""
        for side in self._sides:
            side.begin(client, steps)
        first, second = (side.end(client, steps) for side in self._sides)
        if first != second:
            self._explain(client, steps, first, second)
        self.count += len(first)
        self._taken.append((client, steps, first))
        return first

    def clear(self) -> None:
        """Compare the data, children and ACL of every znode that the run left, then delete all."""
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
        """Raise `Differs` with the first unequal reply, and earlier requests for the same paths."""
        pairs = enumerate(itertools.zip_longest(*shown))
        place, pair = next((place, pair) for place, pair in pairs if pair[0] != pair[1])
        self._taken.append((client, steps, shown[0][: place + 1]))
        *before, (content, last) = self._told()
        paths = re.findall(rb"/differential[/\w-]*", content) or [b""]
        lines = [line for each, line in before if any(path in each for path in paths)][-HISTORY:]
        lines += [last, f"{self._sides[0].name}: {pair[0]}", f"{self._sides[1].name}: {pair[1]}"]
        raise Differs("\n".join(lines))

    def _told(self) -> Iterator[tuple[bytes, str]]:
        """Yield the body of each request so far, with a line that describes it and its reply."""
        for client, steps, shown in self._taken:
            for step, reply in zip([_SYNC, *steps], shown, strict=False):
                yield step.content, f"client {client} {step.describe()} -> {reply}"


def run(addresses: Mapping[str, Sequence[Address]], seed: int, steps: int) -> int:
    """Compare two servers on the requests of one seed; return the number of equal replies.

    `addresses` maps each server's name, which a `Differs` error shows, to its addresses.
    """
    first, second = (ComparedServer(name, places) for name, places in addresses.items())
    both = TwoSides((first, second))
    try:
        # A standalone ZooKeeper has no membership to reconfigure.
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
    """Start coord and ZooKeeper; yield both ensembles, and by name the addresses to connect to."""
    with (
        CoordEnsemble(folder / "coord", replicas, tick_ms=TICK_MS, **SETTINGS) as ours,
        ComparedZooKeeper(folder / "zookeeper", zookeepers) as theirs,
    ):
        addresses = {
            "coord": [ours.address(i) for i in ours.ids],
            # Avoid ZooKeeper's leader: it answers a sync at once, even if clients of its followers
            # have seen later writes.
            "zookeeper": [theirs.address(i) for i in theirs.followers() or theirs.ids],
        }
        yield ours, theirs, addresses


def compare(seeds: Iterator[int], chosen: argparse.Namespace) -> int:
    """Start both ensembles and run seeds; return the number of replies in the seeds that passed.

    A seed that differs raises `Differs`. With --go-on, this function prints the difference and
    returns, so that the caller can run the remaining `seeds` on new ensembles.
    """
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
