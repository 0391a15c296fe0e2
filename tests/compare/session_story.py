"""A story (a seeded random scenario) of a client's session under faults.

It covers pings, locks, logins, server changes and the client's end.
"""

from collections import Counter
from functools import partial

import trio

from coord import client
from coord.base.wire.errors import NoAuth, ThrottledOp
from coord.base.wire.numbers import OpCode
from coord.base.wire.pings import NO_PROOF, PROOF
from coord.client._session import returning
from coord.client.client import running
from tests.compare.story import Story
from tests.simulation.replica_switching import make_clients_switch

PORTS = (1, 2, 3)
PASSWORDS = (b"ann:1", b"ann:2", b"bob:1", b"bob:2")


class SessionStory(Story, client.Instrument):
    slept = 1000.0
    """How far the client's clock is ahead of Trio's, in seconds. A machine's sleep raises it."""

    async def plot(self):
        rng = self.rng
        self.proves = rng.choice((["sync"], ["sync"], ["ping"], ["sync", "ping"]))
        self.servers.tree.put("/value", b"")
        if rng.random() < 0.25:
            make_clients_switch(self.patch, Counter())
            self.patch.setattr(returning, "WAIT_SECONDS", (self.timeout / 8, self.timeout / 2))
            self.patch.setattr(returning, "POLL_SECONDS", 0.13)
        if rng.random() < 0.2:
            self.start(rng.choice((self.outage, self.refuse_logins)))
            await trio.sleep(0.01)
        await self.run(self.live)
        self._look()
        self.start(self.read)
        await trio.sleep(3)

    def state(self, state):
        self.note("the instrument hears", state)

    def _draw_config(self):
        rng = self.rng
        return client.ClientConfig(
            rng.choice(("a:1", "a:1,b:2,c:3", "a:1,b:2,c:3")),
            session_timeout=self.timeout,
            auth=rng.choice(([], [("digest", "ann:1")], [("anonymous", ""), ("digest", "ann:1")])),
            when_away=rng.choice(("wait", "wait", "fail")),
            read_only=rng.random() < 0.3,
            connect_timeout=rng.choice((None, 1.0, 7.0)),
            in_flight=rng.choice((2, 100, 100)),
        )

    def _draw_steps(self):
        """Choose the kinds of calls and faults for this run.

        A run gets only some kinds, because harsh faults would mask the effects of the others.
        """
        uses = [self.lock, self.lock, self.read, self.write, self.watch, self.other_hold]
        uses += [self.log_in, self.hurry]
        faults = [self.slow, self.narrow, self.mute, self.throttle, self.other_pings, self.pause]
        faults += [self.outage, self.cut, self.refuse_logins, self.deny]
        timing = [self.lock, self.lock, self.throttle, self.pause, self.slow, self.mute]
        logins = [self.refuse_logins, self.hurry, self.log_in]
        theme = self.rng.choice(([self.lock], timing, logins, []))
        return self.rng.choices(uses, k=3) + self.rng.choices(faults, k=3) + theme

    async def live(self):
        rng, config, steps = self.rng, self._draw_config(), self._draw_steps()
        instruments = [self] if rng.random() < 0.4 else []
        async with running(config, instruments, None, self.servers.open_stream, self._boot) as zk:
            self.zk, self.loop = zk, zk._calls.loop
            self.start(self.connected if rng.random() < 0.8 else self.away)
            for _ in range(rng.randrange(3, 30)):
                self.start(self.end if rng.random() < 0.01 else rng.choice(steps))
                await trio.sleep(self.up_to(rng.choice((0.01, 0.2, 0.6))))
                self._look()
            self.start(self.disturb_the_close)

    async def disturb_the_close(self):
        for step in self.rng.sample((self.read, self.lock, self.end, self.hurry, self.cut), 2):
            await trio.sleep(self.rng.uniform(0, 0.5))
            self._look()
            self.start(step)

    def _boot(self):
        return trio.current_time() + self.slept

    def _look(self):
        life = self.loop.life
        flags = life.is_ending, life.is_refused, life.has_failed, self.loop.has_just_moved
        self.note("standing:", self.zk.standing, flags, *self.zk.pending())

    # What the program does.

    async def connected(self):
        await self.loop.connected()

    async def away(self):
        self.loop.begin_away()

    async def lock(self):
        path, prove = self.rng.choice(("/a", "/b")), self.rng.choice(self.proves)
        async with self.zk.lock(path, prove=prove, timeout=self.up_to(3)) as held:
            self.note("holds", held.token, f"{held.seconds_left():.6f}")
            with trio.CancelScope(shield=self.rng.random() < 0.1):
                await trio.sleep(self.up_to(self.rng.choice((0.2, 4))))
            return f"{held.seconds_left():.6f}"

    async def other_hold(self):
        zk = self.zk
        holds = (zk.member, partial(zk.lease, seconds=self.timeout), partial(zk.semaphore, limit=2))
        number = self.rng.randrange(len(holds))
        async with holds[number](f"/hold-{number}", timeout=self.up_to(1)):
            await trio.sleep(self.up_to(2))

    async def read(self):
        async with trio.open_nursery() as reads:
            for _ in range(self.rng.choice((1, 1, 6))):
                reads.start_soon(self.zk.exists, "/value")

    async def write(self):
        if self.rng.random() < 0.3:
            return await self.zk.counter("/count").add(1)
        return (await self.zk.set("/value", bytes(self.rng.choice((1, 1, 60_000))))).version

    async def watch(self):
        with trio.move_on_after(self.up_to(2)):
            watch = self.zk.watch_children("/")
            async for names in watch:
                self.note("sees", names)
        return watch.stale_since

    async def log_in(self):
        await self.zk.add_auth("digest", self.rng.choice(PASSWORDS))

    async def hurry(self):
        """Ask the client to retry a refused login now, and start a read; do so 1 or 4 times."""
        for _ in range(self.rng.choice((1, 4))):
            self.loop.logins.hurry()
            self.start(self.read)
            await trio.sleep(self.rng.uniform(0, 1))

    async def end(self):
        if self.rng.random() < 0.5:
            self.loop.halt("the story has crashed it")
        else:
            self.loop.raise_soon(ZeroDivisionError())

    # What goes wrong.

    async def _for_a_while(self, timeouts, **changes):
        """Change fields of the servers for a random time of up to `timeouts` session timeouts.

        Each value in `changes` is a pair: the value during that time, and the value afterwards.
        """
        for name, (now, _) in changes.items():
            setattr(self.servers, name, now)
        await trio.sleep(self.up_to(timeouts))
        for name, (_, afterwards) in changes.items():
            setattr(self.servers, name, afterwards)

    async def slow(self):
        await self._for_a_while(1.5, delay=(self.up_to(0.3), 0.002))

    async def narrow(self):
        self.start(self.read)
        pieces = self.rng.choice((30, 88))  # 88 bytes are one whole reply
        await self._for_a_while(1.5, delay=(self.up_to(0.2), 0.002), piece_bytes=(pieces, None))

    async def mute(self):
        muted = self.rng.choice(({OpCode.PING}, {OpCode.SYNC}, {OpCode.AUTH}, set(OpCode)))
        await self._for_a_while(0.8, mute=(muted, set()))

    async def throttle(self):
        opcode = self.rng.choice((OpCode.SYNC, OpCode.SYNC, OpCode.PING, OpCode.DELETE))
        if opcode == OpCode.SYNC:
            self.servers.ping_answers = self.rng.choice(([NO_PROOF], [PROOF, NO_PROOF, NO_PROOF]))
        self.servers.delay = max(self.servers.delay, 0.02)
        await self._for_a_while(min(0.5, 4 / self.timeout), errors=({opcode: ThrottledOp.code}, {}))

    async def deny(self):
        opcodes = self.rng.sample((OpCode.DELETE, OpCode.MULTI, OpCode.CREATE2, OpCode.EXISTS), 3)
        await self._for_a_while(1, errors=(dict.fromkeys(opcodes, NoAuth.code), {}))

    async def other_pings(self):
        self.servers.ping_answers = self.rng.choices((PROOF, PROOF, NO_PROOF), k=2)

    async def pause(self):
        if self.rng.random() < 0.5:
            self.clock.jump(self.up_to(0.7))  # the process stalls
        else:
            self.slept += self.up_to(0.4)  # the machine sleeps

    async def outage(self):
        ports = set(self.rng.sample(PORTS, self.rng.choice((1, 3, 3))))
        self.servers.cut()
        await self._for_a_while(1.3, **{self.rng.choice(("down", "alone")): (ports, set())})

    async def cut(self):
        sessions = [each for each in self.servers.sessions if each > 0]
        if sessions and self.rng.random() < 0.3:
            self.servers.expire(sessions[-1], quietly=self.rng.random() < 0.5)
        elif self.rng.random() < 0.5:
            self.servers.drop_reply(self.rng.choice((OpCode.MULTI, OpCode.CREATE2, OpCode.DELETE)))
        else:
            self.servers.cut()

    async def refuse_logins(self):
        self.servers.cut()
        await self._for_a_while(2, wrong_passwords=(set(self.rng.sample(PASSWORDS, 2)), set()))
