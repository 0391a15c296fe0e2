"""An ensemble in memory, and the verbs by which a test tells it what to do."""

import random
from collections import Counter
from collections.abc import AsyncIterator, Iterable
from functools import partial
from typing import Unpack

import attrs
import trio

from coord import jute
from coord.client import (
    Client,
    ClientConfig,
    connect,
)
from coord.client.client import ConnectOptions
from coord.client.config import Hosts
from coord.client.scopes import is_made_of, scope
from coord.client.testing.chance import decided_by
from coord.client.testing.connections import Dialer, KitConnection
from coord.client.testing.loop import Loop, LoopEnsemble, LoopNetwork
from coord.client.testing.mishaps import Kind, Mishap, Mishaps
from coord.clock import steady_trio
from coord.consensus.configuration import EnsembleMember, MemberRole
from coord.consensus.settings import NodeSettings
from coord.operations.sessions import ExpireRequest, Internal
from coord.quorums import parse
from coord.state.genesis import FORMAT_LEVEL, Settings
from coord.virtual.ensemble import MemoryProcess
from coord.virtual.network import Party
from coord.wire.numbers import OpCode

REPLICAS_MAX = 255
HEARTBEAT_MS = 400
"""Rarer than in a real ensemble: each heartbeat costs processor time while a test waits."""
ELECTION_MS = 1200


