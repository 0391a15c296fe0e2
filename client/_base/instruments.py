"""Instruments observe a client, for logs, traces and metrics."""

import enum
import logging
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext
from inspect import iscoroutine

import attrs
import trio

from coord.base.frozen import frozen
from coord.base.wire.numbers import EventType, OpCode

_log = logging.getLogger("coord.client.instruments")


class State(enum.Enum):
    """The state of a client's connection and session.

    if zk.state is State.CONNECTED:
        await zk.sync()
    """

    CONNECTED = "connected"
    """There is a connection, and a session on it."""
    READ_ONLY = "read only"
    """The client is connected to a server without a quorum, whose reads may be stale. The client's
    session is not attached there, and may expire meanwhile."""
    AWAY = "away"
    """There is no connection; the session may live on."""
    EXPIRED = "expired"
    """There is no connection, and the session has ended. A reconnect opens a new one."""
    CLOSED = "closed"
    """The client takes no more requests."""


@frozen
class ClientStanding:
    """A client's state, its duration and its reason.

    if zk.standing.seconds > 10 and not zk.standing.is_connected:
        print("no servers:", zk.standing)
    """

    state: State
    """As `zk.state`."""
    seconds: float
    """How long the client has been connected, or away."""
    reason: str
    """Why the last attempts to connect failed; "" while connected."""

    @property
    def is_connected(self) -> bool:
        """Whether the client is connected, even to a read-only server."""
        return self.state in (State.CONNECTED, State.READ_ONLY)

    def __str__(self) -> str:
        return f"{self.state.value} for {self.seconds:.1f} s: {self.reason}".removesuffix(": ")


@frozen(eq=False)
class Call:
    """One request, from when it was made until its outcome was known.

    class Counting(Instrument):
        def request(self, call: Call) -> None:
            print(call.number, call.opcode.name, call.path)
    """

    number: int
    """Counts the requests of a client from 1, over all connections."""
    opcode: OpCode
    """What was asked for."""
    path: str
    """The znode's path with the chroot; "" if there is none, or several."""
    expected: frozenset[int] = frozenset()
    """The error codes that are no failure of this request, such as NoNode's for `exists`."""


@frozen(eq=False)
class LockWait:
    """One attempt to acquire a hold, whether it succeeds or not.

    class Waits(Instrument):
        def lock_wait_began(self, wait: LockWait) -> None:
            print(wait.kind, wait.path)
    """

    path: str
    """The path, as the caller gave it."""
    kind: str
    """Either "lease", "reservation" for `reserve`, "ticket" for the block of `reservation`, or
    "lock" for all holds that end with their session."""


