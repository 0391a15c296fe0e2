"""A simulated client that speaks ZooKeeper's wire protocol, reconnects, and checks its replies."""

from collections import deque

from coord.base import jute
from coord.base.wire.connection import ClientConnection, Notification, Reply
from coord.base.wire.errors import AuthFailed
from coord.base.wire.numbers import EventType, OpCode, Permission, Xid
from coord.base.wire.records import ConnectRequest, ConnectResponse, Id
from coord.base.wire.requests import AuthRequest, GetChildren2Reply, SetWatchesRequest
from coord.core.state.permissions import digest_id
from tests.simulation.access import EXIST, NOBODY, READ, logins_among
from tests.simulation.clock import MS
from tests.simulation.history import Request, Sent, promised_until_us
from tests.simulation.invariant_table import exercised
from tests.simulation.invariants import Violation, require
from tests.simulation.model import NO_AUTH, NO_NODE, Model, ZnodeState, permits
from tests.simulation.pipe import ClientPipe
from tests.simulation.plan import TIMEOUT_TICKS
from tests.simulation.watches import CAUGHT_UP, ClientWatches

WATCHING = {OpCode.GET_DATA: "data", OpCode.EXISTS: "data", OpCode.GET_CHILDREN2: "child"}
HOLDING = frozenset({OpCode.PING, OpCode.SYNC})
"""The requests, besides writes, whose successful replies prove that the session is alive."""
STAT_BYTES = 68


