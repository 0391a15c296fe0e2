"""The changes of the ensemble that clients of this replica have asked for, until their replies.

A request goes to the leader (`changes`), and is answered once this replica has applied the new
configuration. If the leader changes meanwhile, the outcome is unknown, and the replica cuts the
connection, as ZooKeeper does. But a removed leader returns the requests that it has not begun, and
they go to the next leader.

The caller of Curator's reconfig expects its EnsembleTracker to know the new servers on return. The
tracker reads them when it gets the event of /zookeeper/config, in a thread that races with the
caller. ZooKeeper is usually slow enough for the tracker to win. coord gives the tracker a head
start:

1. The reply leaves PAUSE_MS after the event. By then the tracker's read is queued behind the reply,
   and both are answered together.
2. The connection's next request is read after another pause, in which the tracker takes the list.
"""

from collections import deque
from typing import Final

from coord.base.wire.errors import ConnectionLoss
from coord.core.replica.clients.connections import Connection, InFlightRequest
from coord.core.replica.messages import ChangeReply, ChangeRequest
from coord.core.state.permissions import encode_identities

PAUSE_MS: Final = 50


class PendingChanges:
    """Each request is first unsent, then sent, answered and, if it is a reconfig, delayed."""

    def __init__(self) -> None:
        self.are_new = False
        self._token = 0
        self._unsent: list[tuple[InFlightRequest, bytes]] = []
        self._sent: dict[int, tuple[InFlightRequest, bytes]] = {}
        self.answered: list[tuple[InFlightRequest, ChangeReply]] = []
        self._delayed: deque[tuple[int, InFlightRequest, bytes]] = deque()
        self._paused: deque[tuple[int, Connection]] = deque()
        """In both queues, an item begins with the time at which it is due."""

    def add(self, request: InFlightRequest, body: bytes) -> None:
        """Take a client's request."""
        self._unsent.append((request, body))
        self.are_new = True

    def take(self, applied_index: int = 0) -> list[ChangeRequest]:
        """Return the messages for the leader; `passed` or `lose` return the requests later."""
        messages = []
        for request, body in self._unsent:
            self._token += 1
            self._sent[self._token] = request, body
            identities = encode_identities(request.connection.caller.identities)
            messages.append(
                ChangeRequest(self._token, request.opcode, body, applied_index, identities)
            )
        self._unsent.clear()
        self.are_new = False
        return messages

    def replied(self, reply: ChangeReply) -> None:
        """Take the leader's answer."""
        asked = self._sent.pop(reply.token, None)
        if asked is not None and reply.error == ConnectionLoss.code:
            self._unsent.append(asked)
        elif asked is not None:
            self.answered.append((asked[0], reply))

    def ask_again(self) -> None:
        """Retry the requests that a removed leader has handed back."""
        self.are_new = bool(self._unsent)

    def passed(self, applied_index: int) -> list[tuple[InFlightRequest, ChangeReply]]:
        """Remove and return the answers whose configurations are applied."""
        done = [each for each in self.answered if each[1].index <= applied_index]
        self.answered = [each for each in self.answered if each[1].index > applied_index]
        return done

    def lose(self) -> list[InFlightRequest]:
        """Disconnect the clients with a reconfig in flight, and return their requests.

        The outcome of those requests is unknown, because the leader or the link to it has changed.
        """
        lost = [request for request, _body in self._sent.values()]
        lost += [request for request, _reply in self.answered]
        for request in lost:
            request.connection.abort()
        self._sent.clear()
        self.answered.clear()
        return lost

    def delay(self, request: InFlightRequest, body: bytes, now_ms: int) -> None:
        """Keep the reply to a reconfig until `due` returns it (step 1)."""
        self._delayed.append((now_ms + PAUSE_MS, request, body))

    def pause(self, connection: Connection, now_ms: int) -> None:
        """Stop reading from a connection that has got its reply (step 2)."""
        connection.stop()
        self._paused.append((now_ms + PAUSE_MS, connection))

    def due(self, now_ms: int) -> list[tuple[InFlightRequest, bytes]]:
        """End the pauses that are over; return the replies to send now."""
        while self._paused and self._paused[0][0] <= now_ms:
            self._paused.popleft()[1].lift_stop()
        replies = []
        while self._delayed and self._delayed[0][0] <= now_ms:
            replies.append(self._delayed.popleft()[1:])
        return replies
