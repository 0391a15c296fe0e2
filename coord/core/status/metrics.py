"""Declares each of a replica's metrics once, with its name, type, value and help.

`figures` are the lines of `mntr`. `metrics` is the page `/metrics` in Prometheus's text format, as
`promtool check metrics` wants it: the figures that have a type, and the metrics of `_page_only`.

Rules:
1. Each metric has a help text and a type. Counters end in `_total`; units are seconds and bytes.
2. The metrics of ZooKeeper's own provider keep their names and units, because dashboards and alerts
   use them. Those that break rule 1 have the type `untyped`.
3. Texts are labels of `coord_info`, which is always 1. Texts that change with the log are left out,
   because each change would start a new time series.
4. The page needs no login, so it names users and paths only while access is `warn`.
5. `.build/metric_reference.py` reads this source for the manual, so help and labels are literals.
"""

from collections.abc import Iterable, Iterator
from functools import partial
from itertools import accumulate
from typing import Final, NamedTuple

from coord import __version__
from coord.core.consensus.configuration import MemberRole, shown_number
from coord.core.quorums.tolerance import spare
from coord.core.replica.measurements import BOUNDS_MS, Durations
from coord.core.state.genesis import WARN
from coord.core.status.quorums import majority_lag, needed
from coord.core.status.status import Status, is_stale

VERSION: Final = f"3.9.3-coord-{__version__}"
"""kazoo and others read the protocol's major.minor.patch from its start."""
BUILT_ON: Final = "2026-11-21 00:00 UTC"
FULL_VERSION: Final = f"{VERSION}, built on {BUILT_ON}"
NEWEST_SHOWN: Final = 8
"""`tell` lists this many uncommitted entries, and this many votes of the fast path."""
FLEETING: Final = frozenset({"coord_digest", "coord_newest", "coord_votes"})
Figures = list[tuple[str, str | float]]
Samples = list[tuple[str, float]]
"""Pairs of what follows the name (a suffix, labels) and the value."""


class Metric(NamedTuple):
    """A figure of `mntr`, or a metric of `/metrics`, or both."""

    kind: str | None
    """Its type for Prometheus; None keeps it off `/metrics`."""
    name: str
    value: str | float | Samples
    text: str = ""
    labels: tuple[str, ...] = ()

    def help(self, text: str, *, labels: tuple[str, ...] = ()) -> Metric:
        """Return the metric with its help text, and the names of its samples' labels."""
        return self._replace(text=text, labels=labels)


counter: Final = partial(Metric, "counter")
gauge: Final = partial(Metric, "gauge")
histogram: Final = partial(Metric, "histogram")
summary: Final = partial(Metric, "summary")
untyped: Final = partial(Metric, "untyped")
plain: Final = partial(Metric, None)


def figures(status: Status) -> Figures:
    """Return the monitored figures. coord's own begin with `coord_`; the rest are ZooKeeper's."""
    return [
        (each.name, each.value) for each in _figures(status) if not isinstance(each.value, list)
    ]


def tell_figures(status: Status) -> Figures:
    """Return the texts that `tell` adds to the figures."""
    return [(each.name, str(each.value)) for each in _tell_only(status)]


def metrics(status: Status) -> str:
    """Return the page `/metrics`."""
    known = {each.name: each for each in _figures(status)}
    rows = [*known.values(), *_page_only(status, known)]
    return "".join(_rendered(each) for each in rows if each.kind)


def extremes(durations: Durations) -> tuple[int, float, int]:
    """Return the least, mean and greatest duration, in ms."""
    return int(durations.least_ms), durations.mean_ms, int(durations.greatest_ms)


