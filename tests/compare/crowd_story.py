"""A story (a seeded random scenario) in which many tasks contend for a lock or a similar recipe.

Tasks may use kazoo's or Curator's znode layout, and an outsider may leave znodes behind as
go-zookeeper does. The trace shows which task gets the lock when, and what the clients send as they
queue, withdraw, release and delete leftover znodes.
"""

from contextlib import AsyncExitStack, asynccontextmanager

import trio

from coord import client
from coord.base.wire.errors import NoAuth
from coord.base.wire.numbers import OpCode
from tests.compare.story import Story

PATH = "/x"


@asynccontextmanager
async def upgraded(zk, layout, timeout):
    async with (
        zk.read_lock(PATH, layout=layout, timeout=timeout) as reading,
        reading.upgrade(timeout=timeout) as alone,
    ):
        yield alone


RECIPES = {
    "lock": lambda zk, **options: zk.lock(PATH, **options),
    "read": lambda zk, **options: zk.read_lock(PATH, **options),
    "upgrade": upgraded,
    "lead": lambda zk, **options: zk.lead(PATH, **options),
    "all": lambda zk, **options: zk.lock_all(["/a", "/b", PATH], **options),
    "permit": lambda zk, **options: zk.semaphore(PATH, 2, **options),
    "lease": lambda zk, layout, timeout: zk.lease(PATH, 5, timeout=timeout),
}
MIXES = ("lock", "read", "lock read read", "read upgrade lead", "all lock", "permit", "lease")


class CrowdStory(Story):
    async def plot(self):
        rng = self.rng
        self.servers.delay = self.delay = rng.choice((0.002, 0.02, 0.1))
        self.recipes = rng.choice(MIXES).split()
        self.layouts = rng.choice((["coord"], ["coord"], ["kazoo"], ["coord", "curator"]))
        troubles = [self.stray, self.stray, self.unlock, self.cut, self.deny, self.stall]
        steps = [self.crowd, self.crowd, *rng.sample(troubles, rng.randrange(4))]
        async with AsyncExitStack() as stack:
            self.outsider, *self.clients = [
                await stack.enter_async_context(self._connect()) for _ in range(rng.randrange(2, 5))
            ]
            for _ in range(rng.randrange(4, 16)):
                self.start(rng.choice(steps))
                await trio.sleep(rng.uniform(0, rng.choice((0.05, 1))))
            await trio.sleep(5)
            self.note("znodes:", *(path for path, _ in self.servers.tree.items()))

    def _connect(self):
        instruments = [client.Instrument()] if self.rng.random() < 0.2 else []
        return self.servers.connect(session_timeout=30, instruments=instruments)

    async def crowd(self):
        rng = self.rng
        zk, layout = rng.choice(self.clients), rng.choice(self.layouts)
        timeout, patience = rng.choice((None, None, 0, 0.01, 0.5)), rng.choice((0.01, 0.4, 9, 9))
        for _ in range(rng.choice((1, 1, 1, 4, 12))):
            self.start(self.use, zk, rng.choice(self.recipes), layout, timeout, patience)

    async def use(self, zk, recipe, layout, timeout, patience):
        with trio.move_on_after(patience) as scope:
            async with RECIPES[recipe](zk, layout=layout, timeout=timeout) as held:
                self.note("enters", recipe, getattr(held, "token", None))
                await trio.sleep(self.rng.choice((0, 0.05, 0.05, 1.5)))
        return "cancelled" if scope.cancelled_caught else "done"

    async def stray(self):
        """Leave a znode as go-zookeeper's lock does when it fails."""
        name = f"_c_{self.rng.getrandbits(128):032x}-lock-"
        return await self.outsider.create(f"{PATH}/{name}", ephemeral=True, sequence=True)

    async def unlock(self):
        if names := sorted(await self.outsider.get_children(PATH)):
            await self.outsider.delete(f"{PATH}/{self.rng.choice(names)}")

    async def cut(self):
        if self.rng.random() < 0.3:
            self.servers.expire(self.rng.choice(self.clients).session.id)
        else:
            self.servers.drop_reply(self.rng.choice((OpCode.MULTI, OpCode.GET_CHILDREN2)))

    async def deny(self):
        self.servers.errors = {OpCode.MULTI: NoAuth.code}
        await trio.sleep(0.5)
        self.servers.errors = {}

    async def stall(self):
        """Start a lock call, and delay replies by about 2 s from a random request on.

        The aim is that the call's cleanup runs out of time.
        """
        self.servers.at_request(self.rng.randrange(24), self._slow_down)
        self.start(self.use, self.clients[0], self.recipes[0], self.layouts[0], 0.5, 9)
        await trio.sleep(2)
        self.servers.recover()
        self.servers.delay = self.delay

    def _slow_down(self, _opcode):
        self.servers.delay = 2
