"""The pages of the admin address: ZooKeeper's admin commands, metrics and health.

The commands have the names and fields of ZooKeeper's AdminServer (server/admin/Commands.java), as
far as coord has a counterpart.
"""

import json
from collections.abc import Callable
from contextlib import closing
from typing import Any, Final

import attrs

from coord.core.operations.slices import SLICE_NAMES
from coord.core.replica.clients.connections import Connection
from coord.core.status.four_letter_words import NOT_SERVING
from coord.core.status.metrics import FULL_VERSION, extremes, figures, metrics
from coord.core.status.quorums import has_its_role
from coord.core.status.report import grouped
from coord.core.status.status import Listing, Status

JSON: Final = "application/json"
HTML: Final = "text/html; charset=utf-8"
METRICS: Final = "text/plain; version=0.0.4; charset=utf-8"
PLACES: Final = (
    ("/console", "Console"),
    ("/commands", "Commands, as JSON"),
    ("/metrics", "Metrics, for Prometheus"),
    ("/health", "Health"),
)
INDENTED_MAX: Final = 64 << 10
PATHS_BYTES_MAX: Final = 1 << 20
"""A list of paths is cut off after this many bytes, or after SLICE_NAMES paths."""

Fields = dict[str, Any]


@attrs.frozen
class AdminRequest:
    """One HTTP request."""

    path: str
    query: str = ""
    authorization: bytes = b""
    is_probe: bool = False
    """Whether only the HTTP status is wanted, as with OPTIONS. Then `srst` resets nothing."""
    body: bytes | None = None
    """None unless it is a POST."""
    content_type: str = ""
    host: str = ""
    origin: str = ""
    """`content_type`, `host` and `origin` are the HTTP headers of those names."""
    peer: str = ""
    """The sender's `host:port`."""


@attrs.frozen
class Page:
    """One HTTP response."""

    status: int
    content_type: str
    body: bytes
    headers: tuple[tuple[str, str], ...] = ()


def page(path: str, status: Status) -> Page:
    """Answer a GET of this path."""
    if path == "/":
        links = "".join(f'<li><a href="{place}">{what}</a></li>\n' for place, what in PLACES)
        return Page(200, HTML, f"<title>coord</title>\n<ul>\n{links}</ul>\n".encode())
    if path.rstrip("/") == "/commands":
        lines = (f'<a href="/commands/{name}">{name}</a>\n<br/>\n' for name in sorted(COMMANDS))
        return Page(200, HTML, "".join(lines).encode())
    if path.startswith("/commands/"):
        return Page(200, JSON, _json(_command(path.removeprefix("/commands/"), status)))
    if path == "/metrics":
        return Page(200, METRICS, metrics(status).encode(errors="replace"))
    if path in ("/health", "/ready"):
        return health(path, status, has_warnings=True)
    return Page(
        404,
        JSON,
        _json({"error": "this page does not exist: try /console, /commands, /metrics or /health"}),
    )


def lists_paths(path: str) -> bool:
    """Whether a page names znodes."""
    word = path.removeprefix("/commands/")
    return COMMANDS.get(SYNONYMS.get(word, word)) in (_dump, _watches, _watches_by_path)


def health(path: str, status: Status, *, has_warnings: bool) -> Page:
    """Answer /health or /ready.

    A replica that is behind is healthy: a restart would only discard what it has received.
    """
    replica = status.replica
    fields: Fields = {
        "serving": status.serving,
        "mode": status.mode,
        "missing": status.missing,
        "behind": status.is_behind,
        "lag_ms": replica.lag.ms,
    }
    is_well = status.serving or status.is_behind
    if path == "/ready":
        is_fit = status.serving and replica.lag.is_ready and not status.server.disk_hangs
        fields["ready"] = is_well = is_fit and has_its_role(replica) and not replica.is_stopping
    if has_warnings:
        fields["warnings"] = status.warnings
    return Page(200 if is_well else 503, JSON, _json(fields))


def _json(content: Fields) -> bytes:
    """Indent only short answers, because `json` takes ten times as long with an indent."""
    text = json.dumps(content)
    if len(text) <= INDENTED_MAX:
        text = json.dumps(content, indent=2)
    return text.encode() + b"\n"


def _command(word: str, status: Status) -> Fields:
    """Like ZooKeeper, report errors in the field `error` of a response with status 200."""
    name = SYNONYMS.get(word, word)
    if name not in COMMANDS:
        return {"command": word, "error": f"Unknown command: {word}"}
    if status.mode == "looking" and COMMANDS[name] not in _WITHOUT_LEADER.values():
        return {"command": name, "error": NOT_SERVING.strip()}
    return {**COMMANDS[name](status), "command": name, "error": None}


def _configuration(status: Status) -> Fields:
    return {
        _snake_case(key): int(value) if value.isdecimal() else value
        for key, value in status.server.settings
    }


def _snake_case(name: str) -> str:
    return "".join(f"_{letter.lower()}" if letter.isupper() else letter for letter in name)


def _connections(status: Status) -> Fields:
    found: Fields = {"connections": [], "secure_connections": []}
    for each in status.connections:
        kind = "secure_connections" if each.transport.is_secure else "connections"
        found[kind].append(_connection(each))
    return found


def _connection(connection: Connection) -> Fields:
    return {
        "remote_socket_address": connection.address,
        "outstanding_requests": len(connection.queue),
        "packets_received": connection.received_count,
        "packets_sent": connection.sent_count,
        "session_id": f"0x{connection.session_id:x}",
        "session_timeout": connection.timeout_ms,
        "last_operation": connection.last_operation,
    }


