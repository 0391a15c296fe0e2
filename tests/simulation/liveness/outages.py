"""Sweeps the length and the starting moment of short outages, and counts the harm to holders.

    python -m tests.simulation.liveness.outages [--record]

A *cell* is one kind of holder in one outage. Each cell has several holders, which the outage hits
at different moments of their cycle of pings. No cell may lose more locks, or have more writes
with an unknown outcome, than `outages.txt` records for release 0.12. `--record` prints that file's
lines for the client in use.
"""

import argparse
import random
import sys
from contextlib import suppress
from itertools import product
from pathlib import Path

import attrs
import pytest
import trio

from coord import client
from coord.client._connection import server_choice
from tests.simulation.flavours import SECOND
from tests.simulation.liveness.clients import ClientMachine
from tests.simulation.liveness.story import Story

TIMEOUT_S = 10
MOMENTS = 7
"""The number of holders of each kind in one outage.

A prime spreads them evenly over the time between two pings or writes.
"""
WRITE_EVERY_S = TIMEOUT_S / 18

KINDS = ("all-pause", "one-pauses", "dropped", "refused")
LENGTHS_S = (2, 3, 4, 4.5, 5, 6, 7.5, 8)
RECORD = Path(__file__).with_suffix(".txt")


@attrs.frozen
class Holder:
    prove: str
    writes: bool
    addresses: int


HOLDERS = [Holder(*each) for each in product(("sync", "ping"), (False, True), (1, 3))]


@attrs.define
class Harm:
    lost: int = 0
    unknown: int = 0

    def __str__(self) -> str:
        return f"{self.lost}/{self.unknown}"


class _LongestPauses(random.Random):
    """Makes a client's random backoff always its longest, so that releases can be compared."""

    def uniform(self, _least: float, most: float) -> float:
        return most


class _OrderedMachine(ClientMachine):
    """A client's machine that tries its servers in the given order, not the nearest first."""

    def server_list(self, config: client.ClientConfig) -> server_choice.ServerList:
        if len(self.servers) == 1:
            return super().server_list(config)
        return server_choice.ServerList(config.hosts.addresses, self.open_stream, shuffles=False)


class Outage:
    """One simulated outage of a given kind and length, which hits lock holders of every kind."""

    def __init__(self, kind: str, seconds: float) -> None:
        self.kind = kind
        self.seconds = seconds
        self.harms = {holder: Harm() for holder in HOLDERS}
        self._holding = 0

    def run(self) -> Outage:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(server_choice, "random", _LongestPauses(0))
            Story(self._story, has_tls=False, crowd=0).to_the_end()
        return self

    def regressions(self) -> list[str]:
        """Describe each kind of lock holder that did worse than `outages.txt` records.

        Worse means more lost locks, or more writes with an unknown outcome.
        """
        rows = [line.split() for line in RECORD.read_text().splitlines()]
        (row,) = (each[2:] for each in rows if each[:2] == [self.kind, f"{self.seconds:g}"])
        recorded = [Harm(*map(int, cell.split("/"))) for cell in row]
        return [
            f"{holder}: {harm!r} instead of {old!r}"
            for (holder, harm), old in zip(self.harms.items(), recorded, strict=True)
            if harm.lost > old.lost or harm.unknown > old.unknown
        ]

    def __str__(self) -> str:
        return f"{self.kind:<12}{self.seconds:<5g}" + "  ".join(map(str, self.harms.values()))

    async def _story(self, run: Story) -> None:
        world = run.world
        world.elections.excuse(2 * TIMEOUT_S * SECOND)
        servers = sorted(world.replicas, key=lambda each: each == world.leader)
        async with trio.open_nursery() as nursery:
            for number, (holder, moment) in enumerate(product(HOLDERS, range(MOMENTS))):
                program = _OrderedMachine(world, str(number), "A", servers[: holder.addresses])
                world.programs.append(program)
                nursery.start_soon(self._hold, program, holder, moment)
            await trio.sleep(0.7 * TIMEOUT_S)
            assert self._holding == len(world.programs)
            nursery.start_soon(self._strike, world, servers[0])
            await trio.sleep(1.1 * TIMEOUT_S)
            nursery.cancel_scope.cancel()

    async def _strike(self, world, follower: int) -> None:
        length_us = int(self.seconds * SECOND)
        match self.kind:
            case "all-pause":
                for host in world.hosts.values():
                    host.pause(length_us)
            case "one-pauses":
                world.hosts[follower].pause(length_us)
            case "dropped":
                for program in world.programs:
                    program.machine.offline_until = world.timeline.now + length_us
            case "refused":
                for program in world.programs:
                    program.unreachable = set(world.replicas)
                    program.reset_connections()
                await trio.sleep(self.seconds)
                for program in world.programs:
                    program.unreachable.clear()

    async def _hold(self, program: ClientMachine, holder: Holder, moment: int) -> None:
        harm, path = self.harms[holder], f"/{program.machine.name}"
        await trio.sleep(TIMEOUT_S / 3 * moment / MOMENTS)
        began = trio.current_time()
        async with (
            program.connect(session_timeout=TIMEOUT_S, prove=holder.prove) as zk,
            trio.open_nursery() as nursery,
        ):
            with suppress(client.LockLost):
                async with zk.lock(path):
                    self._holding += 1
                    if holder.writes:  # outside the block, so that a lost lock hides no outcome
                        nursery.start_soon(_keep_writing, zk, path, harm, began)
                    await trio.sleep_forever()
            harm.lost += 1


async def _keep_writing(zk: client.Client, path: str, harm: Harm, began: float) -> None:
    while True:
        await trio.sleep(WRITE_EVERY_S - (trio.current_time() - began) % WRITE_EVERY_S)
        try:
            async with zk.transaction() as writes:
                writes.set_data(path, b"")
        except client.OutcomeUnknown:
            harm.unknown += 1
        except client.NoNode:  # the lock's znode has gone with its last holder
            return


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--record", action="store_true", help="print the rows, and compare none")
    options = parser.parse_args()
    is_worse = False
    for kind, seconds in product(KINDS, LENGTHS_S):
        outage = Outage(kind, seconds).run()
        regressions = [] if options.record else outage.regressions()
        print(outage, *regressions, sep="\n    ", flush=True)
        is_worse |= bool(regressions)
    return int(is_worse)


if __name__ == "__main__":
    sys.exit(main())
