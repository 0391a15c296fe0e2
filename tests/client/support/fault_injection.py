"""Injects faults into the fake ensemble: at the n-th request, or at random from a seed."""

import itertools
import os
import random
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import attrs
import trio
from trio._core import _run

from coord.base.wire.numbers import OpCode
from tests.client.support.fake import Fake

REQUESTS = (
    *(OpCode.CREATE2, OpCode.DELETE, OpCode.GET_DATA, OpCode.GET_CHILDREN2, OpCode.SET_DATA),
    *(OpCode.EXISTS, OpCode.SYNC, OpCode.PING, OpCode.MULTI, OpCode.ADD_WATCH),
)

Mishap = Callable[[Fake], None]

KINDS = ("drop_reply", "drop_request", "defer_request")
"""The names of the fake ensemble's methods that break a connection at a request."""


def strike(fake: Fake, kind: str, opcode: OpCode, number: int = 1) -> None:
    """Inject the fault `kind` at the `number`-th next request with this opcode, counted from 1."""
    for _ in range(number - 1):
        fake.before(opcode, lambda: None)
    getattr(fake, kind)(opcode)


STRIDE = int(os.environ.get("COORD_MISHAPS", "6"))
"""To save time, `everywhere` yields only one in this many fault cases. To run them all:

    COORD_MISHAPS=1 python -m pytest tests/client/recipes
"""


def everywhere(opcodes: Sequence[OpCode], beside: str) -> Iterator[tuple[str, Mishap]]:
    """Yield (name, function that injects two faults) for a sample of fault combinations.

    The first fault is always of the kind `beside`, one of `KINDS`. It hits the next request with
    `opcodes[0]`. The second varies in its kind, its opcode, and whether it hits the first or second
    remaining request with that opcode. The sample is every `STRIDE`-th combination, from an offset
    that depends on `beside`.
    """
    cases = itertools.product(KINDS, opcodes, (1, 2))
    for case in itertools.islice(cases, KINDS.index(beside) % STRIDE, None, STRIDE):

        def mishap(fake: Fake, case: Any = case) -> None:
            strike(fake, beside, opcodes[0])
            strike(fake, *case)

        yield str(case), mishap


def make_repeatable(seed: int) -> random.Random:
    """Seed `random` and Trio's scheduler, and return a new generator with the same seed."""
    random.seed(seed)
    _run._r.seed(seed)
    return random.Random(seed)


@attrs.define(eq=False)
class FaultRun:
    """One run from a seed: clients work under random faults, which then end, and checks follow."""

    fake: Fake
    seed: int
    seconds: float = 60.0
    chance: random.Random = attrs.field(init=False)
    report: Counter[str] = attrs.field(factory=Counter, init=False)

    @chance.default
    def _chance(self) -> random.Random:
        return make_repeatable(self.seed)

    async def run(self) -> Counter[str]:
        raise NotImplementedError

    async def disturb(self, *, expires: bool = True, pause: float = 3.0) -> None:
        """Inject random faults for `self.seconds`, or until cancelled, and then remove them all.

        With `expires`, the faults include expiring a session at any moment, without warning.
        """
        fake = self.fake
        try:
            with trio.move_on_after(self.seconds):
                while True:
                    await trio.sleep(self.chance.uniform(0, pause))
                    self.report["mishaps"] += 1
                    await self._disturb_once(expires=expires)
        finally:
            fake.down, fake.mute, fake.alone = set(), set(), set()
            fake.cut_off.clear()
            fake.forget_mishaps()
            fake.cut()

    async def _disturb_once(self, *, expires: bool) -> None:
        fake, chance = self.fake, self.chance
        opcode = chance.choice(REQUESTS)
        match chance.randrange(9):
            case 0:
                fake.cut()
            case 1 | 2:
                strike(fake, chance.choice(KINDS), chance.choice((OpCode.MULTI, opcode)))
            case 3:
                strike(fake, chance.choice(KINDS), opcode)
            case 4:
                if expires and (live := sorted(each for each in fake.sessions if each > 0)):
                    fake.expire(chance.choice(live))
            case 5:
                fake.down = {chance.choice((-1, 1, 2, 3))}
                fake.cut()
                await trio.sleep(chance.uniform(0, 8))
                fake.down = set()
            case 6:
                fake.mute = {opcode}
                await trio.sleep(chance.uniform(0, 8))
                fake.mute = set()
                fake.cut()  # so that clients do not wait for the ignored requests
            case 7:
                fake.cut_off.add(chance.choice((1, 2, 3)))
                await trio.sleep(chance.uniform(0, 8))
                fake.cut_off.clear()
                fake.cut()
            case 8:
                fake.alone = set(chance.sample((1, 2, 3), chance.randint(1, 3)))
                fake.cut()
                await trio.sleep(chance.uniform(0, 8))
                fake.alone = set()


# A write by another client.
def interfere(fake, theirs):
    fake.tree.delete("/a") if theirs is None else fake.tree.put("/a", theirs)
