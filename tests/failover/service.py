"""A fake replicated service with real sidecars, on replicas in memory and a virtual clock."""

import math
import signal
from typing import NamedTuple

import trio
from attrs import evolve

from coord import client
from coord.programs.failover import operations
from coord.programs.failover.driver import StepError
from coord.programs.failover.hooks import Hooks
from coord.programs.failover.rules import timing
from coord.programs.failover.rules.actions import Cause
from coord.programs.failover.rules.memory import Memory
from coord.programs.failover.rules.standing import standing, verdict
from coord.programs.failover.rules.state import Report
from coord.programs.failover.sidecar import Sidecar
from coord.programs.failover.znodes import RefusedError

PATH = "/db/primary"
T = 4


class Run(NamedTuple):
    """One run of a hook, from its beginning."""

    name: str
    hook: str
    variables: dict[str, str]
    """Without the prefix COORD_FAILOVER_."""


class Process:
    """One run of a sidecar."""

    def __init__(self):
        self.signals, self.received = trio.open_memory_channel(math.inf)
        self.scope, self.ended = trio.CancelScope(), trio.Event()
        self.zk = None
        self.result = None
        """The signal that has ended it, or its error."""

    async def stop(self, number=signal.SIGTERM):
        self.signals.send_nowait(number)
        await self.ended.wait()
        return self.result


class KnowingHooks(Hooks):
    """A driver that also tells what a service's own driver would find."""

    def __init__(self, copy, has_data):
        super().__init__(copy._hook, has_data)
        object.__setattr__(self, "copy", copy)

    async def probe(self, order):
        return evolve(await super().probe(order), **self.copy.findings)


class Copy:
    """One copy of the service. Its data are a count of writes."""

    def __init__(self, service, name):
        self.service, self.name, self.host = service, name, f"host-{name}"
        self.is_primary, self.source, self.writes, self.is_lagging = False, None, 0, False
        self.failing = set()
        """The hooks that fail."""
        self.cause = Cause.OTHER
        """Why they fail."""
        self.findings = {}
        """Further fields of each `Probe`."""
        self.seconds = {}
        """How long each hook takes before it has its effect."""
        self.timeout = T
        """Its sidecar's --timeout. The servers grant T."""
        self.process, self.said = None, []

    def start(self, *, has_data=True, path=PATH, **options):
        self.process = Process()
        self.service.nursery.start_soon(self._run, self.process, has_data, path, options)

    async def _run(self, process, has_data, path, options):
        memory = self.memory(has_data)
        with process.scope:
            async with self.service.servers.connect(session_timeout=T, **options) as process.zk:
                driver = self.driver(has_data)
                parts = process.zk, path, memory, driver, self.said.append, trio.current_time
                try:
                    process.result = await Sidecar(*parts).run(process.received)
                except (RefusedError, client.ZooKeeperError, client.ClientClosed) as error:
                    process.result = error
        process.ended.set()

    def memory(self, has_data):
        return Memory(
            name=self.name,
            timeout=self.timeout,
            has_position=has_data,
            has_follow=has_data,
            trusted_until=trio.current_time() + timing.FIRST_TRUST * T,
            report=Report(host=self.host),
        )

    def driver(self, has_data):
        return KnowingHooks(self, has_data)

    def kill_sidecar(self):
        self.process.scope.cancel()
        self.service.servers.crash(self.process.zk)

    def lose_power(self):
        """Kill the host. The copy will come back as a standby."""
        self.kill_sidecar()
        self.is_primary, self.source = False, None

    async def _hook(self, hook, variables):
        values = {key.removeprefix("COORD_FAILOVER_"): text for key, text in variables.items()}
        self.service.journal.append(Run(self.name, hook, values))
        await trio.sleep(self.seconds.get(hook, T / 1000))
        lacks_role = hook == "check" and values["ROLE"] == "primary" and not self.is_primary
        if hook in self.failing or lacks_role:
            raise StepError(f"--{hook} has exited with 1", self.cause)
        self.service.replicate()
        if hook == "promote":
            self.service.overlaps += [each for each in self.service.primaries if each != self.name]
            self.is_primary, self.source = True, None
        elif hook == "demote":
            self.is_primary = False
        elif hook == "follow" and self.source is not self.service[values["PRIMARY"]]:
            self.source = self.service[values["PRIMARY"]]
            self.writes = self.source.writes
        return self.writes if hook == "position" else None


class Service:
    """The copies a, b and c, and an operator's client `zk`."""

    def __init__(self, servers, zk, nursery):
        self.servers, self.zk, self.nursery = servers, zk, nursery
        self.copies = [Copy(self, name) for name in "abc"]
        self.journal = []
        self.announced = []
        """Each change of PATH's data."""
        self.overlaps = []
        """The copies that were still primaries at another's promotion."""

    def __getitem__(self, name):
        return next(each for each in self.copies if each.name == name)

    @property
    def primaries(self):
        return [each.name for each in self.copies if each.is_primary]

    @property
    def primary(self):
        return self.announced[-1] if self.announced else ""

    def ran(self, hook):
        """Return the names of the copies at which this hook has begun, in order."""
        return [each.name for each in self.journal if each.hook == hook]

    def given(self, hook, variable):
        """Return a variable's value in each run of a hook."""
        return [each.variables[variable] for each in self.journal if each.hook == hook]

    def replicate(self):
        for each in self.copies:
            if each.source and not each.is_lagging:
                each.writes = max(each.writes, each.source.writes)

    async def listen(self):
        async for znode in self.zk.watch(PATH):
            if (name := znode.data.decode() if znode else "") != self.primary:
                self.announced.append(name)

    async def until(self, condition, seconds=3 * T):
        with trio.fail_after(seconds):
            while not condition():  # noqa: ASYNC110 - the clock is virtual
                await trio.sleep(T / 100)

    async def elects(self, names, seconds=3 * T):
        """Wait until one of these copies is announced, and return it."""
        await self.until(lambda: self.primary and self.primary in names, seconds)
        return self[self.primary]

    async def switch(self, to=None, *, force=False):
        async with self.servers.connect() as zk:
            with trio.fail_after(3 * T):
                return await operations.switch(zk, PATH, to, force=force, say=print)

    async def states(self):
        view = await operations.read(self.zk, PATH)
        return {name: standing(view, name).state for name in view.names}

    async def verdict(self):
        return verdict(await operations.read(self.zk, PATH))

    async def settle(self):
        """Wait until the standbys are candidates, and forget what has happened so far."""
        await trio.sleep(T / 4)
        self.journal.clear()
        del self.announced[:-1]

    async def begin(self):
        """Make a the primary with 5 writes, and b and c its standbys. Return the three."""
        self["a"].writes = 5
        for each in self.copies:
            each.start()
        await trio.sleep(T / 10)
        await self.switch("a")
        await self.settle()
        return self.copies