def _dump(status: Status) -> Fields:
    pairs, is_cut_off = _first(status.ephemerals())
    owned = grouped((f"0x{session:x}", path) for session, path in pairs)
    return {"session_id_to_ephemeral_paths": owned, "is_cut_off": is_cut_off}


def _watches(status: Status) -> Fields:
    pairs, is_cut_off = _first(status.watched())
    return {"session_id_to_watched_paths": grouped(pairs), "is_cut_off": is_cut_off}


def _watches_by_path(status: Status) -> Fields:
    pairs, is_cut_off = _first(status.watched())
    watching = grouped((path, session) for session, path in pairs)
    return {"path_to_session_ids": watching, "is_cut_off": is_cut_off}


def _first(listing: Listing) -> tuple[list[tuple[int, str]], bool]:
    """Return the first pairs of a session and a path, and whether the list was cut off."""
    pairs: list[tuple[int, str]] = []
    left = SLICE_NAMES
    left_bytes = PATHS_BYTES_MAX
    with closing(listing):
        for session, paths in listing:
            for path in paths:
                if left <= 0 or left_bytes <= 0:
                    return pairs, True
                pairs.append((session, path.decode(errors="replace")))
                left = left - 1
                left_bytes = left_bytes - len(path)
            left -= 1
            if left < 0:
                return pairs, True
    return pairs, False


def _dirs(status: Status) -> Fields:
    used = status.replica.measurements.disk_use()
    return {"datadir_size": used.tree_bytes, "logdir_size": used.log_bytes}


def _hash(status: Status) -> Fields:
    """List the tree's recent digests. `digest_version` 0 says that they are not ZooKeeper's."""
    kept = status.replica.measurements.digests
    return {"digests": [{"zxid": zxid, "digest": each, "digest_version": 0} for zxid, each in kept]}


def _observers(status: Status) -> Fields:
    """List the observers that answer and follow the leader's log. Only the leader knows them."""
    places = {member.id: member.peer_address for member in status.members}
    ids = [each.peer for each in status.in_step if not each.counts]
    listed = [{"remote_socket_address": places[sid], "sid": sid} for sid in ids if sid in places]
    return {"synced_observers": len(ids), "observers": listed}


def _voting_view(status: Status) -> Fields:
    """List the voters. coord uses one address for elections and replication."""
    voters = status.replica.node.membership.voters if status.mode != "standalone" else ()
    return {
        "current_config": {
            str(member.id): {
                "server_addresses": [member.peer_address],
                "election_addresses": [member.peer_address],
                "client_address": member.client_address,
                "learner_type": "participant",
            }
            for member in status.members
            if member.id in voters
        }
    }


def _zabstate(status: Status) -> Fields:
    if status.mode == "standalone":
        return {"voting": False, "zabstate": ""}
    places = {member.id: member.client_address for member in status.members}
    return {
        "myid": status.replica_id,
        "is_leader": status.mode == "leader",
        "client_address": places.get(status.replica_id, ""),
        "voting": status.replica_id in status.voters.counting,
        "last_zxid": f"0x{status.zxid:x}",
        "zab_epoch": status.replica.node.epoch,
        "zab_counter": status.zxid,
        "zabstate": "election" if status.mode in ("looking", "read-only") else "broadcast",
    }


def _leader(status: Status) -> Fields:
    return {"is_leader": status.leader == status.replica_id, "leader_id": status.leader}


def _environment(status: Status) -> Fields:
    return {"zookeeper.version": FULL_VERSION, **dict(status.server.environment)}


def _server_stats(status: Status) -> Fields:
    least, mean, greatest = extremes(status.replica.clients.latency.recent())
    return {
        "version": FULL_VERSION,
        "read_only": status.mode == "read-only",
        "server_stats": {
            "packets_sent": status.sent,
            "packets_received": status.received,
            "server_state": status.mode,
            "last_processed_zxid": status.zxid,
            "outstanding_requests": status.outstanding,
            "avg_latency": mean,
            "max_latency": greatest,
            "min_latency": least,
            "num_alive_client_connections": len(status.connections),
            "uptime": status.uptime_ms,
        },
        "node_count": status.node_count,
    }


def _watch_summary(status: Status) -> Fields:
    return {
        "num_connections": status.watchers,
        "num_paths": status.watched_paths,
        "num_total_watches": status.watches,
    }


_WITHOUT_LEADER: Final[dict[str, Callable[[Status], Fields]]] = {
    "configuration conf config": _configuration,
    "connection_stat_reset crst": lambda _status: {},
    "environment envi env": _environment,
    "leader lead": _leader,
    "monitor mntr": lambda status: dict(figures(status)),
    "ruok": lambda _status: {},
    "stat_reset srst": lambda _status: {},
    "zabstate": _zabstate,
}
_BY_NAMES: Final[dict[str, Callable[[Status], Fields]]] = {
    **_WITHOUT_LEADER,
    "connections cons": _connections,
    "dirs": _dirs,
    "dump": _dump,
    "hash": _hash,
    "is_read_only isro": lambda status: {"read_only": status.mode == "read-only"},
    "observers obsr": _observers,
    "server_stats srvr": _server_stats,
    "stats stat": lambda status: _server_stats(status) | _connections(status),
    "voting_view": _voting_view,
    "watch_summary wchs": _watch_summary,
    "watches wchc": _watches,
    "watches_by_path wchp": _watches_by_path,
}
"""Each key has a command's name, then its four-letter word and ZooKeeper's other short names."""
COMMANDS: Final = {names.split()[0]: command for names, command in _BY_NAMES.items()}
SYNONYMS: Final = {
    synonym: names.split()[0] for names in _BY_NAMES for synonym in names.split()[1:]
}
