"""Renders `/metrics` in Prometheus's text format, as `promtool check metrics` wants it.

Rules:
1. Each metric has a help text and a type. Counters end in `_total`; units are seconds and bytes.
2. The metrics of ZooKeeper's own provider keep their names and units, because dashboards and alerts
   use them. Those that break rule 1 have the type `untyped`.
3. Texts are labels of `coord_info`, which is always 1. Texts that change with the log are left out,
   because each change would start a new time series.
"""

from collections.abc import Iterable, Iterator
from itertools import accumulate
from typing import Any, Final, Literal

from coord.replica.measurements import BOUNDS_MS, Durations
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
    rows += [*_process(status), *_durations(status), *_others(status, known)]
    return "".join(_metric(*row) for row in rows)


def _process(status: Status) -> Iterator[Metric]:
    """The metrics that every client library of Prometheus exports."""
    used = status.replica.measurements.process()
    yield "process_cpu_seconds_total", "counter", "Processor time so far.", _one(used.cpu_s)
    yield "process_resident_memory_bytes", "gauge", "Resident memory.", _one(used.resident_bytes)
    yield "process_open_fds", "gauge", "Open descriptors.", _one(used.open_files)
    yield "process_max_fds", "gauge", "Limit on open descriptors.", _one(used.files_max)
    yield "process_start_time_seconds", "gauge", "Unix time of the start.", _one(used.started_s)


def _durations(status: Status) -> Iterator[Metric]:
    measurements, writes = status.replica.measurements, status.replica.clients.latency.durations()
    syncs, elections = measurements.log_syncs, measurements.elections
    rounds = measurements.rounds.durations()
    for name, text, durations in (
        ("coord_write_seconds", "Writes of clients here, from arrival to reply.", writes),
        ("coord_log_sync_seconds", "Durable writes of the log.", syncs),
        ("coord_round_seconds", "Rounds of the replica's loop, for which reads wait.", rounds),
        ("coord_leaderless_seconds", "Periods in which this replica had no leader.", elections),
    ):
        yield name, "histogram", text, _histogram(durations)
    yield "fsynctime", "summary", "Durable writes of the log, in ms.", _summary(syncs)
    yield "election_time", "summary", "Periods without a leader, in ms.", _summary(elections)


def _others(status: Status, known: dict[str, Any]) -> Iterator[Metric]:
    peers = [(f'{{peer="{each.peer}"}}', each.stored) for each in status.replica.node.peers]
    kinds = ("election", "replication")
    spare = [(f'{{quorum="{kind}"}}', known[f"coord_spare_for_{kind}"]) for kind in kinds]
    yield "coord_requests_total", "counter", "Requests of clients.", _one(status.total.received)
    yield "coord_replies_total", "counter", "Replies to clients.", _one(status.total.sent)
    yield "coord_spare_replicas", "gauge", SPARE, spare
    yield "coord_peer_index", "gauge", "Leader: newest entry that a peer has.", peers
    yield "coord_info", "gauge", "Texts about this replica, as labels.", _info(known)


def _metric(name: str, kind: Kind, words: str, samples: Samples) -> str:
    lines = [f"{name}{rest} {value!r}\n" for rest, value in samples]
    return f"# HELP {name} {words}\n# TYPE {name} {kind}\n{''.join(lines)}" if lines else ""


