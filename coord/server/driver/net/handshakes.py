"""Runs the TLS handshakes of accepted connections in the replica's loop, within a time budget.

A handshake costs as much as a hundred small requests, and after a restart thousands of clients
connect at once. Each of them times out after a few seconds, and retries.

Rules
1. In each round of the loop, handshakes may take as long as all other work has taken since they
   last ran. Under overload they get half of the time; requests and heartbeats get the other half.
2. Handshakes in progress have priority over new ones, so the work spent on them is not wasted.
3. No handshake starts for a caller that has disconnected, or that has sent nothing yet.
4. The queue is FIFO, but LIFO while its oldest caller has waited longer than LONG_WAIT_S. Otherwise
   a long queue would serve only callers that are about to time out.
5. Clients and peers have separate queues, budgets and limits, so no peer waits behind clients.
6. One host gets at most half of each limit, so its stalled handshakes cannot block other hosts.
7. A connection that never sends a byte is not logged. Clients open such connections to measure the
   round-trip time.
8. When all places of a limit are taken, a new caller replaces the one that has waited longest for
   its client, if that is over STALLED_S. Time in a queue does not count, and a caller whose next
   step is this replica's is never evicted.
"""

import os
import socket
import ssl
import time
from collections import OrderedDict
from collections.abc import Callable
from typing import Final

import trio

from coord.base.frozen import frozen
from coord.base.host import tcp
from coord.server.driver.bug_containment import OWN_FAULTS, described
from coord.server.driver.net.poller import Handler, Poller
from coord.server.driver.net.readiness import READ, RING, WRITE, open_bell
from coord.server.driver.net.sockets import host_of
from coord.server.driver.net.tls import HANDSHAKE_S, drain_and_close, failure_text, timeout_text
from coord.server.driver.net.tls_socket import RECORD_TYPES, TlsSocket

TURN_S_MIN: Final = 0.005
"""The least time for handshakes in one round of the loop. It allows several handshakes, whose new
sessions then share one log write."""
TURN_S_MAX: Final = 0.05
"""The most time for handshakes in one round of the loop, which bounds the delay of heartbeats."""
LONG_WAIT_S: Final = 1.0
STALLED_S: Final = 2.0
EVICT_EVERY_S: Final = 0.1
IN_PROGRESS_MAX: Final = 1000
"""The most handshakes in progress, at about 50 KiB each. Further connections wait in a queue."""
TOO_MANY: Final = (
    "too many TLS handshakes are under way; the other side should try again later. If this lasts,"
    " add replicas or observers"
)
LEFT: Final = (
    "the other side closed the connection before the TLS handshake began; this needs no action"
    " unless it repeats"
)
OVERLOADED: Final = (
    "it has waited too long for its TLS handshake, because many others connect at once. If this"
    " lasts, add replicas or observers"
)
EVICTED: Final = (
    f"the other side has left its TLS handshake waiting for over {STALLED_S:.0f} s, and another"
    " connection needs its place; check that neither it nor the network hangs"
)


@frozen
class TlsPort:
    """What differs between the handshakes of clients and those of peers."""

    context: Callable[[], ssl.SSLContext]
    admit: Callable[[TlsSocket, str], None]
    """Called after a successful handshake, with the connection and the remote address."""
    refused: Callable[[str, str], None]
    """Called after a failed handshake, with the remote address and the reason."""
    callers_max: int


class _Host:
    """Counts one host's unfinished handshakes, to enforce the per-host limits."""

    def __init__(self) -> None:
        self.callers = 0
        self.begun = 0
        self.held_back: OrderedDict[_Caller, None] = OrderedDict()
        """The callers that wait until another handshake of this host has ended."""


