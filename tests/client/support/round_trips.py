"""Counts the round trips that a client waits for, without a clock."""

from coord import client


class RoundTrips(client.Instrument):
    """Counts the longest chain of requests in which each was made after the last one's reply."""

    def __init__(self) -> None:
        self.count = 0
        self._trips: dict[client.Call, int] = {}

    def request(self, call: client.Call) -> None:
        self._trips[call] = self.count + 1

    def reply(self, call: client.Call, error: int | None, seconds: float) -> None:
        self.count = max(self.count, self._trips.pop(call))
