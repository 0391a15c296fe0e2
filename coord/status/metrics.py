"""Renders `/metrics` in Prometheus's text format, as `promtool check metrics` wants it.

Rules:
1. Each metric has a help text and a type. Counters end in `_total`; units are seconds and bytes.
2. The metrics of ZooKeeper's own provider keep their names and units, because dashboards and alerts
   use them. Those that break rule 1 have the type `untyped`.
3. Texts are labels of `coord_info`, which is always 1. Texts that change with the log are left out,
   because each change would start a new time series.
4. The page needs no login, so it names users and paths only while access is `warn`.
"""

from collections.abc import Iterable, Iterator
from itertools import accumulate
from typing import Any, Final, Literal

from coord.replica.measurements import BOUNDS_MS, Durations
from coord.state.genesis import WARN
from coord.status.four_letter_words import figures
from coord.status.status import Status

FLEETING: Final = frozenset({"coord_digest", "coord_newest", "coord_votes"})
Kind = Literal["counter", "gauge", "histogram", "summary", "untyped"]
Samples = Iterable[tuple[str, float]]
"""Pairs of what follows the name (a suffix, labels) and the value."""
Metric = tuple[str, Kind, str, Samples]
SPARE: Final = "How many more voters may fail before a quorum is missing; -1: it is missing."


def metrics(status: Status) -> str:
    """Return the page `/metrics`."""
    known = dict(figures(status))
    rows = [(name, kind, text, _one(known.get(name))) for name, (kind, text) in FIGURES.items()]
    rows += [*_process(status), *_durations(status), *_others(status, known), _ungranted(status)]
    rows += [*_sites(status), *_links(status), *_lags(status)]
    return "".join(_metric(*row) for row in rows)


def _process(status: Status) -> Iterator[Metric]:
    """The metrics that every client library of Prometheus exports."""
    used = status.replica.measurements.process()
    yield (
        "process_cpu_seconds_total",
        "counter",
        ("Processor time that this process has used, in seconds."),
        _one(used.cpu_s),
    )
    yield (
        "process_resident_memory_bytes",
        "gauge",
        "Resident memory of this process, in bytes.",
        _one(used.resident_bytes),
    )
    yield (
        "process_open_fds",
        "gauge",
        "File descriptors that this process has open.",
        _one(used.open_files),
    )
    yield "process_max_fds", "gauge", "Limit on open descriptors.", _one(used.files_max)
    yield (
        "process_start_time_seconds",
        "gauge",
        "Unix time at which this process started.",
        _one(used.started_s),
    )


def _durations(status: Status) -> Iterator[Metric]:
    measurements = status.replica.measurements
    writes = status.replica.clients.latency.durations()
    syncs = measurements.log_syncs
    elections = measurements.elections
    rounds = measurements.rounds.durations()
    for name, text, durations in (
        (
            "coord_write_seconds",
            "Time from the arrival of a write at this replica to its reply.",
            writes,
        ),
        ("coord_log_sync_seconds", "Flushes of the log to disk.", syncs),
        (
            "coord_round_seconds",
            "Duration of one turn of the replica's loop. A read may wait this long.",
            rounds,
        ),
        ("coord_leaderless_seconds", "Periods in which this replica had no leader.", elections),
    ):
        yield name, "histogram", text, _histogram(durations)
    yield "fsynctime", "summary", "Duration of the log's flushes to disk, in ms.", _summary(syncs)
    yield "election_time", "summary", "Periods without a leader, in ms.", _summary(elections)


def _others(status: Status, known: dict[str, Any]) -> Iterator[Metric]:
    peers = [(f'{{peer="{each.peer}"}}', each.stored) for each in status.replica.node.peers]
    kinds = ("election", "replication")
    spare = [(f'{{quorum="{kind}"}}', known[f"coord_spare_for_{kind}"]) for kind in kinds]
    yield (
        "coord_requests_total",
        "counter",
        "Requests that this replica has received from clients.",
        _one(status.total.received),
    )
    yield (
        "coord_replies_total",
        "counter",
        "Replies that this replica has sent to clients.",
        _one(status.total.sent),
    )
    yield "coord_spare_replicas", "gauge", SPARE, spare
    yield (
        "coord_peer_index",
        "gauge",
        ("On the leader: index of the newest log entry that each other member has stored."),
        peers,
    )
    yield "coord_info", "gauge", "Texts about this replica, as labels.", _info(known)


def _lags(status: Status) -> Iterator[Metric]:
    yield (
        "coord_lag_seconds",
        "gauge",
        "Age of the oldest committed entry that this replica has not applied.",
        _one(status.replica.lag.ms / 1000),
    )
    yield (
        "coord_peer_lag_seconds",
        "gauge",
        "On the leader: age of the oldest committed entry that each other member has not stored.",
        [(f'{{peer="{peer}"}}', ms / 1000) for peer, ms in status.member_lags()],
    )