class SimulatedClient:
    """A client that sends random requests and checks the replies, until it is stopped or dies."""

    def __init__(self, world, number: int, credentials: tuple[bytes, ...], team: str = "") -> None:
        self.number = number
        self.team = team
        self._shown = NOBODY
        """The user and password of coord's access control with which this client logs in.

        The client sends them after `_credentials`, which serve only ZooKeeper's ACLs.
        """
        self._credentials = credentials
        """The credentials that the client sends on each connection, before any request."""
        self._who = frozenset(Id("digest", digest_id(each)) for each in credentials)
        self.is_working = True
        self.is_dead = False
        self.answered = 0
        """The number of requests that were answered, without logins, pings and setWatches."""
        self._world = world
        self._pipe: ClientPipe | None = None
        self._protocol = ClientConnection()
        self._is_open = False
        self._sent = Sent(number, self._who)
        self._outstanding: deque[Request] = deque()
        self._pings: deque[Request] = deque()
        self._xid = self._logins_left = 0
        self._heard_us = self._spoke_us = 0
        self.pace = world.random.choice((1, 1, 1, 30))
        """A factor on the pause between requests. Slow clients keep their sessions by pings."""
        self._away_until = self._patient_until = 0
        self.rests_until = 0
        """Until this simulated time, the client sends only pings."""
        self._new_session()
        self._timer()
        self._work()

    def _new_session(self) -> None:
        world = self._world
        self.session = 0
        self._password = bytes(16)
        self._asked_ms = self._draw_timeout_ms()
        self.timeout_ms = self._asked_ms
        self._zxid = 0
        self.watches = ClientWatches(world.history.model, self._who, world.counts)
        self.holds_lock = False
        self._held_until_us = 0

    def _draw_timeout_ms(self) -> int:
        return self._world.plan.tick_ms * self._world.random.choice(TIMEOUT_TICKS)

    @property
    def is_idle(self) -> bool:
        return self._is_open and not self._outstanding

    @property
    def replica(self) -> int | None:
        return self._pipe.process.id if self._is_open else None

    def believes_in_lock(self, now_us: int) -> bool:
        return self.holds_lock and not self.is_dead and now_us < self._held_until_us

    # ------------------------------------------------------------------------- connections

    def _connect(self) -> None:
        world = self._world
        running = [p for p in world.hosts.values() if p.life is not None]
        if not running or not self._take_password():
            return
        host = world.random.choice(running)
        if world.faults.congestion and world.chance(0.2):
            self._asked_ms = self._draw_timeout_ms()
        self._sent = Sent(self.number, self._who)
        world.pipes_made += 1
        self._pipe = ClientPipe(self, host.life, world.pipes_made, self._sent)
        self._protocol = ClientConnection()
        self._outstanding.clear()
        self._pings.clear()
        self._heard_us = self._spoke_us = world.timeline.now
        world.trace("client", self.number, "connects to", host.id, self.session)
        # Require a replica that has already applied the write that set our password.
        zxid = max(self._zxid, self._shown[1])
        self._pipe.send(
            self._protocol.connect_frame(
                ConnectRequest(0, zxid, self._asked_ms, self.session, self._password)
            )
        )

    def _take_password(self) -> bool:
        """Usually switch to the newest password of this client's user (`team`).

        Return False if the client needs a password and its user has none yet.
        """
        world = self._world
        if self._shown == NOBODY and not world.faults.access:
            return True
        passwords = world.history.access.now.passwords_of(self.team)
        if passwords and (self._shown == NOBODY or world.chance(0.7)):
            self._shown = passwords[-1]
        return not self.team or self._shown != NOBODY

    def disconnected(self, pipe: ClientPipe) -> None:
        if self._pipe is pipe:
            self._drop(is_silent=False)

    def cut(self) -> None:
        if self._pipe is not None:
            self._world.counts["fault client cut"] += 1
            self._drop(is_silent=self._world.chance(0.3))

    def die(self) -> None:
        self._world.trace("client", self.number, "dies")
        self.is_dead = True
        if self._pipe is not None:
            self._drop(is_silent=self._world.chance(0.5))

    def _drop(self, *, is_silent: bool) -> None:
        pipe = self._pipe
        self._pipe = None
        self._is_open = False
        self._patient_until = 0
        if pipe is not None:
            pipe.drop(is_silent=is_silent)
        if self.is_working and self._world.chance(0.1):
            away_us = self._world.random.randrange(2 * self.timeout_ms * MS)
            self._away_until = self._world.timeline.now + away_us
        self.watches.lost()
        self._world.counts["request lost"] += len(self._outstanding)
        self._outstanding.clear()

    def come_back_late(self) -> None:
        """Disconnect, and reconnect just when the session is about to expire."""
        self._drop(is_silent=False)
        away_us = (self.timeout_ms + self._world.random.randint(-40, 20)) * MS
        self._away_until = self._world.timeline.now + 2 * away_us
        self._world.timeline.after(away_us, self._connect)

    def doze(self) -> None:
        """Drop the connection without telling the replica, and do not reconnect until `wake`."""
        self._drop(is_silent=True)
        self._away_until = self._world.timeline.now + 1000 * self.timeout_ms * MS

    def wake(self) -> None:
        self._away_until = 0

    def be_patient_with(self, life, duration_us: int) -> None:
        """If connected to the replica process `life`, only ping for `duration_us`.

        During that time the client keeps the connection even if no reply comes.
        """
        if self._is_open and self._pipe.process is life:
            self._patient_until = self._world.timeline.now + duration_us
            self.rests_until = max(self.rests_until, self._patient_until)

    def is_patient_in(self, session: int) -> bool:
        return self.session == session and self._world.timeline.now < self._patient_until

    def _timer(self) -> None:
        """Connect, ping or drop a silent connection if that is due. Schedule the next call."""
        if self.is_dead:
            return
        now = self._world.timeline.now
        timeout_us = self.timeout_ms * MS
        if self._pipe is None:
            if now >= self._away_until:
                self._connect()
        elif now - self._heard_us > timeout_us * 2 // 3 and now >= self._patient_until:
            self._world.counts["client gave a connection up"] += 1
            self._drop(is_silent=False)
        elif self._is_open and now - self._spoke_us > timeout_us // 3 and not self._pings:
            self._pings.append(self._request(OpCode.PING, None, xid=Xid.PING))
        self._world.timeline.after(timeout_us // 8, self._timer)

    # ----------------------------------------------------------------------------- sending

    def _request(
        self, opcode: OpCode, record: object, *, tag: str = "", xid: int | None = None
    ) -> Request:
        if xid is None:
            self._xid += 1
            xid = self._xid
        world = self._world
        now = self._spoke_us = world.timeline.now
        body = b"" if record is None else jute.encode(record)
        request = Request(xid, opcode, record, body, now, world.history.seen_zxid, tag)
        self._pipe.send(self._protocol.encode_request(xid, opcode, record))
        return request

    def _send(self, opcode: OpCode, record: object, tag: str = "") -> None:
        request = self._request(opcode, record, tag=tag)
        self._outstanding.append(request)
        if request.is_write:
            self._sent.writes.append(request)

    def _work(self) -> None:
        if self.is_dead:
            return
        world = self._world
        is_working = self.is_working and world.timeline.now >= self.rests_until
        if is_working and self._is_open and len(self._outstanding) < 2 * world.plan.burst:
            for _ in range(world.random.randint(1, world.plan.burst)):
                self._send(*world.workload.draw())
            self._work_on_lock()
            if world.chance(0.01):
                self._is_open = self.holds_lock = False
                self.watches.may_be_silent = bool(world.plan.faults.access)
                self._send(OpCode.CLOSE_SESSION, None)
        think_us = int(world.random.expovariate(1 / world.plan.think_us)) * self.pace
        world.timeline.after(think_us, self._work)

    def _work_on_lock(self) -> None:
        world = self._world
        if self.holds_lock:
            if world.chance(0.4):
                self.holds_lock = False
                self._send(*world.workload.unlock())
        elif world.chance(0.3):
            self._send(*world.workload.lock(), tag="lock")

    def sync_at(self, life) -> None:
        """Send a sync, if this client is connected to the replica process `life`."""
        if self._is_open and self._pipe is not None and self._pipe.process is life:
            self._send(*self._world.workload._sync())

    def probe(self) -> None:
        self._send(*self._world.workload.lock(), tag="lock")
        self._send(*self._world.workload._sync())

    # ---------------------------------------------------------------------------- receiving

    def receive(self, pipe: ClientPipe, data: bytes) -> None:
        if self._pipe is not pipe:
            return
        self._heard_us = self._world.timeline.now
        for event in self._protocol.receive(data):
            if isinstance(event, ConnectResponse):
                self._greeted(event)
            elif isinstance(event, Notification):
                self._check_event(event)
                self.watches.told(event, self._zxid)
                self._world.counts["event"] += 1
            elif event.xid == Xid.AUTH:
                self._logged_in(event.error)
            elif event.xid == Xid.PING:
                self._answered(self._pings.popleft(), event)
            else:
                require(bool(self._outstanding), "30: nobody asked for a reply")
                request = self._outstanding.popleft()
                if request.xid != event.xid:
                    raise Violation(f"30: {event} answers {request}")
                self._answered(request, event)
            if self._pipe is not pipe:
                return

    def _logged_in(self, error: int) -> None:
        access = self._world.history.access
        self._logins_left -= 1
        if self._logins_left or self._shown == NOBODY:
            require(error == 0, "30: a credential was refused")
            return
        require(error in (0, AuthFailed.code), f"43: a login was answered with {error}")
        access.check_login(self._shown, logins_among(self._sent.caller.identities))
        if error:
            self._world.counts["access: login refused"] += 1
            self._drop(is_silent=False)

    def _check_event(self, told: Notification) -> None:
        """Check that the grants allowed this watch event.

        An event may be sent after its zxid, by setWatches or by a replica that sends only a few
        events at a time. Then the grants at later zxids count too.
        """
        access = self._world.history.access
        event = told.event
        right = READ if event.event_type == EventType.NODE_CHILDREN_CHANGED else EXIST
        first = last = told.zxid
        if told.zxid == CAUGHT_UP or self._world.plan.has_feeds:
            first = max(first, self._zxid)
            last = self._pipe.process.clients.machine.zxid
        is_served = any(
            access.serves(self._sent.login, event.path, right, zxid, "event")
            for zxid in range(last, first - 1, -1)
        )
        require(is_served, f"42: {told} goes beyond the grants of {self._sent.login}")

    def _greeted(self, response: ConnectResponse) -> None:
        world = self._world
        if response.timeout_ms <= 0:
            world.trace("client", self.number, "has lost session", self.session)
            require(not world.history.lives(self.session), "24: a session that lives was refused")
            world.history.check_expired(self.session)
            self._drop(is_silent=False)
            self._new_session()
            return
        world.counts["attach"] += 1
        world.history.check_greeted(response.session_id, self._spoke_us)
        self.session = response.session_id
        self._password = response.password or b""
        self.timeout_ms = response.timeout_ms
        self._is_open = True
        self._hold(self._spoke_us)
        credentials = self._credentials
        if self._shown != NOBODY:
            credentials += (world.history.access.credentials[self._shown],)
        self._logins_left = len(credentials)
        for each in credentials:
            self._request(OpCode.AUTH, AuthRequest(0, "digest", each), xid=Xid.AUTH)
        kinds = self.watches.to_set_again()
        if any(kinds.values()):
            record = SetWatchesRequest(self._zxid, kinds["data"], kinds["exist"], kinds["child"])
            self._outstanding.append(self._request(OpCode.SET_WATCHES, record, xid=Xid.SET_WATCHES))

    def _answered(self, request: Request, reply: Reply) -> None:
        world = self._world
        history = self._world.history
        if world.is_traced:
            world.trace("reply", self.number, request.opcode.name, request.xid, reply)
        require(reply.zxid >= self._zxid, f"24: {reply.zxid} came after {self._zxid}")
        world.counts[exercised(24)] += 1
        is_served = request.is_write or self._is_served(request, reply.zxid)
        if request.opcode == OpCode.SET_WATCHES:
            require(reply.error == (0 if is_served else NO_AUTH), f"42: setWatches got {reply}")
            # After a denied setWatches, the replica closes the connection and evicts the session.
            if reply.error:
                self._drop(is_silent=False)
                return
            self.watches.set_again(request.record.relative_zxid, reply.zxid)
        self.watches.check_told(reply.zxid)
        self.watches.check_nothing_caught_up()
        self._zxid = reply.zxid
        history.seen(reply.zxid)
        if request.opcode not in (OpCode.PING, OpCode.SET_WATCHES):
            self.answered += 1
            world.answered += 1
        if request.opcode == OpCode.PING:
            history.check_pinged(self.session, request.sent_us, reply.zxid)
        if request.is_write or (request.opcode in HOLDING and not reply.error):
            self._hold(request.sent_us)
        if request.is_write:
            history.check_write(request, reply.zxid, reply.error, reply.body)
            self._wrote(request, reply)
        else:
            self._has_read(request, reply, is_served=is_served)

    def _has_read(self, request: Request, reply: Reply, *, is_served: bool) -> None:
        world = self._world
        history = self._world.history
        if request.opcode == OpCode.SYNC and reply.error:
            is_stale = history.access.at(reply.zxid).is_stale(self._sent.login)
            require(is_stale, f"42: a sync got {reply}")
        elif not is_served:
            require((reply.error, reply.body) == (NO_AUTH, b""), f"42: {request} got {reply}")
        elif request.opcode == OpCode.SYNC:
            require(reply.zxid >= request.floor, "22: a sync shows less than was seen before it")
            world.counts[exercised(22)] += 1
        elif request.opcode in WATCHING:
            check_read(history.model, request, reply, self._who)
            history.check_shown(request.record.path, reply.zxid)
            world.counts[exercised(23)] += 1
            self._watch(request, reply)

    def _is_served(self, request: Request, zxid: int) -> bool:
        """Whether the grants at a zxid allow a read or a setWatches."""
        record = request.record
        needs = []
        what = "read"
        if request.opcode in WATCHING:
            needs = [(record.path, EXIST if request.opcode == OpCode.EXISTS else READ)]
        elif request.opcode == OpCode.SET_WATCHES:
            what = "setWatches"
            needs = [(path, EXIST) for path in (*record.data_watches, *record.exist_watches)]
            needs += [(path, READ) for path in record.child_watches]
        access = self._world.history.access
        return all(access.serves(self._sent.login, *each, zxid, what) for each in needs)

    def _hold(self, sent_us: int) -> None:
        self._world.history.answered(self.session, sent_us, self.timeout_ms)
        self._held_until_us = max(self._held_until_us, promised_until_us(sent_us, self.timeout_ms))

    def _watch(self, request: Request, reply: Reply) -> None:
        if not request.record.watch:
            return
        if reply.error == 0:
            self.watches.add(WATCHING[request.opcode], request.record.path, reply.zxid)
        elif request.opcode == OpCode.EXISTS and reply.error == NO_NODE:
            self.watches.add("exist", request.record.path, reply.zxid)

    def _wrote(self, request: Request, reply: Reply) -> None:
        world = self._world
        if request.opcode == OpCode.CLOSE_SESSION:
            world.counts["session closed"] += 1
            self._drop(is_silent=False)
            self._new_session()
        elif request.tag == "lock" and reply.error == 0 and self._is_open:
            now = world.timeline.now
            others = [each for each in world.clients if each is not self]
            holders = [each.number for each in others if each.believes_in_lock(now)]
            require(not holders, f"31: {self.number} and {holders} hold the lock")
            world.counts[exercised(31)] += 1
            self.holds_lock = True


def check_read(model: Model, request: Request, reply: Reply, who: frozenset[Id]) -> None:
    """Check a read's reply against the model's state at the reply's zxid (invariant 23)."""
    state = model.at(request.record.path, reply.zxid)
    if not state.exists:
        agrees = (reply.error, reply.body) == (NO_NODE, b"")
    elif not permits(state.acl, who, Permission.READ):
        agrees = (reply.error, reply.body) == (NO_AUTH, b"")
    else:
        agrees = reply.error == 0 and _agrees(state, request.opcode, reply.body)
    if not agrees:
        what = f"{request.opcode.name} {request.record.path}"
        raise Violation(f"23: {what} got {reply}, not {state}")


def _agrees(state: ZnodeState, opcode: OpCode, body: bytes) -> bool:
    if opcode == OpCode.GET_DATA:
        return body == len(state.data).to_bytes(4) + state.data + state.stat
    if opcode == OpCode.EXISTS:
        return body == state.stat
    names = jute.decode_all(GetChildren2Reply, body).children
    is_list = len(names) == len(state.children) and set(names) == state.children
    return is_list and body[-STAT_BYTES:] == state.stat