class Instrument:
    """Observes a client. Override the methods that you need; by default they do nothing.

        class Slow(Instrument):
            def reply(self, call: Call, error: int | None, seconds: float) -> None:
                if seconds > 1:
                    print(f"{call.opcode.name} {call.path} took {seconds:.1f} s")

        async with connect("host:2181", instruments=[Slow()]) as zk:
            ...

    The client calls the methods inline, so they must be quick and cannot wait. An instrument that
    raises is logged and not called again. A client without instruments pays nothing.
    """

    def request(self, call: Call) -> None:
        """Observe a `call`, in the calling task, before its request is sent.

        def request(self, call: Call) -> None:
            self.span[call] = tracer.start(call.opcode.name)
        """

    def reply(self, call: Call, error: int | None, seconds: float) -> None:
        """Observe the outcome of a `call`, `seconds` after `request`.

        error: 0 or an error code; ConnectionLoss.code for a lost reply; None if the caller gave up.
        """

    def watch(self, kind: EventType, path: str) -> None:
        """Observe a watch event of this `kind`. The `path` includes the chroot.

        def watch(self, kind: EventType, path: str) -> None:
            events.count(kind.name)
        """

    def state(self, state: State) -> None:
        """Observe that the client has entered a new state.

        def state(self, state: State) -> None:
            connected.set(state is State.CONNECTED)
        """

    def lock_waited(self, path: str, token: int, seconds: float) -> None:
        """Observe a new hold: its path as given, its fencing token, and the seconds of waiting.

        def lock_waited(self, path: str, token: int, seconds: float) -> None:
            waits.record(seconds, path)
        """

    def lock_held(self, path: str, token: int, seconds: float) -> None:
        """Observe a released hold: its path, its fencing token, and the seconds that it lasted.

        def lock_held(self, path: str, token: int, seconds: float) -> None:
            holds.record(seconds, path)
        """

    def lock_lost(self, path: str, token: int, reason: str) -> None:
        """Observe a lost hold: its path, its fencing token, and the reason in words.

        def lock_lost(self, path: str, token: int, reason: str) -> None:
            alert(f"{path} (token {token}): {reason}")
        """

    def lock_wait_began(self, wait: LockWait) -> None:
        """Observe the start of a `wait` for any hold, in the caller's context.

        def lock_wait_began(self, wait: LockWait) -> None:
            print("waiting for", wait.path)
        """

    def lock_wait_ended(self, wait: LockWait, outcome: str, seconds: float) -> None:
        """Observe the end of a `wait`, after `seconds`.

            def lock_wait_ended(self, wait: LockWait, outcome: str, seconds: float) -> None:
                print(wait.path, outcome, seconds)

        outcome: "acquired"; "given_up" after a timeout, a single try or a cancellation; "failed"
            after any other error.
        """

    def timed_hold_ended(self, path: str, kind: str, seconds: float, lost: str | None) -> None:
        """Observe the end of the block of a lease or a reservation at `path`, after `seconds`.

            def timed_hold_ended(self, path, kind, seconds, lost) -> None:
                print(kind, path, seconds, lost)

        `lock_waited`, `lock_held` and `lock_lost` are not called for these two.

        kind: "lease" or "reservation".
        lost: why the hold was lost; None if it was not.
        """


_OPTIONAL = ("lock_wait_began", "lock_wait_ended", "timed_hold_ended")
"""An instrument that is no subclass of `Instrument` may lack these methods."""


class Instruments(list[Instrument]):
    """All instruments of one client. Each request asks whether there are any."""

    def __init__(self, instruments: Iterable[Instrument] = ()) -> None:
        super().__init__(instruments)
        self._known = {id(each): each for each in self}
        """Includes the instruments that were dropped."""
        self._async_methods: set[str] = set()
        """The methods that the log has named as async."""

    def adopt(self, instruments: Iterable[Instrument], state: State) -> None:
        """Add the instruments that this client has never had, and tell them its state."""
        new = {id(each): each for each in instruments if id(each) not in self._known}
        self._known |= new
        self.extend(new.values())
        self.tell_only(new.values(), Instrument.state, state)

    def waiting(
        self, path: str, kind: str, clock: Callable[[], float]
    ) -> AbstractContextManager[None]:
        """Report the block as a wait for a hold."""
        if not self:
            return nullcontext()
        return self._waiting(path, kind, clock)

    @contextmanager
    def _waiting(self, path: str, kind: str, clock: Callable[[], float]) -> Iterator[None]:
        wait = LockWait(path, kind)
        present = self.copy()
        began = clock()
        outcome = "acquired"
        self.tell_only(present, Instrument.lock_wait_began, wait)
        try:
            yield
        except BaseException as error:
            has_failed = isinstance(error, Exception) and not isinstance(error, trio.WouldBlock)
            outcome = "failed" if has_failed else "given_up"
            raise
        finally:
            self.tell_only(present, Instrument.lock_wait_ended, wait, outcome, clock() - began)

    def tell[*Arguments](
        self, method: Callable[[Instrument, *Arguments], None], *arguments: *Arguments
    ) -> None:
        """Call a method of `Instrument` on each instrument, and drop those that raise."""
        self.tell_only(self.copy(), method, *arguments)

    def tell_only[*Arguments](
        self,
        chosen: Iterable[Instrument],
        method: Callable[[Instrument, *Arguments], None],
        *arguments: *Arguments,
    ) -> None:
        """Tell some instruments: one that has missed the start of a request must miss its end."""
        name = method.__name__
        for each in chosen:
            if each not in self or (name in _OPTIONAL and not hasattr(each, name)):
                continue
            try:
                result = getattr(each, name)(*arguments)
                if result is not None and iscoroutine(result):
                    result.close()
                    self._report_async(f"{type(each).__name__}.{name}")
            except Exception:  # noqa: BLE001  (whatever it is, the client goes on)
                _log.exception(
                    "the instrument %r has raised an error, so the client will not call it again:"
                    " correct the instrument",
                    each,
                )
                self.remove(each)
            except SystemExit:
                self.remove(each)  # otherwise the instrument would raise again during the cleanup
                raise

    def _report_async(self, method: str) -> None:
        """Log an async method once. Its instrument stays, because the other methods work."""
        if method not in self._async_methods:
            self._async_methods.add(method)
            _log.error(
                "%s is async, so it never runs: the client cannot wait for an instrument. Write a"
                " plain method",
                method,
            )