def _sites(status: Status) -> Iterator[Metric]:
    own = status.replica_id
    site = status.sites().get(own)
    yield (
        "coord_site_info",
        "gauge",
        "The site of this replica, as a label.",
        [(f"{{site={_quoted(site)}}}", 1)] if site else [],
    )
    yield (
        "coord_peer_round_trip_seconds",
        "gauge",
        "Shortest recent round trip between this replica and each other member.",
        [
            (f'{{peer="{b if a == own else a}"}}', ms / 1000)
            for a, b, ms in status.round_trips()
            if own in (a, b)
        ],
    )


def _links(status: Status) -> Iterator[Metric]:
    own = status.replica_id
    voters = status.replica.node.membership.voters
    known = status.replica.placement.round_trips
    peers = [voter for voter in voters if voter != own] if own in voters else []
    yield (
        "coord_peer_linked",
        "gauge",
        "On a voter, for each other voter: 1 while the link to it works.",
        [(f'{{peer="{peer}"}}', int(known.hears(peer))) for peer in peers],
    )
    yield (
        "coord_peer_lossy",
        "gauge",
        "On a voter, for each other voter: 1 while the link to it loses over about 5% of packets.",
        [(f'{{peer="{peer}"}}', int(known.is_lossy(own, peer))) for peer in peers],
    )


def _ungranted(status: Status) -> Metric:
    machine = status.replica.machine
    counts = machine.refusals.warned_of if machine.access.mode == WARN else {}
    return (
        "coord_access_ungranted_total",
        "counter",
        "While access is warn: what closed access would refuse, by user, subtree and right.",
        [
            (f'{{user={_quoted(user)},subtree={_quoted(subtree)},right="{right}"}}', count)
            for (user, subtree, right), count in counts.items()
        ],
    )


def _metric(name: str, kind: Kind, words: str, samples: Samples) -> str:
    lines = [f"{name}{rest} {value!r}\n" for rest, value in samples]
    return f"# HELP {name} {words}\n# TYPE {name} {kind}\n{''.join(lines)}" if lines else ""


def _one(value: str | float | None) -> Samples:
    assert not isinstance(value, str), (
        "a metric's value is a text instead of a number: report this bug in coord"
    )
    return [] if value is None else [("", value)]


def _histogram(durations: Durations) -> Samples:
    for bound_ms, count in zip(BOUNDS_MS, accumulate(durations.counts), strict=False):
        yield f'_bucket{{le="{bound_ms / 1000:g}"}}', count
    yield '_bucket{le="+Inf"}', durations.count
    yield "_sum", durations.sum_ms / 1000
    yield "_count", durations.count


def _summary(durations: Durations) -> Samples:
    return [("_sum", durations.sum_ms), ("_count", durations.count)]


def _info(known: dict[str, Any]) -> Samples:
    labels = ",".join(
        f"{name}={_quoted(value)}"
        for name, value in known.items()
        if isinstance(value, str) and name not in FLEETING
    )
    return [(f"{{{labels}}}", 1)]


def _quoted(text: str) -> str:
    escaped = text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
    return f'"{escaped}"'


