"""The cost of a call or a command that goes through many znodes."""

import logging
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from benchmarks.breadth.commands import sample_command
from benchmarks.breadth.meter import Cost, Meter, expect, fill_tree, forked
from benchmarks.login import coord_options
from coord import client
from tests.client.support.round_trips import RoundTrips


@forked
def rm(meter: Meter, znodes: int) -> Cost:
    root = meter.stage.name
    with meter.connect() as library:
        for _ in meter.turns():
            fill_tree(library, root, znodes)
            sample_command(meter, "rm", "-r", root)
            expect("the deleted root", library.handle.exists(root), None)
    return meter.median()


@forked
def locks(meter: Meter, znodes: int) -> Cost:
    root = meter.stage.name
    with meter.connect() as library:
        fill_tree(library, root, znodes)
        with library.handle.lock(held := f"{root}/d0/job"):
            for _ in meter.turns():
                lines = sample_command(meter, "locks", root).splitlines()
                expect("the list of locks", [line.split()[0] for line in lines[1:]], [held])
    return meter.median()


@forked
def delete(meter: Meter, znodes: int) -> Cost:
    root = meter.stage.name
    with meter.connect() as library:
        for _ in meter.turns():
            fill_tree(library, root, znodes)
            with meter.sample():
                library.handle.delete(root, recursive=True)
            expect("the deleted root", library.handle.exists(root), None)
    return meter.median()


@forked
def dead(meter: Meter, entries: int) -> Cost:
    logging.getLogger("coord.client").setLevel(logging.ERROR)  # it warns of each dead entry
    with meter.connect() as library:
        jobs = library.handle.queue(meter.stage.name, attempts=1)
        for _ in range(entries):
            jobs.put(b"resize 7")
            with suppress(_UnfinishedError), jobs.claim():
                raise _UnfinishedError
    return _asked_of_queue(meter, lambda jobs: len(jobs.dead()), entries)


@forked
def size(meter: Meter, buckets: int) -> Cost:
    with meter.connect() as library:
        jobs = library.handle.queue(meter.stage.name, bucket_entries=1)
        for _ in range(buckets):
            jobs.put(b"resize 7")
    return _asked_of_queue(meter, lambda jobs: jobs.size(), buckets)


class _UnfinishedError(Exception):
    """Fails the work on an entry."""


def _asked_of_queue(meter: Meter, ask: Callable[[Any], int], wanted: int) -> Cost:
    with meter.connect() as library:
        jobs = library.handle.queue(meter.stage.name)
        for _ in meter.turns():
            with meter.sample():
                found = ask(jobs)
            expect("the number of entries", found, wanted)
    # An instrument costs processor time, so another client counts the round trips.
    hosts, trips = "{}:{}".format(*meter.address), RoundTrips()
    options = coord_options(meter.stage.login)
    with client.blocking.connect(hosts, instruments=[trips], **options) as zk:
        before = trips.count
        ask(zk.queue(meter.stage.name))
        return meter.median(f"{trips.count - before} round trips")