def _figures(status: Status) -> Iterator[Metric]:
    """Declare the figures of `mntr`, in its order."""
    yield from _zookeepers_figures(status)
    yield from _log_figures(status)
    yield from _ensemble_figures(status)
    yield from _disk_figures(status)
    yield from _service_figures(status)
    for a, b, ms in status.round_trips():
        yield plain(f"coord_round_trip_ms_{a}_{b}", round(ms)).help(
            "Round trip between the members A and B, the lower id first."
        )
    if status.mode in ("leader", "standalone"):
        yield from _leaders_figures(status)
    for place, line in enumerate(status.warnings, 1):
        yield plain(f"coord_warning_{place}", line).help(
            "Text of each warning, numbered from 1. `mntr` gives 1."
        )


def _zookeepers_figures(status: Status) -> Iterator[Metric]:
    clients = status.replica.clients
    measurements = status.replica.measurements
    least, mean, greatest = extremes(clients.latency.durations())
    process = measurements.process()
    yield plain("version", FULL_VERSION).help(
        "Text: the version of ZooKeeper's protocol, and of coord."
    )
    yield plain("server_state", status.mode).help(
        "Text: leader, follower, observer, standalone, read-only or looking."
    )
    yield plain("peer_state", status.mode).help("Text: the same as `server_state`.")
    yield gauge("avg_latency", float(mean)).help("Mean time of a write since the start, in ms.")
    yield gauge("max_latency", greatest).help("Longest time of a write since the start, in ms.")
    yield gauge("min_latency", least).help("Shortest time of a write since the start, in ms.")
    yield untyped("packets_received", status.total.received).help(
        "Requests that this replica has received from clients."
    )
    yield untyped("packets_sent", status.total.sent).help(
        "Replies that this replica has sent to clients."
    )
    yield gauge("num_alive_connections", len(status.connections)).help("Client connections.")
    yield untyped("connection_request_count", clients.admission.throttle.admitted).help(
        "Connections that were allowed to ask for a session."
    )
    yield untyped("connection_rejected", clients.admission.throttle.refused).help(
        "Clients refused by `connects_max` or `connections_per_host`."
    )
    yield gauge("outstanding_requests", status.outstanding).help("Writes that wait for a commit.")
    yield gauge("pending_syncs", sum(each.sync is not None for each in status.connections)).help(
        "Syncs that wait for the leader."
    )
    yield untyped("uptime", status.uptime_ms).help("Time since the start, in ms.")
    yield untyped("znode_count", status.node_count).help("Znodes.")
    yield untyped("watch_count", status.watches).help(
        "Watches that this replica's clients have set."
    )
    yield untyped("ephemerals_count", status.ephemeral_count).help(
        "Ephemeral znodes, including five for each reservation."
    )
    yield gauge("approximate_data_size", status.data_bytes).help("Bytes of all data and paths.")
    yield gauge("global_sessions", status.session_count).help("Sessions of the ensemble.")
    yield gauge("local_sessions", sum(each.is_local for each in status.connections)).help(
        "Connected sessions that only this replica knows."
    )
    yield untyped("open_file_descriptor_count", process.open_files).help(
        "Open descriptors; each connection takes one."
    )
    yield untyped("max_file_descriptor_count", process.files_max).help(
        "Descriptors that the process may open."
    )
    yield untyped("log_syncs", measurements.log_syncs.count).help("Flushes of the log to disk.")
    yield from _statistics("fsynctime", measurements.log_syncs)
    yield from _statistics("election_time", measurements.elections)


