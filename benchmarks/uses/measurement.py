"""The input and the result of each measurement of `uses`."""

import uuid
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from typing import Any

import attrs

from benchmarks.ensemble import addresses
from benchmarks.login import SUBTREE, BenchmarkLogin, coord_options, login_at
from benchmarks.uses.java_client import JavaClient
from benchmarks.uses.libraries import LASTING_S, Address, Library, PeerLibrary
from coord import client
from tests.support.servers import ProcessEnsemble


@attrs.frozen
class Setup:
    """Running servers, and the library that is measured with them."""

    servers: ProcessEnsemble
    library: type[Library]
    seconds: float
    """The duration over which a rate is measured."""
    samples: int
    """The number of samples for a measurement that times single events."""
    java: JavaClient | None = None
    """The process in which Curator runs, if a row needs it."""
    login: BenchmarkLogin | None = attrs.field(init=False)
    name: str = attrs.field(init=False)
    """A path that no other measurement has used."""

    @login.default
    def _login(self) -> BenchmarkLogin | None:
        # The user must be added before the clients' processes are forked.
        return login_at(self.servers)

    @name.default
    def _name(self) -> str:
        parent = SUBTREE if self.login else ""
        return f"{parent}/{uuid.uuid4().hex[:8]}"

    def connect(self, address: Address, ttl_s: int = LASTING_S) -> PeerLibrary:
        """Connect a client of the library, which must be one for Python."""
        assert issubclass(self.library, PeerLibrary)
        return self.library(address, ttl_s, self.login)

    def connect_trio(
        self, hosts: str, **options: Any
    ) -> AbstractAsyncContextManager[client.Client]:
        """Connect coord's client for Trio."""
        return client.connect(hosts, **options, **coord_options(self.login))

    def addresses(self, count: int) -> list[Address]:
        """Spread clients evenly over the servers; a single one is at a follower."""
        return addresses(self.servers, count)


@attrs.frozen
class Figure:
    """The result of one measurement."""

    value: float
    """The main result, in the unit of the row that was measured."""
    details: dict[str, float] = attrs.field(factory=dict)
    """Further numbers, by their labels."""
    notes: list[str] = attrs.field(factory=list)
    """Lines to print below the figure."""
    curve: dict[float, float] = attrs.field(factory=dict)
    """The points that --plot draws: lock acquisitions a second, by callers a second."""
    rounds: list[float] = attrs.field(factory=list)
    """The values of which `value` is the median, in the order of their measurement."""


Measure = Callable[[Setup, int], Figure]
"""A function that measures one row, given the number of processes, threads, tasks or watchers."""