class _Caller(Handler):
    """An accepted connection. It is either in the poller, or in a queue of `Handshakes`."""

    def __init__(
        self, sock: socket.socket, address: str, enqueue: Callable[[_Caller], None]
    ) -> None:
        self.socket = sock
        self.address = address
        self.host = host_of(address)
        self.tls: TlsSocket | None = None
        self.accepted_at = trio.current_time()
        self._enqueue = enqueue
        self._awaited_since: float | None = self.accepted_at
        """Since when the next step is the remote side's; None while the caller is in a queue."""
        self._awaited_s = 0.0
        """The sum of the earlier waits, so that a trickle of bytes does not restart the count."""

    def ready(self, _events: int) -> None:
        self._awaited_s = self.stalled_s
        self._awaited_since = None
        self._enqueue(self)

    def await_client(self, poller: Poller, events: int) -> None:
        self._awaited_since = trio.current_time()
        poller.add(self.socket.fileno(), self, events)

    @property
    def stalled_s(self) -> float:
        """How long the handshake has waited for the remote side; 0 while it is in a queue."""
        if self._awaited_since is None:
            return 0.0
        return self._awaited_s + trio.current_time() - self._awaited_since

    def may_be_evicted(self) -> bool:
        """Whether the remote side has stalled, and no input of it waits for the loop."""
        try:
            return self.stalled_s > STALLED_S and not self.socket.recv(1, socket.MSG_PEEK)
        except OSError:  # nothing has arrived, or only a reset
            return True

    @property
    def has_waited_long(self) -> bool:
        return trio.current_time() - self.accepted_at > LONG_WAIT_S

    def is_silent(self) -> bool:
        """Whether the remote side has sent no byte so far."""
        try:
            return self.tls is None and not self.socket.recv(1, socket.MSG_PEEK)
        except OSError:  # nothing has arrived, or only a reset
            return True

    def has_left(self) -> bool:
        """Whether the remote side has disconnected. With unread input, only Linux reports that."""
        if tcp.state_of(self.socket) in (tcp.ESTABLISHED, b""):
            return False
        first = self.socket.recv(1, socket.MSG_PEEK)
        # If the input is not TLS, let the handshake run and fail, so that the log gives that
        # reason.
        return not first or first[0] in RECORD_TYPES


def _pop_next(queue: OrderedDict[_Caller, None]) -> _Caller:
    first = next(iter(queue))
    # Under overload, serve the newest caller, because the oldest is about to time out.
    return queue.popitem(last=first.has_waited_long)[0]


