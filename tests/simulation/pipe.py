"""A simulated connection between a client and a replica: two byte streams with random delays."""

from coord.core.virtual.process import ConnectionEnd
from coord.core.virtual.timeline import OrderedChannel
from tests.simulation.history import Sent


class ClientPipe(ConnectionEnd):
    def __init__(self, client, life, number: int, sent: Sent) -> None:
        super().__init__(life, number, f"10.0.0.{number % 250}:1")
        self.client = client
        self.sent = sent
        """The record of the writes that the client has sent on this connection."""
        self.is_open = True
        """Whether the client's end is open."""
        self._world = life.host.world
        self.up = OrderedChannel(self._world.timeline)
        self.down = OrderedChannel(self._world.timeline)
        self._is_noted = False
        self._later_up(self.accept)

    # -------------------------------------------------------------------------- client's end

    def send(self, data: bytes) -> None:
        """Send bytes to the replica. Now and then they arrive in two pieces."""
        world = self._world
        if len(data) > 12 and world.chance(0.02):
            cut = world.random.randrange(1, len(data))
            self._later_up(self.receive, data[:cut])
            data = data[cut:]
        self._later_up(self.receive, data)

    def drop(self, *, is_silent: bool) -> None:
        """Close the client's end. With `is_silent`, the replica notices only after 0.3 s."""
        if self.is_open:
            self.is_open = False
            self._world.timeline.after(
                300_000 if is_silent else 300, self.process.input, self.close
            )

    def server_died(self) -> None:
        self.note_attachment()
        self._later_down(self._ended)

    # -------------------------------------------------------------------------- server's end

    def replies(self, frames: list[bytes]) -> list[bytes]:
        """Return the frames that the client receives.

        Known bugs override this to tamper with them.
        """
        return frames

    def _send_down(self, frames: list[bytes]) -> None:
        self._later_down(self._deliver, b"".join(self.replies(frames)))

    def flush(self) -> None:
        self.note_attachment()
        super().flush()

    def note_attachment(self) -> None:
        """Register this connection with the checker of replies, before its writes are applied.

        The key is its session, and its number among that session's connections (the *attachment*).
        """
        connection = self.connection
        if not self._is_noted and connection is not None and connection.session_id:
            self._is_noted = True
            self.sent.caller = connection.caller
            self._world.history.attached(connection.session_id, connection.attachment, self.sent)

    def _hang_up(self) -> None:
        self.close()
        self._later_down(self._ended)

    def close(self) -> None:
        self.note_attachment()
        super().close()

    # --------------------------------------------------------------------------- on the way

    def _later_up(self, handler, *arguments) -> None:
        self.up.carry(self._world.client_delay_us(), self.process.input, handler, *arguments)

    def _later_down(self, handler, *arguments) -> None:
        self.down.carry(self._world.client_delay_us(), handler, *arguments)

    def _deliver(self, data: bytes) -> None:
        if self.is_open:
            self.client.receive(self, data)

    def _ended(self) -> None:
        if self.is_open:
            self.is_open = False
            self.client.disconnected(self)
