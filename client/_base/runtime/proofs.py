"""How long the client may rely on a session, and so on its *holds*, such as locks.

A server expires a session after the timeout T without a request. A reply is a *proof* that the
session was alive no earlier than `sent_at`, when the request was sent. From the latest proof, the
client relies on the session until

    sent_at + T * (1 - DRIFT - MARGIN)

Which replies are proofs depends on the server, and the setting `prove` chooses:

* "ping": a coord server answers pings only while it is sure that the leader hears of them. So the
  replies to pings, writes, sync and the handshake are all proofs.
* "sync": a ZooKeeper server answers pings even when it is cut off from its leader, which then
  expires the session. So only replies that passed through the leader are proofs: writes, sync and
  the handshake. Even these do not renew the session at the leader; a follower reports its active
  sessions twice a tick. T is at least two ticks, so reports are at most T/4 apart. The client
  syncs every T/6, so the leader has at least heard of the sync that was sent T/3 before `sent_at`.
  The deadline is therefore T/3 earlier. The reply to a ping counts too if a coord server says so
  (`coord.base.wire.pings`). The client then needs no sync, and keeps the same deadline.

The clock counts the time since boot, sleep included, if the system has such a clock. Other clocks
stand still while a laptop or a virtual machine sleeps, and sessions expire meanwhile.
"""

from typing import Final

import attr

DRIFT: Final = 0.01
"""The share of the timeout allowed for drift between two clocks: far more than good clocks need."""

MARGIN: Final = 0.05
"""Share of the timeout that is left to cancel tasks before the session can expire."""

UNHEARD: Final = {"ping": 0.0, "sync": 1 / 3}
"""The share of the timeout by which the leader's last news of a session may precede a proof."""


@attr.s(auto_attribs=True, init=False, order=False)
class Proofs:
    """When the latest proofs of one session were requested."""

    timeout: float
    """The timeout T of the session in seconds, as the server gave it."""
    heard: float
    """When the latest answered ping, write, sync or handshake was sent."""
    ordered: float
    """The same without those pings that the server has not called a proof."""

    def __init__(self, timeout: float, heard: float, ordered: float) -> None:
        self.timeout = timeout  # written out, so that mypyc makes a C struct of the class
        self.heard = heard
        self.ordered = ordered

    def __reduce__(self) -> tuple[object, ...]:
        return Proofs, (self.timeout, self.heard, self.ordered)

    def add(self, sent_at: float, *, ordered: bool) -> None:
        """Record an answered request."""
        self.heard = max(self.heard, sent_at)
        if ordered:
            self.ordered = max(self.ordered, sent_at)

    def latest(self, prove: str) -> float:
        """Return when the latest request that counts was sent."""
        return self.heard if prove == "ping" else self.ordered

    def deadline(self, prove: str) -> float:
        """Return the time until which the session certainly lives."""
        return self.latest(prove) + self.timeout * (1 - DRIFT - MARGIN - UNHEARD[prove])
