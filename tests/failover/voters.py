"""Real sidecars beside the copies of `database`, on a replica in memory and a virtual clock."""

import math

import trio
from attrs import evolve

from coord.programs.failover import operations
from coord.programs.failover.driver import StepError, time_limit
from coord.programs.failover.rules import standing
from tests.failover.database import Database
from tests.failover.service import PATH, Copy, Run, Service, T

TICK = T / 200


class Driver:
    """A `VotingDriver` that runs one statement of a step in each tick."""

    def __init__(self, copy):
        self.copy = copy

    async def probe(self, order):
        return await self._run("probe", order, T / 4)

    async def promote(self, order):
        await self._run("promote", order, T)

    async def demote(self, order):
        await self._run("demote", order, T / 3)

    async def follow(self, order):
        await self._run("follow", order, T)

    async def detach(self, order):
        await self._run("detach", order, T)

    async def stay(self, order):
        await self._run("stay", order, math.inf)

    async def rewind(self, order):
        await self._run("rewind", order, math.inf)

    async def _run(self, name, order, limit):
        copy = self.copy
        copy.service.journal.append(Run(copy.name, name, {}))
        step = getattr(copy.database, name)(order)
        with time_limit(limit, f"{name} has not ended"):
            while name not in copy.failing:
                copy.service.replicate()
                try:
                    next(step)
                except StopIteration as end:
                    return end.value
                await trio.sleep(copy.seconds.get(name, TICK))
        raise StepError(f"{name} has failed")


class Voter(Copy):
    """A host. `seconds` has the time of each statement of a step."""

    def __init__(self, service, name):
        super().__init__(service, name)
        self.database = service.databases[name] = Database(name, service.databases)
        self.options = "abc"
        """Its sidecar's --voters; "" for --async."""

    def memory(self, has_data):
        memory = super().memory(has_data)
        memory.can_vote, memory.report = True, evolve(memory.report, voters=tuple(self.options))
        return memory

    def driver(self, _has_data):
        return Driver(self)

    def lose_power(self):
        self.kill_sidecar()
        self.database.crash()

    def boot(self):
        self.database.boot()
        self.start()

    async def restart_with(self, options):
        await self.process.stop()
        self.options = options
        self.start()
        await trio.sleep(T / 10)


class Group(Service):
    """The voters a, b and c, and a spare copy d, whose sidecar a test may start."""

    def __init__(self, servers, zk, nursery):
        super().__init__(servers, zk, nursery)
        self.databases = {}
        self.copies = [Voter(self, name) for name in "abcd"]

    def replicate(self):
        for each in self.databases.values():
            each.replicate()

    async def begin(self, names="abc"):
        """Make a the primary, and the others its standbys. Return the copies with these names."""
        self["a"].database.is_primary = True
        for name in names:
            self[name].start()
        await trio.sleep(T / 10)
        await self.switch("a")
        await trio.sleep(T / 4)
        await self.settle()
        return [self[name] for name in names]

    def cut(self, copy, *others):
        """Cut the database of a copy off from these others, or from all."""
        copy.database.cut_from |= {each.name for each in others or self.copies}

    async def commit(self, copy, seconds=T / 2):
        """Write to a copy directly. Return the entry if it is acknowledged in time."""
        database = copy.database
        if not (database.is_running and database.is_primary):
            return None
        written = database.write()
        with trio.move_on_after(seconds):
            while True:
                await trio.sleep(T / 50)
                self.replicate()
                if database.is_acknowledged(written):
                    return written[-1]
        return None

    async def view(self):
        return await operations.read(self.zk, PATH)

    async def status(self):
        """Return the verdict of `coord failover status`, and its advice."""
        view = await self.view()
        return standing.verdict(view), standing.advice(view, PATH)
