"""Runs the TLS handshakes of accepted connections in the replica's loop, within a budget of time.

A handshake costs as much as a hundred small requests, and after a restart thousands of clients ask
for one at once. Each of them gives up after a few seconds, and tries again.

Rules
1. In each round of the loop, handshakes may take as long as all other work has taken since their
   last turn. Under overload they get half of the time; requests and heartbeats get the other half.
2. A handshake that has begun goes before all that have not, so the work spent on it is not lost.
3. No handshake begins for a caller that has left, or that has sent nothing yet.
4. Handshakes begin in the order of arrival. While the first caller has waited over LONG_WAIT_S, the
   last goes first. Otherwise a long queue would serve only callers that are about to give up.
5. Clients and peers have separate queues, budgets and limits, so no peer waits behind clients.
6. A caller that has sent nothing is closed without a report. Clients measure their distance so.
"""

import os
import socket
import ssl
import time
from collections import OrderedDict
from collections.abc import Callable
from typing import Final

import trio

from coord.driver.bug_containment import OWN_FAULTS, described
from coord.driver.net.poller import Handler, Poller
from coord.driver.net.readiness import READ, RING, WRITE, open_bell
from coord.driver.net.tls import (
    HANDSHAKE_S,
    RECORD_TYPES,
    TlsSocket,
    failure_text,
    say_farewell,
    timeout_text,
)
from coord.frozen import frozen
from coord.host import tcp

TURN_S_MIN: Final = 0.005
"""The budget when the loop has little else to do. The clients of one turn share a log write."""
TURN_S_MAX: Final = 0.05
"""Bounds the delay of a heartbeat, also after a stall of the process."""
LONG_WAIT_S: Final = 1.0
BEGUN_MAX: Final = 500
"""A handshake takes about 50 KiB once it has begun. Further callers wait."""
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


@frozen
class TlsPort:
    """What differs between the handshakes of clients and those of peers."""

    context: Callable[[], ssl.SSLContext]
    admit: Callable[[TlsSocket, str], None]
    """Takes a connection whose handshake is done, and the caller's address."""
    refused: Callable[[str, str], None]
    """Takes the address of a caller whose handshake has failed, and the reason."""
    callers_max: int


class _Caller(Handler):
    """An accepted connection. It is either in the poller, or in a queue of `Handshakes`."""

    def __init__(
        self, sock: socket.socket, address: str, enqueue: Callable[["_Caller"], None]
    ) -> None:
        self.socket = sock
        self.address = address
        self.tls: TlsSocket | None = None
        self.accepted_at = trio.current_time()
        self._enqueue = enqueue

    def ready(self, _events: int) -> None:
        self._enqueue(self)

    @property
    def has_waited_long(self) -> bool:
        return trio.current_time() - self.accepted_at > LONG_WAIT_S

    def is_silent(self) -> bool:
        """Whether it has sent nothing so far."""
        try:
            return self.tls is None and not self.socket.recv(1, socket.MSG_PEEK)
        except OSError:  # nothing has arrived, or only a reset
            return True

    def has_left(self) -> bool:
        """Whether it has closed the connection. Only Linux tells that while input is unread."""
        if tcp.state_of(self.socket) in (tcp.ESTABLISHED, b""):
            return False
        first = self.socket.recv(1, socket.MSG_PEEK)
        return not first or first[0] in RECORD_TYPES  # the log should name a caller without TLS


