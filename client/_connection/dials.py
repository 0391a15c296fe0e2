"""The connections that a client is opening while it looks for a server.

A far server needs several long round trips for TCP and TLS, while a near one without a leader
accepts and refuses a client within milliseconds. So a *dial* goes on when another one wins, and its
connection is there for the next attempt. If a later attempt relies on a dial that then times out,
the client dials again at once, because a lock may be in its last second.

A client's only address may be a balancer, which leads each TCP connection to another server. There
one dial consists of several TCP connects: see `connect_repeatedly`.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress

import trio

from coord.base.frozen import define
from coord.client._base.runtime.spawning import spawn
from coord.client._connection.distances import HostPort

DIAL_SECONDS = 2.0
"""The least time for TCP's and TLS's handshakes: enough for another continent and a lost packet.
An open connection waits as long to be taken."""

STAGGER_SECONDS = 0.25
"""How long one server has before the next one is tried as well, as RFC 8305 has it."""

REPEATS_MAX = 7
"""If one of three servers behind a balancer is silent, one dial in 6,561 reaches no other."""

REPEAT_SECONDS = 0.7
"""The time limit of a repeated connect. It keeps a dial to four sockets at a time."""

REPEATING_MAX = 64
"""The most repeated connects at a time in one Trio loop. Thousands of clients at a full accept
queue would otherwise use up the process's time and file descriptors."""

_repeat_slots: trio.lowlevel.RunVar[trio.Semaphore] = trio.lowlevel.RunVar("repeat_slots")

Connect = Callable[[HostPort], Awaitable[trio.abc.Stream | None]]
"""Opens a connection to a server; returns None if that fails."""


@define(eq=False)
class _Dial:
    address: HostPort
    limit: trio.CancelScope
    stream: trio.abc.Stream | None = None
    """The connection, from when it is open until it is taken."""
    seconds: float = 0.0
    """How long the connection took to open."""
    is_awaited: bool = True
    """False for a redial that no attempt relies on yet. Waiting for it would keep the client from
    the servers that have refused it, and from read-only ones."""
    redial_seconds: float = 0.0
    """The time limit of a later attempt that relies on this dial; 0 if there is none."""


class Dials:
    """At most one dial to each server. Its task closes a connection that nobody takes."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self._nursery = nursery
        self._dials: list[_Dial] = []
        self._changed = trio.Event()

    def start(self, address: HostPort, connect: Connect) -> None:
        """Dial a server, unless an earlier dial to it goes on.

        The dial has the caller's time limit, but at least DIAL_SECONDS.
        """
        now = trio.current_time()
        deadline = max(now + DIAL_SECONDS, trio.current_effective_deadline())
        for each in self._dials:
            if each.address == address:
                if each.limit.deadline > now:
                    each.is_awaited, each.redial_seconds = True, deadline - now
                    return
                each.redial_seconds = 0.0  # it is just ending, and this call replaces it
        self._begin(_Dial(address, trio.move_on_at(deadline)), connect)

    def _begin(self, dial: _Dial, connect: Connect) -> None:
        self._dials.append(dial)
        spawn(self._nursery, self._run, dial, connect)

    async def _run(self, dial: _Dial, connect: Connect) -> None:
        began = trio.current_time()
        try:
            with dial.limit:
                dial.stream = await connect(dial.address)
                if dial.stream is not None:
                    dial.seconds = trio.current_time() - began
                    dial.limit.deadline = trio.current_time() + DIAL_SECONDS
                    self._changed.set()
                    await trio.sleep_forever()
            is_silent = dial.limit.cancelled_caught and dial.stream is None and dial in self._dials
            if is_silent and dial.redial_seconds:
                limit = trio.move_on_at(trio.current_time() + dial.redial_seconds)
                self._begin(_Dial(dial.address, limit, is_awaited=False), connect)
        finally:
            self._end(dial)
            if dial.stream is not None:
                await trio.aclose_forcefully(dial.stream)

    def _end(self, dial: _Dial) -> None:
        dial.limit.cancel()
        self._dials = [each for each in self._dials if each is not dial]
        self._changed.set()

    @property
    def has_connection(self) -> bool:
        """Whether a connection is open, and waits to be taken."""
        return any(each.stream is not None for each in self._dials)

    async def wait(self, address: HostPort | None = None) -> None:
        """Wait until any connection is open, or the dial to `address` has failed; None: all."""
        while not self.has_connection and any(
            each.is_awaited and address in (None, each.address) for each in self._dials
        ):
            self._changed = trio.Event()
            await self._changed.wait()

    def take(self) -> tuple[HostPort, trio.abc.Stream, float] | None:
        """Return the server, stream and duration of the oldest dial that has succeeded, if any."""
        for dial in self._dials:
            if (stream := dial.stream) is not None:
                dial.stream = None
                self._end(dial)
                return dial.address, stream, dial.seconds
        return None

    def cancel(self) -> None:
        """End all dials."""
        for dial in self._dials:
            self._end(dial)


def _slots_of_this_loop() -> trio.Semaphore:
    try:
        return _repeat_slots.get()
    except LookupError:
        _repeat_slots.set(slots := trio.Semaphore(REPEATING_MAX))
        return slots


async def _start_repeats(nursery: trio.Nursery, compete: Callable[[], Awaitable[None]]) -> None:
    async def repeat() -> None:
        try:
            with trio.move_on_after(REPEAT_SECONDS), suppress(OSError):
                await compete()
        finally:
            slots.release()

    slots = _slots_of_this_loop()
    for _ in range(REPEATS_MAX):
        await trio.sleep(STAGGER_SECONDS)
        await slots.acquire()
        spawn(nursery, repeat)


async def connect_repeatedly(connect: Callable[[], Awaitable[trio.abc.Stream]]) -> trio.abc.Stream:
    """Open a TCP connection. While `connect` gets no answer, call it again in parallel.

    Only the first call's failure counts, and is raised at once. So a client that is refused backs
    off, and a repeat that fails, as for want of a file descriptor, does not end a slow first call.
    """
    stream: trio.abc.Stream | None = None
    failure = OSError()

    async def compete() -> None:
        nonlocal stream
        opened = await connect()
        nursery.cancel_scope.cancel()
        if stream is None:
            stream = opened
        else:
            await trio.aclose_forcefully(opened)

    try:
        async with trio.open_nursery() as nursery:
            spawn(nursery, _start_repeats, nursery, compete)
            try:
                # In this task, so that a busy process sees the answer before it begins a repeat.
                await compete()
            except OSError as error:
                failure = error  # the nursery would wrap it in a group
                nursery.cancel_scope.cancel()
    except BaseException:
        if stream is not None:
            await trio.aclose_forcefully(stream)
        raise
    if stream is None:
        raise failure
    return stream
