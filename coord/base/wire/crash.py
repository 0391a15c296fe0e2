"""How a client and a replica agree on `release_on_crash`, in the greetings of a connection.

The client appends an *offer* to its ConnectRequest, which names the *ends* of the connection as
the client sees them (`coord.base.host.tcp`). A replica appends a `CrashVerdict` to its
ConnectResponse only if it got an offer. ZooKeeper and older replicas ignore the offer, and append
nothing. An op code could not do this: they close the connection at one that they do not know.
"""

from enum import Enum
from typing import Final

OFFER: Final = b"release_on_crash "
"""Begins the offer. The ends follow, in ASCII, and nothing else may: replicas compare the whole
appendix. So an offer also stands for `coord.base.wire.connection.SHARED_RECORDS`."""


class CrashVerdict(bytes, Enum):
    """A replica's answer to an offer."""

    ACCEPTED = b"accepted"
    INDIRECT = b"indirect"
    """The replica sees other ends than the client."""
    UNABLE = b"unable"
    """The replica's system cannot tell an orderly close from a reset."""
