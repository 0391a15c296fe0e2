"""The base class of stories: seeded random scenarios of a client, with each step recorded."""

import os
import random

import pytest
import trio.testing

from coord.client.testing.chance import decided_by
from tests.compare.servers import UnreliableServers

BUGS = (AssertionError, AttributeError, NameError, TypeError)
"""Exceptions that fail a story, instead of being recorded as a step's outcome.

Otherwise a step that is out of date would raise on both sides, and look equal.
"""


class Story:
    def __init__(self, seed, note):
        self.seed = seed
        self.note = note
        self.rng = random.Random(f"story {seed}")
        self.timeout = self.rng.choice((2, 4, 10, 10, 40))
        self.clock = trio.testing.MockClock(autojump_threshold=0)

    def __str__(self):
        return f"{type(self).__name__} with a session timeout of {self.timeout} s"

    async def plot(self):
        raise NotImplementedError

    def to_the_end(self):
        with pytest.MonkeyPatch.context() as self.patch, decided_by(self.seed):
            self.patch.setattr(os, "urandom", random.Random(self.seed).randbytes)
            self.patch.setattr(random, "_urandom", os.urandom)
            trio.run(self._main, clock=self.clock)

    async def _main(self):
        async with trio.open_nursery() as self._tasks:
            self.servers = UnreliableServers(self._tasks, random.Random(f"servers {self.seed}"))
            await self.plot()
            self._tasks.cancel_scope.cancel()

    def start(self, step, *arguments):
        self._tasks.start_soon(self.run, step, *arguments)

    async def run(self, step, *arguments):
        self.note(step.__name__, "begins")
        try:
            self.note(step.__name__, "returns", await step(*arguments))
        except BUGS:
            raise
        except Exception as error:  # noqa: BLE001 - it is the step's outcome
            self.note(step.__name__, "raises", repr(error), error)

    def up_to(self, timeouts):
        """Return a random duration in seconds, of at most `timeouts` session timeouts."""
        return self.rng.uniform(0, timeouts * self.timeout)