def _leaders_figures(status: Status) -> Iterator[Metric]:
    node = status.replica.node
    learning = {each.id for each in status.members if each.role == MemberRole.LEARNER}
    yield gauge("synced_followers", sum(each.counts for each in status.in_step)).help(
        "On the leader: voters that follow it and are not behind."
    )
    yield gauge("synced_observers", sum(not each.counts for each in status.in_step)).help(
        "On the leader: members without a vote that follow it and are not behind."
    )
    yield gauge(
        "synced_non_voting_followers", sum(each.peer in learning for each in status.in_step)
    ).help("On the leader: learners that follow it and are not behind.")
    yield gauge("learners", len(status.heard)).help("On the leader: replicas that answer it.")
    yield plain("followers", len(status.heard)).help(
        "On the leader: `learners` under its name in ZooKeeper 3.4, which Solr reads."
    )
    yield gauge("quorum_size", len(node.membership.voters)).help(
        "On the leader: voters of the ensemble."
    )
    yield gauge("coord_majority_lag", majority_lag(node)).help(
        "On the leader: committed entries that no majority has stored."
    )
    for each in status.peers:
        yield plain(f"coord_peer_{each.peer}_index", each.stored).help(
            "On the leader: `coord_peer_index` of the member PEER."
        )
    for peer, ms in status.member_lags():
        yield plain(f"coord_peer_{peer}_lag_ms", ms).help(
            "On the leader: `coord_peer_lag_seconds` of the member PEER, in ms."
        )


def _statistics(name: str, durations: Durations) -> Iterator[Metric]:
    yield plain(f"avg_{name}", durations.mean_ms).help(
        "Mean duration in ms. NAME is `fsynctime` or `election_time`, as in `avg_fsynctime`."
    )
    yield plain(f"min_{name}", int(durations.least_ms)).help("Shortest duration, in ms.")
    yield plain(f"max_{name}", int(durations.greatest_ms)).help("Longest duration, in ms.")
    yield plain(f"cnt_{name}", durations.count).help("Number of durations.")
    yield plain(f"sum_{name}", int(durations.sum_ms)).help("Sum of the durations, in ms.")


def _log_figures(status: Status) -> Iterator[Metric]:
    node = status.replica.node
    counts = node.window_counts
    newest = node.newest_uncommitted(NEWEST_SHOWN)
    undecided = node.newest_votes(NEWEST_SHOWN)
    yield gauge("coord_replica", status.replica_id).help("Id of this replica.")
    yield gauge("coord_serving", int(status.serving)).help(
        "1 while this replica has a leader that a quorum confirms."
    )
    yield gauge("coord_behind", int(status.is_behind)).help(
        "1 while this replica is far behind its leader, or catches up."
    )
    yield plain("coord_lag_ms", status.replica.lag.ms).help("`coord_lag_seconds` in ms.")
    yield gauge("coord_epoch", node.epoch).help(
        "Epoch (leader's term) that this replica follows or leads."
    )
    yield gauge("coord_leader", status.leader).help("Id of the leader; 0: none is known.")
    yield gauge("coord_zxid", status.zxid).help(
        "Number (zxid) of the newest write that this replica has applied."
    )
    yield gauge("coord_commit_index", node.commit_index).help(
        "Index of the newest log entry known to be committed."
    )
    yield gauge("coord_applied_index", status.replica.applied.index).help(
        "Index of the newest log entry that this replica has applied."
    )
    yield gauge("coord_last_index", node.last_index).help(
        "Index of the newest entry in this replica's log."
    )
    yield plain("coord_voters", spaced(node.membership.voters)).help("Text: the voters' ids.")
    yield gauge("coord_adopted_epoch", node.adopted_epoch).help(
        "Epoch of the last leader whose log this replica has stored."
    )
    yield gauge("coord_durable_index", node.durable_index).help(
        "Index of the newest log entry that is flushed to disk."
    )
    yield plain("coord_newest", " ".join(f"{index}:{epoch}" for index, epoch in newest)).help(
        "Text: the newest uncommitted entries, for `coord status --explain`. `mntr` gives the"
        " last index."
    )
    yield plain(
        "coord_votes", " ".join(f"{index}:{chain:016x}" for index, chain in undecided)
    ).help("Text: the newest votes of the fast path, for `coord status --explain`.")
    yield gauge("coord_window", node.window).help(
        "Fast path: the window in which this replica votes on writes; 0: writes go through the"
        " leader."
    )
    yield counter("coord_entries_total", counts.committed).help(
        "Log entries committed while this replica had a leader."
    )
    yield counter("coord_entries_by_votes_total", counts.by_votes).help(
        "Fast path: log entries committed without the leader."
    )
    yield counter("coord_collisions_total", counts.collisions).help(
        "On the leader: fast path windows that it closed because writes collided or timed out."
    )
    yield counter("coord_settled_entries_total", counts.settled).help(
        "On the leader: log entries that it appended to close fast path windows."
    )