class Handshakes(Handler):
    """The unfinished handshakes at one kind of port."""

    def __init__(
        self,
        poller: Poller,
        nursery: trio.Nursery,
        port: TlsPort,
        clock: Callable[[], float] = time.monotonic,
        begun_max: int = BEGUN_MAX,
    ) -> None:
        """`clock` measures the budget. Trio's clock measures how long a caller has waited."""
        self._poller = poller
        self._nursery = nursery
        self._port = port
        self._clock = clock
        self._free_places = begun_max
        self._callers: OrderedDict[_Caller, None] = OrderedDict()
        self._to_begin: OrderedDict[_Caller, None] = OrderedDict()
        self._to_continue: OrderedDict[_Caller, None] = OrderedDict()
        self._waiting_since: float | None = None
        """Since when handshakes have waited for their next turn; None: none can advance."""
        self._has_timer = False
        # The bell is always readable. While the poller watches it, each round calls `ready`.
        self._bell, self._button = open_bell()
        os.write(self._button, RING)
        poller.add(self._bell, self, 0)

    def accept(self, sock: socket.socket, address: str) -> None:
        """Take a new connection. Raises OSError if the poller cannot watch it."""
        if len(self._callers) >= self._port.callers_max:
            sock.close()
            self._port.refused(address, TOO_MANY)
            return
        caller = _Caller(sock, address, self._enqueue)
        self._poller.add(sock.fileno(), caller)
        self._callers[caller] = None
        if not self._has_timer:
            self._has_timer = True
            self._nursery.start_soon(self._close_late_callers)

    def _enqueue(self, caller: _Caller) -> None:
        self._poller.remove(caller.socket.fileno())
        queue = self._to_begin if caller.tls is None else self._to_continue
        queue[caller] = None
        self._ask_for_turn()

    @property
    def _can_advance(self) -> bool:
        return bool(self._to_continue or (self._to_begin and self._free_places))

    def _ask_for_turn(self) -> None:
        if self._waiting_since is None and self._can_advance:
            self._waiting_since = self._clock()
            self._poller.change(self._bell, READ)

    def ready(self, _events: int) -> None:
        """Advance handshakes until this round's budget is spent (rule 1)."""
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
        if self._to_continue:  # rule 2
            return self._to_continue.popitem(last=False)[0]
        first = next(iter(self._to_begin))
        return self._to_begin.popitem(last=first.has_waited_long)[0]  # rule 4

    def _serve(self, caller: _Caller) -> None:
        """Advance one handshake. An error in it closes only this connection."""
        try:
            if caller.is_silent():  # rule 6: only the connection's end has made it readable
                self._disconnect(caller)
            elif caller.tls is None and caller.has_left():  # rule 3
                self._refuse(caller, OVERLOADED if caller.has_waited_long else LEFT)
            else:
                self._advance(caller)
        except ssl.SSLError as error:
            self._port.refused(caller.address, failure_text(error))
            self._forget(caller)
            self._nursery.start_soon(say_farewell, caller.socket)
        except OSError as error:
            self._refuse(caller, failure_text(error))
        except OWN_FAULTS as error:
            self._refuse(caller, described(error))

    def _advance(self, caller: _Caller) -> None:
        if caller.tls is None:
            caller.tls = TlsSocket(caller.socket, self._port.context())
            self._free_places -= 1
        tls = caller.tls
        is_done = tls.shake_hands()
        if not tls.push():
            self._poller.add(tls.fileno(), caller, WRITE)
        elif not is_done:
            self._poller.add(tls.fileno(), caller, READ)
        else:
            self._port.admit(tls, caller.address)
            self._forget(caller)

    async def _close_late_callers(self) -> None:
        while self._callers:
            oldest = next(iter(self._callers))
            deadline = oldest.accepted_at + HANDSHAKE_S
            if trio.current_time() < deadline:
                await trio.sleep_until(deadline)
            elif oldest.is_silent():  # rule 6
                self._disconnect(oldest)
            else:
                is_queued = oldest in self._to_begin
                self._refuse(oldest, OVERLOADED if is_queued else timeout_text(HANDSHAKE_S))
                self._ask_for_turn()
        self._has_timer = False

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
        if caller.tls is not None:
            self._free_places += 1

    def disconnect_all(self) -> None:
        """Close the connections whose handshakes are not done."""
        for caller in list(self._callers):
            self._disconnect(caller)

    def close(self) -> None:
        """Close those connections, and leave the poller."""
        self.disconnect_all()
        self._poller.remove(self._bell)
        for descriptor in {self._bell, self._button}:
            os.close(descriptor)
