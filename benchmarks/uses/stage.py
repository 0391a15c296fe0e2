"""What each measurement is given, and what it returns."""

import uuid
from collections.abc import Callable

import attrs

from benchmarks.ensemble import addresses
from benchmarks.uses.libraries import Address, PeerLibrary
from tests.support.servers import ProcessEnsemble


@attrs.frozen
class UseStage:
    """Running servers, and the library that is measured with them."""

    servers: ProcessEnsemble
    library: type[PeerLibrary]
    seconds: float
    """How long a rate is counted."""
    samples: int
    """How often a single event is timed."""
    name: str = attrs.field(factory=lambda: f"/{uuid.uuid4().hex[:8]}")
    """A path that no other measurement has used."""

    def addresses(self, count: int) -> list[Address]:
        """Spread clients evenly over the servers; a single one is at a follower."""
        return addresses(self.servers, count)


@attrs.frozen
class Figure:
    """The result of one measurement."""

    value: float
    """In the unit of its row."""
    details: dict[str, float] = attrs.field(factory=dict)
    """Further numbers, by their labels."""


Measure = Callable[[UseStage, int], Figure]
"""Measures with so many processes, threads, tasks or watchers."""