def _ensemble_figures(status: Status) -> Iterator[Metric]:
    node = status.replica.node
    configuration = status.configuration
    voters = status.voters
    system = needed(node.membership)
    yield plain("coord_digest", f"{status.digest:016x}").help(
        "Digest of the state after `coord_zxid`. Replicas with the same zxid must agree on it."
    )
    yield plain(
        "coord_ensemble", shown_number(configuration.ensemble if configuration else 0)
    ).help("Id of the ensemble.")
    yield plain("coord_commit", dict(status.server.environment).get("coord.commit", "")).help(
        "Text: the commit that `coord --version` prints."
    )
    yield plain("coord_quorums", configuration.quorums if configuration else "").help(
        "Text: the quorum system."
    )
    yield plain("coord_missing", status.missing).help(
        "Text: the quorum that is missing, if any. In `mntr` it is 1 or absent."
    )
    yield gauge("coord_voters_configured", len(node.membership.voters)).help(
        "Voters of the ensemble."
    )
    yield gauge("coord_voters_counting", len(voters.counting)).help(
        "Voters that answer and count in quorums."
    )
    yield gauge("coord_voters_without_vote", len(voters.lost)).help(
        "Voters that run, but have no vote because their data folder was replaced."
    )
    yield plain("coord_spare_for_election", spare(system.elects, voters.counting)).help(
        "`coord_spare_replicas` for the election quorum."
    )
    yield plain("coord_spare_for_replication", spare(system.replicates, voters.counting)).help(
        "`coord_spare_replicas` for the replication quorum."
    )
    yield gauge("coord_warnings", len(status.warnings)).help("Number of warnings for the operator.")


def _disk_figures(status: Status) -> Iterator[Metric]:
    room = status.replica.disk_reserve
    server = status.server
    yield gauge("coord_disk_free_bytes", room.data.free_bytes).help(
        "Free bytes on the volume of the data folder; -1: unknown."
    )
    yield gauge("coord_log_disk_free_bytes", room.log.free_bytes).help(
        "Free bytes on the log's own volume; -1: it has none."
    )
    yield gauge("coord_files_gone", int(server.files_gone)).help(
        "1 while files of the data folder are gone or replaced."
    )
    yield gauge("coord_tree_used_bytes", server.tree_used_bytes).help(
        "Bytes of the tree's pages in use, up to a minute ago. A replica needs twice that memory."
    )
    yield gauge("coord_tree_stale", int(is_stale(status.replica))).help(
        "1 if the records of the tree do not add up to its digest."
    )
    yield gauge("coord_disk_hangs", int(server.disk_hangs)).help(
        "1 while a write of the log or a checkpoint's commit has hung for over 10 s."
    )
    yield gauge("coord_disk_slow", int(server.is_disk_slow)).help(
        "1 once flushes of the log have averaged 0.2 s for 15 s, until they stay under 0.1 s. At a"
        " starved replica, both limits are ten times as high."
    )
    yield gauge("coord_commits_stall", int(server.commits_stall)).help(
        "1 while writes wait, and the leader has committed none for over 10 s."
    )
    yield gauge("coord_disk_short", int(room.is_short)).help(
        "1 while the volume of the data folder or of the log has less room than the reserve."
    )
    yield gauge("coord_log_disk_short", int(room.log.is_short)).help(
        "1 while the log's own volume has less room than the reserve."
    )
    yield gauge("coord_disk_filling", int(room.data.is_filling)).help(
        "1 while the data folder's volume has less room than twice the reserve. Unused space"
        " inside coord's files counts as room."
    )
    yield gauge("coord_log_disk_filling", int(room.log.is_filling)).help(
        "1 while the log's own volume has less room than twice the reserve."
    )
    yield gauge("coord_writes_refused", int(room.is_refused)).help(
        "1 while a full disk makes this replica refuse writes that need space."
    )


