"""What a sidecar demands of the code that knows a service: its *driver*.

A driver carries out steps, and decides nothing about terms. One step runs at a time. Each must bear
being repeated and being cancelled, and must end within its share of T from `timing`.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from enum import StrEnum
from typing import Protocol, runtime_checkable

import trio

from coord.base.frozen import frozen
from coord.programs.failover.rules.actions import Cause, Probe
from coord.programs.failover.rules.state import Voters


class Duty(StrEnum):
    """The role that the election gives a copy."""

    PRIMARY = "primary"
    STANDBY = "standby"
    EITHER = ""
    """Rule 10: no primary has been named yet."""


@frozen(kw_only=True)
class Order:
    """What a step needs to know of the election."""

    name: str
    timeout: float
    """T, in seconds."""
    duty: Duty
    token: int | None = None
    """The term's token. A demotion gets that of this copy's last term, if any."""
    primary: str = ""
    """The announced primary, or ""."""
    unfenced: tuple[str, ...] = ()
    """The other copies that may still take writes."""
    voters: Voters | None = None
    """Those of the term. A promotion gets those that its announcement will store."""
    floor: int = 0
    """The position that the copy must still show after a restart, to stay a candidate."""
    spare_s: float = 0
    """By how much a demotion may exceed T/3, because the sidecar's session is sure to last."""


class StepError(Exception):
    """A step has failed. Other clients can read the text, so it must hold no secret."""

    def __init__(self, text: str, cause: Cause = Cause.OTHER) -> None:
        super().__init__(text)
        self.cause = cause


class Driver(Protocol):
    """The steps of every service. Each raises StepError."""

    async def probe(self, order: Order) -> Probe:
        """Fail unless the copy is healthy, and as the primary also unless it has that role."""

    async def promote(self, order: Order) -> None:
        """Stop the unfenced copies if possible, and make this one writable if it is not."""

    async def demote(self, order: Order) -> None:
        """Return only once the copy takes no writes, also if it is dead. Leave a standby alone."""

    async def follow(self, order: Order) -> None:
        """Replicate from the primary. Return only once the copy's data belong to its history."""


@runtime_checkable
class VotingDriver(Driver, Protocol):
    """The further steps of a service whose writes can wait for a standby."""

    async def detach(self, order: Order) -> None:
        """Leave the source. With voters, return only once the copy acknowledges nothing more.

        That must hold after a restart, and whatever a cancelled step has left under way.
        """

    async def stay(self, order: Order) -> None:
        """Fail unless another voter acknowledges a write of this primary."""

    async def rewind(self, order: Order) -> None:
        """Discard what the primary lacks. It has no time limit, and is never cancelled."""


def address_of(name: str) -> tuple[str, int]:
    """Return the host and the port in a copy's name. Raises ValueError."""
    host, _, port = name.rpartition(":")
    if not (host and port.isdecimal() and 0 < int(port) < 1 << 16):
        raise ValueError(f"{name!r} is no address: write IP:PORT, such as 10.0.0.1:6379")
    return host.removeprefix("[").removesuffix("]"), int(port)


@contextmanager
def time_limit(seconds: float, overdue: str) -> Iterator[None]:
    """Rule 6: cancel the block in time, and raise StepError with `overdue` and the seconds."""
    with trio.move_on_after(seconds) as scope:
        yield
    if scope.cancelled_caught:
        raise StepError(f"{overdue} after {seconds:g} s")
