"""What `/metrics` tells: the text form of Prometheus, as `promtool check metrics` wants it.

Rules:

1. Each metric has a help text and a type; a counter ends in `_total`; units are seconds and bytes.
2. The names of ZooKeeper's own provider are there too, in its units, since its documentation and
   everybody's dashboards alert on them. Where such a name breaks rule 1, its type is `untyped`.
3. Texts are labels of `coord_info`, which is always 1; those that change with the log are left out,
   for each change would be a new time series.
"""

from collections.abc import Callable, Iterable
from itertools import accumulate
from typing import Final, Literal

from coord.replica.measurements import BOUNDS_MS, Durations, ProcessStats
from coord.status.four_letter_words import figures
from coord.status.status import Status, Votes

FLEETING: Final = frozenset({"coord_digest", "coord_newest", "coord_votes"})
"""Texts that change with the log."""

Kind = Literal["counter", "gauge", "histogram", "summary", "untyped"]
Samples = Iterable[tuple[str, float]]
"""What stands behind the name (a suffix, labels), and the value."""


def metrics(status: Status) -> str:
    """Return the page."""
    known, process = dict(figures(status)), status.measurements.process()
    peers = [(f'{{peer="{peer.replica}"}}', peer.stored) for peer in status.peers]
    return "".join(
        [
            *(_metric(name, *row, _one(known.get(name))) for name, row in TOLD.items()),
            *(
                _metric(name, kind, words, _one(read(process)))
                for name, (read, kind, words) in PROCESS.items()
            ),
            *(
                _metric(name, "histogram", words, _histogram(read(status)))
                for name, (read, words) in HISTOGRAMS.items()
            ),
            *(
                _metric(name, "summary", words, _summary(read(status)))
                for name, (read, words) in SUMMARIES.items()
            ),
            _metric(
                "coord_requests_total",
                "counter",
                "Requests of clients.",
                _one(status.total.received),
            ),
            _metric(
                "coord_replies_total", "counter", "Replies to clients.", _one(status.total.sent)
            ),
            _metric("coord_spare_replicas", "gauge", SPARE, _spare(status.votes)),
            _metric("coord_peer_index", "gauge", "Leader: newest entry that a peer has.", peers),
            _metric("coord_info", "gauge", "Texts about this replica, as labels.", _info(known)),
        ]
    )


def _metric(name: str, kind: Kind, words: str, samples: Samples) -> str:
    """Return the lines of one metric; none where it has no value now."""
    lines = [f"{name}{rest} {value!r}\n" for rest, value in samples]
    return f"# HELP {name} {words}\n# TYPE {name} {kind}\n{''.join(lines)}" if lines else ""


def _one(value: str | float | None) -> Samples:
    assert not isinstance(value, str), "a text is no metric"
    return [] if value is None else [("", value)]


def _histogram(durations: Durations) -> Samples:
    """In seconds."""
    for bound_ms, count in zip(BOUNDS_MS, accumulate(durations.counts), strict=False):
        yield f'_bucket{{le="{bound_ms / 1000:g}"}}', count
    yield '_bucket{le="+Inf"}', durations.count
    yield "_sum", durations.sum_ms / 1000
    yield "_count", durations.count


def _summary(durations: Durations) -> Samples:
    """In ms, as ZooKeeper tells it."""
    return [("_sum", durations.sum_ms), ("_count", durations.count)]


def _spare(votes: Votes) -> Samples:
    yield '{quorum="election"}', votes.spare_for_election
    yield '{quorum="replication"}', votes.spare_for_replication


def _info(known: dict[str, str | int | float]) -> Samples:
    labels = ",".join(
        f"{name}={_quoted(value)}"
        for name, value in known.items()
        if isinstance(value, str) and name not in FLEETING
    )
    return [(f"{{{labels}}}", 1)]


def _quoted(text: str) -> str:
    escaped = text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
    return f'"{escaped}"'