def _service_figures(status: Status) -> Iterator[Metric]:
    server = status.server
    machine = status.replica.machine
    yield gauge("coord_starved", int(server.is_starved)).help(
        "1 once this replica has lacked processor time for 15 s: pauses of 30 ms or more took half"
        " of the time in which it had work."
    )
    yield gauge("coord_writes_held_back", int(status.holds_writes)).help(
        "1 if a client had to wait in the last 2 s because many writes were pending."
    )
    yield counter("coord_refusals_total", status.total.refused).help(
        "Refused requests and connections, except for quotas; the log says why."
    )
    yield gauge("coord_backup_until_seconds", server.followed_until_s).help(
        "Unix time up to which the followed backup is complete; 0: the backup does not read from"
        " this replica."
    )
    yield gauge("coord_backup_rehearsed_seconds", server.rehearsed_s).help(
        "Unix time of the followed backup's last rehearsed restore; 0: unknown."
    )
    yield gauge("coord_backup_uncopied_seconds", server.uncopied_s).help(
        "How long the followed backup's --hook, or its next full backup, has run or failed without"
        " a success; 0 also if the backup does not read from this replica."
    )
    yield plain("coord_access", machine.access.mode).help("Text: open, warn or closed.")
    yield gauge("coord_access_closed", int(machine.access.is_closed)).help(
        "1 while access is closed: a request needs a grant."
    )
    yield counter("coord_access_refused_total", machine.refusals.refused).help(
        "Requests refused because they lack a grant."
    )
    yield counter("coord_access_warned_total", machine.refusals.warned).help(
        "Requests served without their grant while access was warn."
    )
    yield counter("coord_unproven_logins_total", machine.refusals.unproven_logins).help(
        "Logins by digest that match no user's password; 0 in an ensemble without users. Each"
        " request to the console is a login."
    )
    yield gauge("coord_leader_pinned", int(status.replica.placement.is_suspended)).help(
        "1 while this replica leads by `coord leader move`."
    )


def _tell_only(status: Status) -> Iterator[Metric]:
    server = status.server
    membership = status.replica.node.membership
    in_force = () if membership.is_founding else membership.electorates
    systems = (f"{spaced(each.voters)}: {each.system.text}" for each in in_force)
    yield plain("coord_needed", "; ".join(systems)).help(
        "Each quorum system in force, with its voters."
    )
    yield plain("coord_not_compiled", dict(server.environment).get("coord.not_compiled", "")).help(
        "Why this installation is not compiled, if that needs attention."
    )
    if ("coord.dev", "1") in server.environment:
        yield plain("coord_dev", "1").help("1 in a replica of `coord dev`.")
    yield plain("coord_counting", spaced(sorted(status.voters.counting))).help(
        "Ids of the voters that answer and count in quorums."
    )
    yield plain("coord_without_vote", spaced(sorted(status.voters.lost))).help(
        "Ids of the voters that run without their vote."
    )
    yield plain("coord_lacks_tree", str(int(status.replica.reload.is_needed))).help(
        "1 while this replica must fetch the tree anew."
    )
    yield plain("coord_far_behind", spaced(status.far_behind)).help(
        "On the leader: ids of the members that answer and lag by 10 s or more."
    )
    yield plain("coord_unlinked", " ".join(f"{a}_{b}" for a, b in status.unlinked())).help(
        "Pairs of replicas known to have no link, as in `3_5 4_5`."
    )
    yield plain("coord_lossy", " ".join(f"{a}_{b}" for a, b in status.lossy())).help(
        "Pairs of replicas known to have a lossy link."
    )
    yield plain("coord_foreign", spaced(sorted(status.replica.links.foreign))).help(
        "Ids of the replicas that belong to another ensemble."
    )
    for member in status.members:
        yield plain(f"coord_client_{member.id}", member.client_address or "").help(
            "Client address of each member."
        )
    for place, warning in enumerate(server.security_warnings, 1):
        yield plain(f"coord_door_{place}", warning).help(
            "Each warning of a gap in a secure set-up, numbered from 1."
        )
    yield plain("coord_open_against_file", str(int(server.is_open_against_file))).help(
        "1 while access is open, although this replica's file says closed."
    )
    for replica, site in status.sites().items():
        yield plain(f"coord_site_{replica}", site).help("Site of each member.")
    yield plain("coord_leader_sites", ",".join(status.replica.machine.settings.leader_sites)).help(
        "Sites that the leader prefers."
    )


