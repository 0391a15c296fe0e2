"""A workload that removes a lock holder's user, password or grant while it holds the lock.

The invariants in programs.py still apply, above all that a lock has at most one holder.
"""

import random
from collections import Counter
from contextlib import suppress

import trio

from coord import client
from coord.base.wire.numbers import OpCode, UserAction
from coord.client._base.errors import ReplyLost
from tests.simulation.access import change_of, credential_of
from tests.simulation.programs import Locking

EVICTIONS = (
    (UserAction.REMOVE, UserAction.ADD),
    (UserAction.ADD_PASSWORD, UserAction.DROP_OLD_PASSWORDS),
    (UserAction.REVOKE, UserAction.GRANT),
)


class Evicting(Locking):
    """Each client locks as its own user. The first client also revokes access, as super user."""

    outlasts_refusals = False

    def __init__(self, rng: random.Random, counts: Counter[str]) -> None:
        super().__init__(rng, counts)
        self._serials: dict[str, int] = {}
        """The serial number of each user's newest password."""
        self._holder = ""

    async def work(self, user, zk: client.Client) -> None:
        if user.number != 1:
            await super().work(user, zk)
            return
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._evict, zk, user.line.world.plan)
            await super().work(user, zk)

    async def _evict(self, zk: client.Client, plan) -> None:
        for number in range(1, plan.clients + 1):
            await self._change(zk, UserAction.ADD, f"team-{number}")
        while not self.is_over:
            await trio.sleep(self.rng.expovariate(1000 / plan.faults.access))
            name = self._holder
            for action in self.rng.choice(EVICTIONS) if name else ():
                await self._change(zk, action, name)
                self._counts["access: a holder is changed"] += self._holder == name
                # Wait for the leader, which verifies the sessions 0.5 s after a grant is revoked.
                if action == UserAction.REVOKE:
                    await trio.sleep(0.7)

    async def _change(self, zk: client.Client, action: UserAction, name: str) -> None:
        serial = int(self.new_name()) * (action in (UserAction.ADD, UserAction.ADD_PASSWORD))
        request = change_of(action, name, serial, write="/")
        while True:
            with suppress(ReplyLost):
                await zk._requests.write(OpCode.CHANGE_USER, request)
                break
        self._serials[name] = serial or self._serials[name]

    async def _try(self, user, zk: client.Client) -> bool:
        name = f"team-{user.number}"
        while name not in self._serials:
            await user.flavour.sleep(0.05)
        login = "digest", credential_of(name, self._serials[name]).decode()
        try:
            async with user.connect(auth=[login]) as own:
                return await super()._try(user, own)
        except (client.NoAuth, client.AuthFailed) as error:
            self._counts[f"raised {type(error).__name__}"] += 1
            await user.flavour.sleep(0.1)
            return False

    async def _work_under(self, user, held) -> None:
        """Hold the lock long enough to lose access meanwhile, and to notice a second holder."""
        self._holder = f"team-{user.number}"
        self._heeding.add(held.token)
        try:
            await user.flavour.sleep(0 if self.is_over else self.rng.choice((0.3, 1.5)))
        finally:
            self._heeding.remove(held.token)
            self._holder = ""