class LogInstrument(Instrument):
    """Writes to a logger: requests and events at DEBUG, states and locks at INFO, losses above.

    log = LogInstrument(logging.getLogger("app.zk"))
    async with connect("host:2181", instruments=[log]) as zk:
        ...
    """

    def __init__(self, logger: logging.Logger | None = None) -> None:
        self._log = logger if logger is not None else logging.getLogger("coord.client")

    def request(self, call: Call) -> None:
        self._log.debug("request #%d begins: %s %s", call.number, call.opcode.name, call.path)

    def reply(self, call: Call, error: int | None, seconds: float) -> None:
        outcome = (
            "got no reply"
            if error is None
            else f"failed with error {error}"
            if error
            else "succeeded"
        )
        self._log.debug("request #%d %s after %.1f ms", call.number, outcome, seconds * 1000)

    def watch(self, kind: EventType, path: str) -> None:
        self._log.debug("watch event %s for %s", kind.name, path)

    def state(self, state: State) -> None:
        level = logging.WARNING if state is State.EXPIRED else logging.INFO
        self._log.log(level, "the client's state is now: %s", state.value)

    def lock_waited(self, path: str, token: int, seconds: float) -> None:
        self._log.info("acquired %s (token %d) after waiting %.3f s", path, token, seconds)

    def lock_held(self, path: str, token: int, seconds: float) -> None:
        self._log.info("released %s (token %d) after holding it for %.3f s", path, token, seconds)

    def lock_lost(self, path: str, token: int, reason: str) -> None:
        self._log.warning(
            "lost %s (token %d): %s. The work that needs it must stop", path, token, reason
        )

    def lock_wait_ended(self, wait: LockWait, outcome: str, seconds: float) -> None:
        if outcome != "acquired":
            self._log.info("did not acquire %s after waiting %.3f s", wait.path, seconds)
        elif wait.kind != "lock":
            self._log.info("acquired the %s %s after waiting %.3f s", wait.kind, wait.path, seconds)

    def timed_hold_ended(self, path: str, kind: str, seconds: float, lost: str | None) -> None:
        if lost is None:
            self._log.info("left the %s %s after holding it for %.3f s", kind, path, seconds)
        else:
            self._log.warning("lost the %s %s: %s. Check its work's effects", kind, path, lost)


@frozen
class Timing:
    """A count of durations, and their sum.

    waits = Timing(count=4, seconds=2.0)
    assert waits.mean_seconds == 0.5
    """

    count: int = 0
    """The number of durations."""
    seconds: float = 0.0
    """The sum of all times."""

    @property
    def mean_seconds(self) -> float:
        """The mean of all times; 0 while there is none."""
        return self.seconds / self.count if self.count else 0.0

    def _plus(self, seconds: float) -> Timing:
        """Return a copy with one more duration."""
        return Timing(self.count + 1, self.seconds + seconds)