def spaced(replicas: Iterable[int]) -> str:
    """Return ids as a status lists them."""
    return " ".join(map(str, replicas))


def _page_only(status: Status, known: dict[str, Metric]) -> Iterator[Metric]:
    """Declare the metrics that `mntr` does not have, such as those with labels."""
    yield from _process(status)
    yield from _durations(status)
    total = status.total
    yield counter("coord_requests_total", total.received).help(
        "Requests that this replica has received from clients."
    )
    yield counter("coord_replies_total", total.sent).help(
        "Replies that this replica has sent to clients."
    )
    system, counting = needed(status.replica.node.membership), status.voters.counting
    quorums = {"election": system.elects, "replication": system.replicates}
    spares: Samples = [(f'{{quorum="{kind}"}}', spare(e, counting)) for kind, e in quorums.items()]
    yield gauge("coord_spare_replicas", spares).help(
        "How many more voters may fail before the `election` or `replication` quorum is missing;"
        " -1: it is missing.",
        labels=("quorum",),
    )
    yield gauge("coord_info", _info(known.values())).help("Texts about this replica, as labels.")
    yield gauge("coord_lag_seconds", status.replica.lag.ms / 1000).help(
        "Age of the oldest committed entry that this replica has not applied. It reads too low"
        " while the replica catches up after a restart or a partition."
    )
    if site := status.sites().get(status.replica_id):
        yield gauge("coord_site_info", [(f"{{site={_quoted(site)}}}", 1)]).help(
            "The site of this replica, as a label.", labels=("site",)
        )
    yield _ungranted(status)
    yield from _peers(status)


def _process(status: Status) -> Iterator[Metric]:
    """The metrics that every client library of Prometheus exports."""
    used = status.replica.measurements.process()
    yield counter("process_cpu_seconds_total", used.cpu_s).help(
        "Processor time that this process has used, in seconds."
    )
    yield gauge("process_resident_memory_bytes", used.resident_bytes).help(
        "Resident memory of this process, in bytes."
    )
    yield gauge("process_open_fds", used.open_files).help(
        "File descriptors that this process has open."
    )
    yield gauge("process_max_fds", used.files_max).help("Limit on open descriptors.")
    yield gauge("process_start_time_seconds", used.started_s).help(
        "Unix time at which this process started."
    )


def _durations(status: Status) -> Iterator[Metric]:
    measurements = status.replica.measurements
    writes = status.replica.clients.latency.durations()
    syncs = measurements.log_syncs
    elections = measurements.elections
    rounds = measurements.rounds.durations()
    yield histogram("coord_write_seconds", _buckets(writes)).help(
        "Time from the arrival of a write at this replica to its reply."
    )
    yield histogram("coord_log_sync_seconds", _buckets(syncs)).help("Flushes of the log to disk.")
    yield histogram("coord_round_seconds", _buckets(rounds)).help(
        "Duration of one turn of the replica's loop. A read may wait this long."
    )
    yield histogram("coord_leaderless_seconds", _buckets(elections)).help(
        "Periods in which this replica had no leader."
    )
    yield summary("fsynctime", _sums(syncs)).help("Duration of the log's flushes to disk, in ms.")
    yield summary("election_time", _sums(elections)).help("Periods without a leader, in ms.")


