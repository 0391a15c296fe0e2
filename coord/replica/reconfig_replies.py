"""The pace of the reply to a reconfig: its caller expects the new list of servers with it.

Curator's EnsembleTracker asks for that list when it hears the event of /zookeeper/config, and takes
it over in the event thread. Nothing orders that thread and the caller of reconfig. ZooKeeper is
slow enough for the tracker to win as a rule; here the tracker gets a head start:

1. The reply leaves a pause after the event. By then the tracker's read is parked behind it, and
   both are answered together.
2. The connection's next request is read after another pause, in which the tracker takes the list.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

from coord.replica.back_pressure import BackPressure
from coord.replica.connections import Connection, InFlightRequest

PAUSE_MS: Final = 50


class ReconfigReplies:
    """The replies of one replica to changes that have been applied."""

    def __init__(
        self, answer: Callable[[InFlightRequest, bytes], None], back_pressure: BackPressure
    ) -> None:
        """`answer` sends a reply, and begins what is parked behind it."""
        self._answer = answer
        self._back_pressure = back_pressure
        self._unsent: deque[tuple[int, InFlightRequest, bytes]] = deque()
        self._stopped: deque[tuple[int, Connection]] = deque()
        """Both begin with the time when the pause ends."""

    def add(self, request: InFlightRequest, body: bytes, now_ms: int) -> None:
        """A change is applied, and its event is sent."""
        self._unsent.append((now_ms + PAUSE_MS, request, body))

    def tick(self, now_ms: int) -> None:
        """End the pauses that are over."""
        while self._stopped and self._stopped[0][0] <= now_ms:
            self._stopped.popleft()[1].lift_stop()
        while self._unsent and self._unsent[0][0] <= now_ms:
            _due_ms, request, body = self._unsent.popleft()
            self._answer(request, body)
            connection = request.connection
            if not connection.ending:
                connection.stop()
                self._back_pressure.look_at(connection)
                self._stopped.append((now_ms + PAUSE_MS, connection))