FIGURES: Final[dict[str, tuple[Kind, str]]] = {
    "avg_latency": ("gauge", "Mean time of a write since the start, in ms."),
    "max_latency": ("gauge", "Longest time of a write since the start, in ms."),
    "min_latency": ("gauge", "Shortest time of a write since the start, in ms."),
    "packets_received": ("untyped", "Requests that this replica has received from clients."),
    "packets_sent": ("untyped", "Replies that this replica has sent to clients."),
    "num_alive_connections": ("gauge", "Client connections."),
    "connection_request_count": ("untyped", "Connections that were allowed to ask for a session."),
    "connection_rejected": ("untyped", "Clients refused by a connection limit."),
    "outstanding_requests": ("gauge", "Writes that wait for a commit."),
    "pending_syncs": ("gauge", "Syncs that wait for the leader."),
    "uptime": ("untyped", "Time since the start, in ms."),
    "znode_count": ("untyped", "Znodes."),
    "watch_count": ("untyped", "Watches that this replica's clients have set."),
    "ephemerals_count": ("untyped", "Ephemeral znodes."),
    "approximate_data_size": ("gauge", "Bytes of all data and paths."),
    "global_sessions": ("gauge", "Sessions of the ensemble."),
    "local_sessions": ("gauge", "Connected sessions that only this replica knows."),
    "open_file_descriptor_count": ("untyped", "Open descriptors; each connection takes one."),
    "max_file_descriptor_count": ("untyped", "Descriptors that the process may open."),
    "log_syncs": ("untyped", "Flushes of the log to disk."),
    "synced_followers": ("gauge", "On the leader: voters whose logs match its own."),
    "synced_observers": (
        "gauge",
        "On the leader: members without a vote whose logs match its own.",
    ),
    "synced_non_voting_followers": ("gauge", "On the leader: learners whose logs match its own."),
    "learners": ("gauge", "On the leader: replicas that answer it."),
    "quorum_size": ("gauge", "On the leader: voters of the ensemble."),
    "coord_replica": ("gauge", "Id of this replica."),
    "coord_serving": ("gauge", "1 while this replica has a leader that a quorum confirms."),
    "coord_behind": ("gauge", "1 while this replica is far behind its leader, or catches up."),
    "coord_epoch": ("gauge", "Epoch (leader's term) that this replica follows or leads."),
    "coord_leader": ("gauge", "Id of the leader; 0: none is known."),
    "coord_leader_pinned": ("gauge", "1 while this replica leads by `coord leader move`."),
    "coord_zxid": ("gauge", "Number (zxid) of the newest write that this replica has applied."),
    "coord_commit_index": ("gauge", "Index of the newest log entry known to be committed."),
    "coord_applied_index": (
        "gauge",
        "Index of the newest log entry that this replica has applied.",
    ),
    "coord_last_index": ("gauge", "Index of the newest entry in this replica's log."),
    "coord_adopted_epoch": ("gauge", "Epoch of the last leader whose log this replica has stored."),
    "coord_durable_index": ("gauge", "Index of the newest log entry that is flushed to disk."),
    "coord_window": (
        "gauge",
        "Fast path: the window in which this replica votes on writes; 0: writes go through the"
        " leader.",
    ),
    "coord_entries_total": ("counter", "Log entries committed while this replica had a leader."),
    "coord_entries_by_votes_total": (
        "counter",
        "Fast path: log entries committed without the leader.",
    ),
    "coord_collisions_total": (
        "counter",
        "On the leader: fast path windows that it closed because writes collided.",
    ),
    "coord_settled_entries_total": (
        "counter",
        "On the leader: log entries that it appended to close fast path windows.",
    ),
    "coord_voters_configured": ("gauge", "Voters of the ensemble."),
    "coord_voters_counting": ("gauge", "Voters that answer and count in quorums."),
    "coord_voters_without_vote": (
        "gauge",
        "Voters that run, but have no vote because their data folder was replaced.",
    ),
    "coord_warnings": ("gauge", "Number of warnings for the operator."),
    "coord_disk_free_bytes": ("gauge", "Free bytes on the volume of the data folder."),
    "coord_log_disk_free_bytes": ("gauge", "Free bytes on the log's own volume; -1: it has none."),
    "coord_files_gone": ("gauge", "1 while files of the data folder are gone or replaced."),
    "coord_disk_hangs": ("gauge", "1 while a write of the log hangs."),
    "coord_disk_short": (
        "gauge",
        "1 while the volume of the data folder or of the log is nearly full.",
    ),
    "coord_log_disk_short": ("gauge", "1 while the log's own volume is nearly full."),
    "coord_disk_filling": ("gauge", "1 while the data folder's volume has little room left."),
    "coord_log_disk_filling": ("gauge", "1 while the log's own volume has little room left."),
    "coord_writes_held_back": ("gauge", "1 while clients wait because many writes are pending."),
    "coord_writes_refused": (
        "gauge",
        "1 while a full disk makes this replica refuse writes that need space.",
    ),
    "coord_refusals_total": ("counter", "Refused requests and connections; the log says why."),
    "coord_access_closed": ("gauge", "1 while access is closed: a request needs a grant."),
    "coord_access_refused_total": ("counter", "Requests refused because they lack a grant."),
    "coord_access_warned_total": (
        "counter",
        "Requests served without their grant while access was warn.",
    ),
    "coord_unproven_logins_total": (
        "counter",
        "Logins by digest that match no user's password; 0 in an ensemble without users.",
    ),
    "coord_backup_until_seconds": (
        "gauge",
        "Unix time up to which the followed backup is complete; 0: the backup does not read from"
        " this replica.",
    ),
    "coord_backup_rehearsed_seconds": (
        "gauge",
        "Unix time of the followed backup's last rehearsed restore; 0: unknown.",
    ),
    "coord_majority_lag": (
        "gauge",
        "On the leader: committed entries that no majority has stored.",
    ),
}
"""The type and help text of each figure of `mntr` that is a metric."""