def _peers(status: Status) -> Iterator[Metric]:
    own = status.replica_id
    node = status.replica.node
    links = status.replica.placement.round_trips
    voters = node.membership.voters
    others = [voter for voter in voters if voter != own] if own in voters else []
    stored = [(each.peer, each.stored) for each in status.peers]
    lags = [(peer, ms / 1000) for peer, ms in status.member_lags()]
    own_trips = (each for each in status.round_trips() if own in each[:2])
    trips = [(b if a == own else a, ms / 1000) for a, b, ms in own_trips]
    lossy = [(peer, int(links.is_lossy(own, peer))) for peer in others]
    yield gauge("coord_peer_index", _by_peer(stored)).help(
        "On the leader: index of the newest log entry that each other member has stored; -1: it"
        " has not followed yet. Compare it only with the leader's own `coord_commit_index`,"
        " because replicas are scraped at different moments.",
        labels=("peer",),
    )
    yield gauge("coord_peer_lag_seconds", _by_peer(lags)).help(
        "On the leader: age of the oldest committed entry that each other member has not stored.",
        labels=("peer",),
    )
    yield gauge("coord_peer_round_trip_seconds", _by_peer(trips)).help(
        "Shortest round trip of the last 20 s between this replica and each other member.",
        labels=("peer",),
    )
    yield gauge(
        "coord_peer_linked", _by_peer((peer, int(links.hears(peer))) for peer in others)
    ).help(
        "On a voter, for each other voter: 1 while the link to it works; 0 also if it is stopped.",
        labels=("peer",),
    )
    yield gauge("coord_peer_lossy", _by_peer(lossy)).help(
        "On a voter, for each other voter: 1 while the link to it loses over about 5% of packets.",
        labels=("peer",),
    )


def _ungranted(status: Status) -> Metric:
    machine = status.replica.machine
    counts = machine.refusals.warned_of if machine.access.mode == WARN else {}
    samples: Samples = [
        (f'{{user={_quoted(user)},subtree={_quoted(subtree)},right="{right}"}}', count)
        for (user, subtree, right), count in counts.items()
    ]
    return counter("coord_access_ungranted_total", samples).help(
        "While access is warn: what closed access would refuse, in up to 1,000 series. Everybody"
        " who reaches `/metrics` sees these users and subtrees.",
        labels=("user", "subtree", "right"),
    )


def _rendered(metric: Metric) -> str:
    kind, name, value, words, _labels = metric
    samples = value if isinstance(value, list) else [("", value)]
    lines = [f"{name}{rest} {number!r}\n" for rest, number in samples]
    return f"# HELP {name} {words}\n# TYPE {name} {kind}\n{''.join(lines)}" if lines else ""


def _by_peer(values: Iterable[tuple[int, float]]) -> Samples:
    return [(f'{{peer="{peer}"}}', value) for peer, value in values]


def _buckets(durations: Durations) -> Samples:
    bounds = (f'_bucket{{le="{bound_ms / 1000:g}"}}' for bound_ms in BOUNDS_MS)
    return [
        *zip(bounds, accumulate(durations.counts), strict=False),
        ('_bucket{le="+Inf"}', durations.count),
        ("_sum", durations.sum_ms / 1000),
        ("_count", durations.count),
    ]


def _sums(durations: Durations) -> Samples:
    return [("_sum", durations.sum_ms), ("_count", durations.count)]


def _info(known: Iterable[Metric]) -> Samples:
    labels = ",".join(
        f"{each.name}={_quoted(each.value)}"
        for each in known
        if isinstance(each.value, str) and each.name not in FLEETING
    )
    return [(f"{{{labels}}}", 1)]


def _quoted(text: str) -> str:
    escaped = text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
    return f'"{escaped}"'
