"""Asks a running ensemble for its voters, sites and round trips: the planner's --hosts."""

from collections.abc import Sequence
from itertools import combinations
from statistics import median

import click
import trio

from coord.cli.ensemble.quorum_layout import Layout
from coord.cli.ensemble.status_queries import ask_all, config_for_status
from coord.cli.output import warn
from coord.client import ClientConfigError
from coord.client._connection.server_choice import service_of
from coord.core.quorums.planning import Delays
from coord.core.status.diagnosis import newest_of
from coord.core.status.report import Report
from coord.core.status.sites import round_trips_of, sites_of

FEW_FLUSHES = 100
"""Trust the mean flush time only after this many flushes: slow ones at startup distort it."""


def ask_layout(hosts: str) -> Layout:
    """Query the replicas at `hosts` for the layout. Other members are not contacted."""
    try:
        config = config_for_status(hosts)
        tls = None if config.tls is None else config.tls.context()
        service = service_of(config.hosts.addresses[0][0])
    except ClientConfigError as error:
        raise click.UsageError("; ".join(error.faults)) from None
    addresses: Sequence[tuple[str, int]] = config.hosts.addresses
    if service is not None:
        addresses = sorted(trio.run(service.look_up))
        if not addresses:
            raise click.ClickException(service.why)
    return layout_of(trio.run(ask_all, addresses, tls))


def layout_of(rows: Sequence[Report]) -> Layout:
    """Return the layout that the replicas report; without delays if a round trip is unknown."""
    for row in rows:
        if row.fault:
            warn(f"{row.address} does not report its status: {row.fault}")
    founded = [row for row in rows if row.quorums and row.voters]
    if not founded:
        raise click.ClickException(
            "no replica of a founded coord ensemble answers: check --hosts with `coord status`"
        )
    if len({row.ensemble for row in founded} - {0}) > 1:
        raise click.ClickException(
            "the replicas belong to different ensembles: give --hosts the addresses of only one"
        )
    newest = newest_of(founded)
    voters = tuple(sorted(newest.voters))
    leaders = [row for row in founded if row.mode == "leader"]
    return Layout(
        voters,
        _delays(voters, founded),
        sites_of(founded),
        quorums=newest.quorums,
        leader=newest_of(leaders).replica if leaders else 0,
    )


def _delays(voters: Sequence[int], rows: Sequence[Report]) -> Delays | None:
    trips = round_trips_of(rows)
    for one, other in combinations(voters, 2):
        if (one, other) not in trips:
            warn(
                f"the round trip between replicas {one} and {other} is not known, so there are no"
                " measured latencies: check that all voters run this release and are in --hosts,"
                " and try again in 10 s"
            )
            return None
    disks = {row.replica: _flush_ms(row) for row in rows}
    usual_disk = median(disks.values())

    def delay(one: int, other: int) -> float:
        return disks.get(one, usual_disk) if one == other else trips[one, other] / 2

    return Delays(tuple(tuple(delay(one, other) for other in voters) for one in voters))


def _flush_ms(row: Report) -> float:
    has_few = row.flushes is not None and row.flushes < FEW_FLUSHES
    return row.least_flush_ms if has_few else row.mean_flush_ms