class Ensemble:
    """Real replicas of coord in memory; `ensemble` makes one.

        async with client.testing.ensemble(replicas=3) as servers:
            async with servers.connect() as zk:
                await servers.expire(zk)

    A verb takes replicas by their ids, which count from 1, and clients as `connect` gave them.
    """

    def __init__(self, replicas: int, chance: random.Random, latency: float, quorums: str) -> None:
        ids = range(1, replicas + 1)
        members = tuple(
            EnsembleMember(
                number, 0, MemberRole.VOTER, f"replica:{1000 + number}", f"replica:{number}"
            )
            for number in ids
        )
        settings = Settings(
            FORMAT_LEVEL, chance.randbytes(32), chance.randbytes(16), None, ttl_nodes=True
        )
        self.requests: Counter[int] = Counter()
        """How often clients have asked for what, by OpCode; CREATE_SESSION counts greetings."""
        self._loop = Loop()
        self.network = LoopNetwork(self._loop, chance, latency)
        node = NodeSettings(
            id=1,
            disk_id=1,
            members=members,
            quorums=quorums,
            heartbeat_ms=HEARTBEAT_MS,
            election_ms=ELECTION_MS,
            genesis=jute.encode(settings),
        )
        disk_ids = [chance.randrange(1, 1 << 62) for _ in ids]
        self._world = LoopEnsemble(self.network, node, disk_ids, chance.randint)
        self._mishaps = Mishaps()
        self._dialers: dict[Client, Dialer] = {}
        self._dialers_made = 0

    # --------------------------------------------------------------------------------- clients

    @property
    def hosts(self) -> str:
        """All replicas, as a connection string; for `connect` with `open_stream` of this object."""
        return ",".join(f"replica:{number}" for number in self._world.disks)

    @scope
    async def connect(
        self,
        *replicas: int,
        chroot: str = "",
        config: ClientConfig | None = None,
        **options: Unpack[ConnectOptions],
    ) -> AsyncIterator[Client]:
        """Keep a session of a client with these replicas, or with all, while a block runs.

            async with servers.connect(session_timeout=30) as zk: ...

        chroot: what stands before every path of the client.
        config: settings of a program, which go to these replicas instead of its own hosts.
        options: of `client.connect`. Raises what that raises.
        """
        hosts: str | ClientConfig
        hosts = (",".join(f"replica:{number}" for number in replicas) or self.hosts) + chroot
        if config is not None:
            here = Hosts.parse(hosts)
            if not chroot:
                here = attrs.evolve(here, chroot=config.hosts.chroot)
            hosts = attrs.evolve(config, hosts=here)
        dialer = self._new_dialer()
        options.setdefault("open_stream", dialer.open_stream)
        options.setdefault("clock", trio.current_time)
        async with connect(hosts, **options) as zk:
            self._dialers[zk] = dialer
            try:
                yield zk
            finally:
                del self._dialers[zk]

    async def open_stream(self, host: str, port: int) -> trio.abc.Stream:
        """Take the place of `trio.open_tcp_stream`, for clients that are made elsewhere.

            here = {"open_stream": servers.open_stream, "clock": trio.current_time}
            async with client.connect(servers.hosts, **here) as zk:
                await zk.sync()

        Such clients cannot be named in verbs. Raises OSError when the replica does not run.

        host: a replica, as `hosts` names it.
        port: any.
        """
        return await self._new_dialer().open_stream(host, port)

    def _new_dialer(self) -> Dialer:
        self._dialers_made += 1
        return Dialer(self, self._dialers_made)

    async def running(self, dialer: Dialer, replica: int) -> MemoryProcess | None:
        """Wait until a client reaches a replica; return its process, None when it does not run.

        For the client's own use.
        """
        await self._loop.until(lambda: self.network.reaches(dialer, replica))
        return self._world.running.get(replica)

    def meet(self, dialer: Dialer, opcode: int) -> Mishap | None:
        """Return what happens to a request that has arrived. For the client's own use."""
        self.requests[opcode] += 1
        return self._mishaps.take(dialer, opcode)

    # ---------------------------------------------------------------------------------- replicas

    @property
    def replicas(self) -> tuple[int, ...]:
        """The ids of all replicas."""
        return tuple(self._world.disks)

    @property
    def leader(self) -> int | None:
        """The replica that leads; None while there is none, or none that runs."""
        return self._world.leader

    async def elected(self) -> int:
        """Wait until there is a leader that can commit; return its id."""
        await self._loop.until(lambda: self._commanding is not None)
        commanding = self._commanding
        assert commanding is not None
        return commanding.id

    @property
    def _commanding(self) -> MemoryProcess | None:
        """The leader, while a quorum has lately answered it."""
        leader = self.leader
        process = None if leader is None else self._world.running[leader]
        return process if process is not None and process.serves else None

    def pause(self, replica: int) -> None:
        """Stop a replica as SIGSTOP does: its connections stay, and what comes waits.

        servers.pause(1)
        servers.resume(1)
        """
        self._running(replica).is_paused = True
        self.network.trace("pause", replica)

    def resume(self, replica: int) -> None:
        """Let a paused replica go on."""
        self.network.trace("resume", replica)
        self._running(replica).resume()

    def stop(self, replica: int) -> None:
        """End a replica as SIGKILL does: its connections break, and nobody can dial it."""
        self._break_connections(self._running(replica))
        self._world.stop(replica)
        self.network.trace("stop", replica)

    def start(self, replica: int) -> None:
        """Start a replica that was stopped, with what is on its disk.

        servers.stop(leader := servers.leader)
        print("leads now:", await servers.elected(), "of", servers.replicas)
        servers.start(leader)
        await servers.restart(leader)
        """
        if replica in self._world.running:
            raise ValueError(f"replica {replica} runs already")
        self.network.trace("start", replica)
        self._world.start(replica)
        self._world.dial()

    async def restart(self, replica: int) -> None:
        """Stop and start a replica; wait until it serves. Nothing that was acknowledged is lost."""
        self.stop(replica)
        self.start(replica)
        await self._loop.until(lambda: self._running(replica).serves)

    def _running(self, replica: int) -> MemoryProcess:
        process = self._world.running.get(replica)
        if process is None:
            what = "does not run" if replica in self._world.disks else "is none of this ensemble"
            raise ValueError(f"replica {replica} {what}")
        return process

    # ---------------------------------------------------------------------------------- sessions

    async def expire(self, session: Client | int) -> None:
        """Let the session of a client, or of this id, expire now; return once it is over.

            await servers.expire(zk)
            await zk.sync()  # in a new session

        The client learns of it as it does from a real server: its connection breaks, and when it
        comes back its session is refused.
        """
        session_id = session if isinstance(session, int) else session.session.id
        while True:
            leader = self._running(await self.elected())
            known = leader.replica.machine.session(session_id)
            if known is None:
                return
            request = ExpireRequest(session_id, known.attachment)
            leader.input(leader.clients.origin.submit, Internal.EXPIRE, request)
            await self._loop.until(partial(self._is_over, session_id, known.attachment))

    def _is_over(self, session_id: int, attachment: int) -> bool:
        """Whether a session has ended, or was attached anew."""
        leader = self._commanding
        if leader is None:
            return False
        known = leader.replica.machine.session(session_id)
        return known is None or known.attachment != attachment

    # ----------------------------------------------------------------------------------- network

    def partition(self, *side: Client | int) -> None:
        """Part these replicas and clients from all others, present and future.

            servers.partition(zk)  # a client that reaches nobody
            servers.partition(servers.leader, zk)  # a leader without followers, and its client

        Connections do not break: what is sent waits, as with TCP, until `heal`.

        side: replicas and clients; all others are the other side.
        """
        self.network.part(self._parties(side))

    def cut(self, one: Client | int, *others: Client | int) -> None:
        """Let one not reach the others, nor these it; else as `partition`.

        servers.cut(zk, 1, 2)
        await zk.sync()  # over replica 3
        """
        for other in others:
            self.network.cut(self._party(one), self._party(other))

    def heal(self, *parties: Client | int) -> None:
        """End all partitions and cuts in which one of these was named; without any: all.

            servers.partition(zk, servers.leader)
            servers.heal(zk)
            servers.disconnect(zk)
            await zk.sync()  # on a new connection

        parties: who reaches everybody again; none: all do.
        """
        self.network.heal(self._parties(parties))
        self._world.dial()

    def disconnect(self, zk: Client | None = None) -> None:
        """Break the connection of a client, or all; whoever wants to connects again at once.

        zk: the client.
        """
        for process in self._world.running.values():
            self._break_connections(process, zk)

    def _break_connections(self, process: MemoryProcess, zk: Client | None = None) -> None:
        for connection in list(process.connections.values()):
            assert isinstance(connection, KitConnection)
            if zk is None or connection.dialer is self._dialer(zk):
                connection.break_off()

    def _parties(self, named: Iterable[Client | int]) -> frozenset[Party]:
        return frozenset(map(self._party, named))

    def _party(self, named: Client | int) -> Party:
        if isinstance(named, Client):
            return self._dialer(named)
        if named not in self._world.disks:
            raise ValueError(f"replica {named} is none of this ensemble")
        return named

    def _dialer(self, zk: Client) -> Dialer:
        dialer = self._dialers.get(zk)
        if dialer is None:
            raise ValueError("a client that this ensemble's `connect` has not made, or has closed")
        return dialer

    # ---------------------------------------------------------------------------------- requests

    def drop_next_reply(self, zk: Client | None = None, opcode: OpCode | None = None) -> trio.Event:
        """Carry out a client's next request, or anybody's; lose the reply with the connection.

            dropped = servers.drop_next_reply(zk, OpCode.CREATE2)
            await zk.create("/me", ephemeral=True)  # it is found to be there
            assert dropped.is_set()

        opcode: which request; None: any but those that a client sends by itself, as pings.
        Returns an event that is set when it has happened.

        zk: the client.
        """
        return self._plan("drop reply", zk, opcode)

    def drop_next_request(
        self, zk: Client | None = None, opcode: OpCode | None = None
    ) -> trio.Event:
        """Lose the next request with the connection, before any replica sees it.

            servers.drop_next_request(zk)

        Else as `drop_next_reply`.

        zk: the client.
        opcode: which kind of request, as OpCode.SET_DATA; None: any.
        """
        return self._plan("drop request", zk, opcode)

    def ignore_next_request(
        self, zk: Client | None = None, opcode: OpCode | None = None
    ) -> trio.Event:
        """Neither carry out nor answer the next request; the connection stays.

            servers.ignore_next_request(zk)
            with trio.move_on_after(1):
                await zk.get("/a")

        Else as `drop_next_reply`.

        zk: the client.
        opcode: which kind of request, as OpCode.SET_DATA; None: any.
        """
        return self._plan("ignore", zk, opcode)

    def refuse_next(self, error: int, zk: Client | None = None) -> trio.Event:
        """Answer the next request with an error, as `client.NoAuth.code`; do not carry it out.

            servers.refuse_next(client.NoAuth.code)

        Returns an event that is set when it has happened.

        zk: the client.
        """
        return self._plan("refuse", zk, None, error)

    def _plan(
        self, kind: Kind, zk: Client | None, opcode: OpCode | None, error: int = 0
    ) -> trio.Event:
        dialer = None if zk is None else self._dialer(zk)
        return self._mishaps.add(Mishap(kind, dialer, opcode, error))

    # ----------------------------------------------------------------------------------- its task

    async def keep_running(
        self,
        task_status: trio.TaskStatus[trio.CancelScope] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Run until the scope is cancelled that this starts with. For the client's own use.

        A cancellation from outside reaches the clients first, which still have locks to release
        and sessions to close.
        """
        with trio.CancelScope(shield=True) as scope:
            task_status.started(scope)
            await self._loop.keep_pumping()


@scope
async def ensemble(
    replicas: int = 3, *, seed: int = 0, latency: float = 0.0, quorums: str = "majority"
) -> AsyncIterator[Ensemble]:
    """Run an ensemble in memory while a block runs; it begins once there is a leader.

        async with client.testing.ensemble(replicas=3) as servers: ...

    It is made for Trio's autojump clock, on which nobody waits for time to pass.

    replicas: how many; they are numbered from 1.
    seed: decides all that is left to chance: the ensemble's own, that of the module `random`, and
        which task Trio runs first. The same seed, the same run.
    latency: how long a message takes between two replicas, or a replica and a client, in seconds;
        each draws between none and twice of it. With 0, what is written is at once on all replicas
        that are reached; else followers lag behind, and a read without sync may show it.
    quorums: which replicas elect and which replicate, in the text form of a quorum system.

    Raises ValueError when the replicas or the quorums cannot be.
    """
    if not 1 <= replicas <= REPLICAS_MAX:
        raise ValueError(f"an ensemble has 1 to {REPLICAS_MAX} replicas, not {replicas}")
    parse(quorums, range(1, replicas + 1))
    steady_trio()
    error: BaseException | None = None
    with decided_by(seed) as chance:
        servers = Ensemble(replicas, chance, latency, quorums)
        try:
            async with trio.open_nursery() as nursery:
                with trio.CancelScope(shield=True):  # takes no time, as in `connect`
                    scope = await nursery.start(servers.keep_running)
                try:
                    for replica in servers.replicas:
                        servers.start(replica)
                    await servers.elected()
                    yield servers
                except BaseException as raised:
                    error = raised
                    raise
                finally:
                    scope.cancel()
        except BaseExceptionGroup as group:
            if not is_made_of(group, error):
                raise
        if error is not None:
            raise error  # as the body raised it: the nursery is nobody's business
