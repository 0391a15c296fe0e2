"""A story (a seeded random scenario) in which calls of recipes fail midway.

At a random request, the caller is cancelled, loses a message or is refused. The trace shows which
leftover znodes the client then deletes, when it retries, and which warnings it logs.
"""

from contextlib import asynccontextmanager

import trio

from coord.base.wire.errors import NoAuth, SessionClosedRequireSaslAuth
from coord.base.wire.numbers import OpCode
from tests.compare.story import Story

ALL_REQUESTS = set(OpCode) - {OpCode.PING, OpCode.AUTH, OpCode.SYNC, OpCode.CLOSE_SESSION}
DELETES = {OpCode.DELETE, OpCode.MULTI, OpCode.CHANGE_RESERVATION}
WRITES = DELETES | {OpCode.CREATE, OpCode.CREATE2, OpCode.CREATE_TTL, OpCode.RESERVE}


@asynccontextmanager
async def claim(zk, path):
    await zk.queue(path).put(b"job")
    async with zk.queue(path).claim(timeout=1) as claimed:
        yield claimed


@asynccontextmanager
async def reservation(zk, path):
    ticket = await zk.reserve(path, 60, timeout=1)
    async with zk.reservation(path, ticket.id) as held:
        yield held


@asynccontextmanager
async def unclaimed_ticket(zk, path):
    """Reserve a lock, and afterwards withdraw the reservation as if it had never been used.

    The client does that when a thread is interrupted just as its reservation is granted.
    """
    ticket = await zk.reserve(path, 60, timeout=1)
    try:
        yield ticket
    finally:
        zk._take_back(ticket)


RECIPES = {
    "lock": lambda zk, path: zk.lock(path, timeout=1),
    "read-lock": lambda zk, path: zk.read_lock(path),
    "semaphore": lambda zk, path: zk.semaphore(path, 2, timeout=1),
    "lease": lambda zk, path: zk.lease(path, 20, timeout=1),
    "member": lambda zk, path: zk.member(path, name="me", timeout=1),
    "keep": lambda zk, path: zk.keep(path, b"mine", 20),
    "barrier": lambda zk, path: zk.barrier(path).closed(),
    "double-barrier": lambda zk, path: zk.double_barrier(path, 1, timeout=1),
    "claim": claim,
    "reservation": reservation,
    "ticket": unclaimed_ticket,
}


class LeftoverStory(Story):
    async def plot(self):
        self.timeout = max(self.timeout, 10)
        self.servers.delay = 0.01
        self.servers.enforces_grants = self.rng.random() < 0.5
        self.session = None
        if self.rng.random() < 0.15:
            await self.run(self.crash_with_a_lock)
        await self.run(self.live)
        self._look()

    def _connect(self):
        return self.servers.connect(session_timeout=self.timeout, session=self.session)

    async def crash_with_a_lock(self):
        async with self._connect() as zk, zk.lock("/inherited"):
            self.session = zk.export_session()
            zk._calls.loop.halt("the story has crashed it")

    async def live(self):
        async with self._connect() as self.zk:
            if self.session is not None:  # the client releases the old lock after a timeout
                await trio.sleep(1)
                self._refuse()
                await trio.sleep(self.timeout)
            for number in range(self.rng.randrange(2, 8)):
                self.servers.recover()
                await trio.sleep(self.rng.choice((0.1, 6)))
                self._look()
                await self._episode(number)

    async def _episode(self, number):
        rng, servers = self.rng, self.servers
        recipe = rng.choice(list(RECIPES))
        path = f"/{recipe}-{number}"
        if rng.random() < 0.1:  # a claim's multi comes after that of its put
            servers.drop_reply(OpCode.MULTI, then=lambda: servers.drop_reply(OpCode.MULTI))
        if rng.random() < 0.7:  # with its parents in place, the create is among the first requests
            await self.run(self.use, recipe, path, trio.move_on_after(3))
        scopes = [trio.move_on_after(3) for _ in range(rng.choice((1, 1, 3)))]
        first = rng.randrange(rng.choice((1, 4, 16)))
        mishaps = [servers.drop_reply, servers.drop_request, lambda _: give_up(scopes)]
        for mishap in rng.sample(mishaps, rng.choice((0, 1, 1, 2))):
            servers.at_request(first, mishap)
        servers.at_request(first + rng.choice((0, 1, 1, 2, 4, 8, 99)), self._refuse)
        self._is_release_refused = rng.random() < 0.7
        for scope in scopes:
            self.start(self.use, recipe, path, scope, self._in_the_body)
        await trio.sleep(rng.choice((0.5, 4, 12)))

    async def use(self, recipe, path, scope, body=lambda: None):
        with scope:
            async with RECIPES[recipe](self.zk, path) as held:
                self.note("enters", path, getattr(held, "token", None))
                await trio.sleep(0.2)
                body()
        return "cancelled" if scope.cancelled_caught else "done"

    def _in_the_body(self):
        if self._is_release_refused:
            self._refuse()

    def _refuse(self, _opcode=None):
        error = self.rng.choice((NoAuth, NoAuth, NoAuth, SessionClosedRequireSaslAuth))
        refused = self.rng.choice((ALL_REQUESTS, ALL_REQUESTS, WRITES, DELETES))
        self.servers.errors = dict.fromkeys(refused, error.code)

    def _look(self):
        self.note("znodes:", *(path for path, _ in self.servers.tree.items()))


def give_up(scopes):
    for scope in scopes:
        scope.cancel()