class Handshakes(Handler):
    """The unfinished handshakes at one kind of port."""

    def __init__(
        self,
        poller: Poller,
        nursery: trio.Nursery,
        port: TlsPort,
        clock: Callable[[], float] = time.monotonic,
        in_progress_max: int = IN_PROGRESS_MAX,
    ) -> None:
        """`clock` measures the budget. Trio's clock measures how long a caller has waited."""
        self._poller = poller
        self._nursery = nursery
        self._port = port
        self._clock = clock
        self._free_slots = in_progress_max
        self._slots_per_host = max(1, in_progress_max // 2)
        self._hosts: dict[str, _Host] = {}
        self._callers: OrderedDict[_Caller, None] = OrderedDict()
        self._to_begin: OrderedDict[_Caller, None] = OrderedDict()
        self._to_continue: OrderedDict[_Caller, None] = OrderedDict()
        self._waiting_since: float | None = None
        """When runnable handshakes began to wait for the loop; None if no handshake is runnable."""
        self._has_timer = False
        # `_bell` is a descriptor that is always readable. Watching it makes the poller call `ready`
        # in every round of the loop.
        self._bell, self._button = open_bell()
        os.write(self._button, RING)
        poller.add(self._bell, self, 0)

    def accept(self, sock: socket.socket, address: str) -> None:
        """Take a new connection. Raises OSError if the poller cannot watch it."""
        caller = _Caller(sock, address, self._enqueue)
        while not self._has_place_for(caller):
            # Look only at the oldest caller: a search for each new one would slow down a storm.
            oldest = next(iter(self._callers))
            if not oldest.may_be_evicted():
                sock.close()
                self._port.refused(address, TOO_MANY)
                return
            self._give_up_on(oldest, EVICTED)
        self._poller.add(sock.fileno(), caller)
        self._callers[caller] = None
        self._hosts.setdefault(caller.host, _Host()).callers += 1
        if not self._has_timer:
            self._has_timer = True
            self._nursery.start_soon(self._close_late_callers)

    def _has_place_for(self, caller: _Caller) -> bool:
        """A host may use at most half of the capacity that other hosts leave free."""
        used = self._hosts[caller.host].callers if caller.host in self._hosts else 0
        return used < self._port.callers_max - len(self._callers)

    def _enqueue(self, caller: _Caller) -> None:
        self._poller.remove(caller.socket.fileno())
        queue = self._to_begin if caller.tls is None else self._to_continue
        queue[caller] = None
        self._ask_for_turn()

    @property
    def _can_advance(self) -> bool:
        return bool(self._to_continue or (self._to_begin and self._free_slots))

    def _ask_for_turn(self) -> None:
        if self._waiting_since is None and self._can_advance:
            self._waiting_since = self._clock()
            self._poller.change(self._bell, READ)

    def ready(self, _events: int) -> None:
        """Advance handshakes until the time budget for this round of the loop is spent."""
        if self._waiting_since is None:
            return
        now = self._clock()
        end = now + min(max(now - self._waiting_since, TURN_S_MIN), TURN_S_MAX)
        while self._can_advance and now < end:
            self._serve(self._next_caller())
            now = self._clock()
        if self._can_advance:
            self._waiting_since = now
        else:
            self._waiting_since = None
            self._poller.change(self._bell, 0)

    def _next_caller(self) -> _Caller:
        if self._to_continue:  # handshakes in progress have priority over new ones
            return self._to_continue.popitem(last=False)[0]
        return _pop_next(self._to_begin)

    def _serve(self, caller: _Caller) -> None:
        """Advance one handshake. An error in it closes only this connection."""
        try:
            # Closed without sending a byte: a latency probe, so do not log it.
            if caller.is_silent():
                self._disconnect(caller)
            elif caller.tls is None and caller.has_left():
                # Do not spend a handshake on a closed connection.
                self._refuse(caller, OVERLOADED if caller.has_waited_long else LEFT)
            else:
                self._advance(caller)
        except ssl.SSLError as error:
            self._port.refused(caller.address, failure_text(error))
            self._forget(caller)
            self._nursery.start_soon(drain_and_close, caller.socket)
        except OSError as error:
            self._refuse(caller, failure_text(error))
        except OWN_FAULTS as error:
            self._refuse(caller, described(error))

    def _advance(self, caller: _Caller) -> None:
        if caller.tls is None:
            host = self._hosts[caller.host]
            # The host is at its limit of concurrent handshakes.
            if host.begun >= self._slots_per_host:
                host.held_back[caller] = None
                return
            caller.tls = TlsSocket(caller.socket, self._port.context())
            host.begun += 1
            self._free_slots -= 1
        tls = caller.tls
        is_done = tls.shake_hands()
        if not tls.push():
            caller.await_client(self._poller, WRITE)
        elif not is_done:
            caller.await_client(self._poller, READ)
        else:
            self._port.admit(tls, caller.address)
            self._forget(caller)

    async def _close_late_callers(self) -> None:
        while self._callers:
            oldest = next(iter(self._callers))
            deadline = oldest.accepted_at + HANDSHAKE_S
            if trio.current_time() < deadline:
                self._evict_stalled()
                await trio.sleep_until(min(deadline, trio.current_time() + EVICT_EVERY_S))
            else:
                is_queued = oldest in self._to_begin or oldest in self._hosts[oldest.host].held_back
                self._give_up_on(oldest, OVERLOADED if is_queued else timeout_text(HANDSHAKE_S))
        self._has_timer = False

    def _evict_stalled(self) -> None:
        """Free a slot for each caller that waits for one, as far as rule 8 allows."""
        is_full = not self._free_slots
        if not is_full and not any(host.held_back for host in self._hosts.values()):
            return
        begun = [caller for caller in self._callers if caller.tls is not None]
        for caller in sorted(begun, key=lambda each: -each.stalled_s):
            lacks_slots = is_full and len(self._to_begin) > self._free_slots
            if (lacks_slots or self._hosts[caller.host].held_back) and caller.may_be_evicted():
                self._give_up_on(caller, EVICTED)

    def _give_up_on(self, caller: _Caller, reason: str) -> None:
        if caller.is_silent():  # rule 7
            self._disconnect(caller)
        else:
            self._refuse(caller, reason)
        self._ask_for_turn()

    def _refuse(self, caller: _Caller, reason: str) -> None:
        self._disconnect(caller)
        self._port.refused(caller.address, reason)

    def _disconnect(self, caller: _Caller) -> None:
        self._forget(caller)
        self._poller.remove(caller.socket.fileno())
        caller.socket.close()

    def _forget(self, caller: _Caller) -> None:
        del self._callers[caller]
        self._to_begin.pop(caller, None)
        self._to_continue.pop(caller, None)
        host = self._hosts[caller.host]
        host.held_back.pop(caller, None)
        host.callers -= 1
        if caller.tls is not None:
            host.begun -= 1
            self._free_slots += 1
        if not host.callers:
            del self._hosts[caller.host]
        elif host.held_back and host.begun < self._slots_per_host:
            self._to_begin[_pop_next(host.held_back)] = None

    def close(self) -> None:
        """Close all connections with unfinished handshakes, and unregister from the poller."""
        for caller in list(self._callers):
            self._disconnect(caller)
        self._poller.remove(self._bell)
        for descriptor in {self._bell, self._button}:
            os.close(descriptor)