TOLD: Final[dict[str, tuple[Kind, str]]] = {
    "avg_latency": ("gauge", "Mean time of a write since the start, in ms."),
    "max_latency": ("gauge", "Longest time of a write since the start, in ms."),
    "min_latency": ("gauge", "Shortest time of a write since the start, in ms."),
    "packets_received": ("untyped", "Requests of clients."),
    "packets_sent": ("untyped", "Replies to clients."),
    "num_alive_connections": ("gauge", "Client connections."),
    "connection_request_count": ("untyped", "Clients that were let in to ask for a session."),
    "connection_rejected": ("untyped", "Clients turned away, as there were too many."),
    "outstanding_requests": ("gauge", "Writes that wait for a commit."),
    "pending_syncs": ("gauge", "Syncs that wait for the leader."),
    "uptime": ("untyped", "Time since the start, in ms."),
    "znode_count": ("untyped", "Znodes."),
    "watch_count": ("untyped", "Watches of clients here."),
    "ephemerals_count": ("untyped", "Ephemeral znodes."),
    "approximate_data_size": ("gauge", "Bytes of all data and paths."),
    "global_sessions": ("gauge", "Sessions of the ensemble."),
    "local_sessions": ("gauge", "Connected sessions that this replica knows alone."),
    "open_file_descriptor_count": ("untyped", "Open descriptors; each connection takes one."),
    "max_file_descriptor_count": ("untyped", "Descriptors that the process may open."),
    "log_syncs": ("untyped", "Durable writes of the log."),
    "synced_followers": ("gauge", "Leader: voters that follow and are in step."),
    "synced_observers": ("gauge", "Leader: others that follow and are in step."),
    "synced_non_voting_followers": ("gauge", "Leader: those of them that are to vote."),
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
    "coord_entries_by_votes_total": ("counter", "Those that voters decided without the leader."),
    "coord_collisions_total": ("counter", "Leader: windows that ended because writes had met."),
    "coord_settled_entries_total": (
        "counter",
        "Leader: entries that it appended itself when a window ended.",
    ),
    "coord_voters_configured": ("gauge", "Voters of the ensemble."),
    "coord_voters_counting": (
        "gauge",
        "Voters that are heard, with the disk with which they were admitted.",
    ),
    "coord_voters_without_vote": (
        "gauge",
        "Voters that run without the disk with which they were admitted.",
    ),
    "coord_warnings": ("gauge", "What an operator should look at, in numbers."),
    "coord_disk_free_bytes": ("gauge", "Free on the volume of the data folder."),
    "coord_log_disk_free_bytes": ("gauge", "Free on the log's own volume; -1: it has none."),
    "coord_files_gone": ("gauge", "1 while files of the data folder are gone or replaced."),
    "coord_disk_hangs": ("gauge", "1 while a write of the log does not come to its end."),
    "coord_disk_short": ("gauge", "1 while one of these volumes is nearly full."),
    "coord_log_disk_short": ("gauge", "1 while the log's own volume is nearly full."),
    "coord_disk_filling": ("gauge", "1 while the data folder's volume has little room left."),
    "coord_log_disk_filling": ("gauge", "1 while the log's own volume has little room left."),
    "coord_writes_refused": ("gauge", "1 while writes that take room are refused."),
    "coord_refusals_total": (
        "counter",
        "Requests and connections of clients that were refused for a reason in the log.",
    ),
    "coord_backup_until_seconds": (
        "gauge",
        "Up to when `coord backup --follow` has all, since 1970; 0: it has not asked here.",
    ),
    "coord_backup_rehearsed_seconds": (
        "gauge",
        "When the follower's folder was last restored in a rehearsal, since 1970; 0: not known.",
    ),
    "coord_majority_lag": ("gauge", "Leader: committed entries that no majority has stored."),
}
"""The figures of `mntr` that are metrics: type, help."""

HISTOGRAMS: Final[dict[str, tuple[Callable[[Status], Durations], str]]] = {
    "coord_write_seconds": (
        lambda status: status.writes,
        "Writes of clients here, from their arrival to the reply.",
    ),
    "coord_log_sync_seconds": (
        lambda status: status.measurements.log_syncs,
        "Durable writes of the log.",
    ),
    "coord_round_seconds": (
        lambda status: status.measurements.rounds.durations(),
        "Rounds of the replica's loop: a read waits so long at most, unless behind a write.",
    ),
    "coord_leaderless_seconds": (
        lambda status: status.measurements.elections,
        "How long this replica had no leader, each time until it had one.",
    ),
}
"""What can be slow now."""

SUMMARIES: Final[dict[str, tuple[Callable[[Status], Durations], str]]] = {
    "fsynctime": (
        lambda status: status.measurements.log_syncs,
        "Durable writes of the log, in ms.",
    ),
    "election_time": (
        lambda status: status.measurements.elections,
        "How long this replica had no leader, each time, in ms.",
    ),
}
"""The same under ZooKeeper's names."""

PROCESS: Final[dict[str, tuple[Callable[[ProcessStats], float], Kind, str]]] = {
    "process_cpu_seconds_total": (lambda p: p.cpu_s, "counter", "Processor time so far."),
    "process_resident_memory_bytes": (lambda p: p.resident_bytes, "gauge", "Memory that it holds."),
    "process_open_fds": (lambda p: p.open_files, "gauge", "Open descriptors."),
    "process_max_fds": (lambda p: p.files_max, "gauge", "Descriptors that it may open."),
    "process_start_time_seconds": (lambda p: p.started_s, "gauge", "Its start, since 1970."),
}
"""What every client library of Prometheus tells."""

SPARE: Final = (
    "So many more voters may fail, whichever they are, before a quorum is missing; -1: it is."
)