def _one(value: str | float | None) -> Samples:
    assert not isinstance(value, str), "a text is no metric"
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
    "packets_received": ("untyped", "Requests of clients."),
    "packets_sent": ("untyped", "Replies to clients."),
    "num_alive_connections": ("gauge", "Client connections."),
    "connection_request_count": ("untyped", "Clients that were let in to ask for a session."),
    "connection_rejected": ("untyped", "Clients refused by a connection limit."),
    "outstanding_requests": ("gauge", "Writes that wait for a commit."),
    "pending_syncs": ("gauge", "Syncs that wait for the leader."),
    "uptime": ("untyped", "Time since the start, in ms."),
    "znode_count": ("untyped", "Znodes."),
    "watch_count": ("untyped", "Watches of clients here."),
    "ephemerals_count": ("untyped", "Ephemeral znodes."),
    "approximate_data_size": ("gauge", "Bytes of all data and paths."),
    "global_sessions": ("gauge", "Sessions of the ensemble."),
    "local_sessions": ("gauge", "Connected sessions that only this replica knows."),
    "open_file_descriptor_count": ("untyped", "Open descriptors; each connection takes one."),
    "max_file_descriptor_count": ("untyped", "Descriptors that the process may open."),
    "log_syncs": ("untyped", "Durable writes of the log."),
    "synced_followers": ("gauge", "Leader: voters that follow and are in step."),
    "synced_observers": ("gauge", "Leader: others that follow and are in step."),
    "synced_non_voting_followers": ("gauge", "Leader: learners that are in step."),
    "learners": ("gauge", "Leader: replicas that answer it."),
    "quorum_size": ("gauge", "Leader: voters of the ensemble."),
    "coord_replica": ("gauge", "Id of this replica."),
    "coord_serving": ("gauge", "1 while it has a leader that a quorum confirms."),
    "coord_epoch": ("gauge", "Epoch that it follows or leads."),
    "coord_leader": ("gauge", "Id of the leader; 0: none is known."),
    "coord_zxid": ("gauge", "Newest operation applied here."),
    "coord_commit_index": ("gauge", "Newest entry known to be committed."),
    "coord_applied_index": ("gauge", "Newest entry applied here."),
    "coord_last_index": ("gauge", "Newest entry in the log."),
    "coord_adopted_epoch": ("gauge", "Epoch whose history is on the disk."),
    "coord_durable_index": ("gauge", "Newest entry on the disk."),
    "coord_window": ("gauge", "The window in which it votes without the leader; 0: none."),
    "coord_entries_total": ("counter", "Entries committed while it had a leader."),
    "coord_entries_by_votes_total": ("counter", "Entries that voters decided without the leader."),
    "coord_collisions_total": ("counter", "Leader: windows closed by colliding writes."),
    "coord_settled_entries_total": ("counter", "Leader: entries it appended to close windows."),
    "coord_voters_configured": ("gauge", "Voters of the ensemble."),
    "coord_voters_counting": ("gauge", "Voters that answer, and have their admitted disk."),
    "coord_voters_without_vote": ("gauge", "Voters that run without their admitted disk."),
    "coord_warnings": ("gauge", "Number of warnings for the operator."),
    "coord_disk_free_bytes": ("gauge", "Free on the volume of the data folder."),
    "coord_log_disk_free_bytes": ("gauge", "Free on the log's own volume; -1: it has none."),
    "coord_files_gone": ("gauge", "1 while files of the data folder are gone or replaced."),
    "coord_disk_hangs": ("gauge", "1 while a write of the log hangs."),
    "coord_disk_short": ("gauge", "1 while one of these volumes is nearly full."),
    "coord_log_disk_short": ("gauge", "1 while the log's own volume is nearly full."),
    "coord_disk_filling": ("gauge", "1 while the data folder's volume has little room left."),
    "coord_log_disk_filling": ("gauge", "1 while the log's own volume has little room left."),
    "coord_writes_refused": ("gauge", "1 while writes that take room are refused."),
    "coord_refusals_total": ("counter", "Refused requests and connections; the log says why."),
    "coord_backup_until_seconds": (
        "gauge",
        "Unix time up to which the followed backup is complete; 0: it does not read from here.",
    ),
    "coord_backup_rehearsed_seconds": (
        "gauge",
        "Unix time of the followed backup's last rehearsed restore; 0: unknown.",
    ),
    "coord_majority_lag": ("gauge", "Leader: committed entries that no majority has stored."),
}
"""The type and help text of each figure of `mntr` that is a metric."""