@frozen
class Counts:
    """An immutable copy of a `CountingInstrument`'s figures.

        counting = CountingInstrument()
        async with connect("host:2181", instruments=[counting]) as zk:
            await zk.get("/a")
        print(counting.counts().requests.get("exists", Timing()).count)

    The keys are in lower case, as in traces. A key is missing until its first event. Nothing is
    counted by path, so the keys stay few.
    """

    requests: Mapping[str, Timing]
    """By operation, such as "get_data": the durations of answered and lost requests."""
    errors: Mapping[str, int]
    """By operation: how many of these met an error, or were lost."""
    given_up: int
    """Requests that were cancelled or could not be sent. No other figure counts them."""
    under_way: int
    """Requests that wait for their outcome now, or for a connection."""
    events: Mapping[str, int]
    """By kind, such as "node_created": the watch events."""
    states: Mapping[str, int]
    """By state, such as "connected": how often the client entered it."""
    lock_waits: Timing
    """The holds that were acquired, and the waits for them."""
    lock_holds: Timing
    """The holds that were released, and how long they lasted."""
    lock_losses: int
    """The holds that were lost. Like the two before, it omits leases and reservations."""
    abandoned_waits: Timing = attrs.Factory(Timing)
    """The waits for any hold that timed out, were cancelled or failed."""
    timed_waits: Timing = attrs.Factory(Timing)
    """The leases, reservations and tickets that were acquired, and the waits for them."""
    timed_holds: Timing = attrs.Factory(Timing)
    """The blocks of leases and reservations that ended without a loss, and their durations."""
    timed_losses: int = 0
    """The leases and reservations that were lost."""


class CountingInstrument(Instrument):
    """Counts requests, events, states and holds, cheaply and in constant memory.

    counting = CountingInstrument()
    async with connect("host:2181", instruments=[counting]) as zk:
        await zk.exists("/jobs")
    print(counting.counts().requests["exists"].mean_seconds)
    print(json.dumps(attrs.asdict(counting.counts())))
    """

    def __init__(self) -> None:
        self._requests: dict[str, Timing] = {}
        self._errors: Counter[str] = Counter()
        self._given_up = 0
        self._under_way = 0
        self._events: Counter[str] = Counter()
        self._states: Counter[str] = Counter()
        self._lock_waits = Timing()
        self._lock_holds = Timing()
        self._lock_losses = 0
        self._abandoned_waits = Timing()
        self._timed_waits = Timing()
        self._timed_holds = Timing()
        self._timed_losses = 0

    def counts(self) -> Counts:
        """Return the figures as they are now; also from another thread."""
        return Counts(
            requests=self._requests.copy(),
            errors=dict(self._errors),
            given_up=self._given_up,
            under_way=self._under_way,
            events=dict(self._events),
            states=dict(self._states),
            lock_waits=self._lock_waits,
            lock_holds=self._lock_holds,
            lock_losses=self._lock_losses,
            abandoned_waits=self._abandoned_waits,
            timed_waits=self._timed_waits,
            timed_holds=self._timed_holds,
            timed_losses=self._timed_losses,
        )

    def request(self, call: Call) -> None:  # noqa: ARG002
        self._under_way += 1

    def reply(self, call: Call, error: int | None, seconds: float) -> None:
        self._under_way -= 1
        if error is None:
            self._given_up += 1
            return
        operation = call.opcode.name.lower()
        self._requests[operation] = self._requests.get(operation, Timing())._plus(seconds)
        if error:
            self._errors[operation] += 1

    def watch(self, kind: EventType, path: str) -> None:  # noqa: ARG002
        self._events[kind.name.lower()] += 1

    def state(self, state: State) -> None:
        self._states[state.name.lower()] += 1

    def lock_waited(self, path: str, token: int, seconds: float) -> None:  # noqa: ARG002
        self._lock_waits = self._lock_waits._plus(seconds)

    def lock_held(self, path: str, token: int, seconds: float) -> None:  # noqa: ARG002
        self._lock_holds = self._lock_holds._plus(seconds)

    def lock_lost(self, path: str, token: int, reason: str) -> None:  # noqa: ARG002
        self._lock_losses += 1

    def lock_wait_ended(self, wait: LockWait, outcome: str, seconds: float) -> None:
        if outcome != "acquired":
            self._abandoned_waits = self._abandoned_waits._plus(seconds)
        elif wait.kind != "lock":
            self._timed_waits = self._timed_waits._plus(seconds)

    def timed_hold_ended(self, path: str, kind: str, seconds: float, lost: str | None) -> None:  # noqa: ARG002
        if lost is None:
            self._timed_holds = self._timed_holds._plus(seconds)
        else:
            self._timed_losses += 1
