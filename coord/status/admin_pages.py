"""The pages of the admin address: ZooKeeper's admin commands, metrics and health.

The commands have the names and fields of ZooKeeper's AdminServer (server/admin/Commands.java), as
far as coord has a counterpart.
"""

import json
from collections.abc import Callable
from contextlib import closing
from typing import Any, Final

import attrs

from coord.consensus.configuration import EnsembleMember
from coord.operations.slices import SLICE_NAMES
from coord.status.four_letter_words import FULL_VERSION, NOT_SERVING, figures
from coord.status.metrics import metrics
from coord.status.status import ConnectionStatus, Listing, Status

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


@attrs.frozen
class AdminRequest:
    """One HTTP request."""

    path: str
    query: str = ""
    authorization: bytes = b""
    is_probe: bool = False
    """Whether only the status is wanted, as with OPTIONS. A probe resets no figures."""
    body: bytes | None = None
    """None unless it is a POST."""
    content_type: str = ""
    host: str = ""
    origin: str = ""
    """The headers of these names."""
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
        links = "".join(f'<a href="/commands/{name}">{name}</a>\n<br/>\n' for name in COMMANDS)
        return Page(200, HTML, links.encode())
    if path.startswith("/commands/"):
        return Page(200, JSON, _json(_command(path.removeprefix("/commands/"), status)))
    if path == "/metrics":
        return Page(200, METRICS, metrics(status).encode(errors="replace"))
    if path == "/health":
        return Page(200 if status.serving else 503, JSON, _json(_health(status)))
    return Page(404, JSON, _json({"error": "try /console, /commands, /metrics or /health"}))


def _json(content: dict[str, Any]) -> bytes:
    """Indent only short answers, because `json` takes ten times as long with an indent."""
    text = json.dumps(content)
    if len(text) <= INDENTED_MAX:
        text = json.dumps(content, indent=2)
    return text.encode() + b"\n"


def _command(word: str, status: Status) -> dict[str, Any]:
    """Like ZooKeeper, report errors in the field `error` of a response with status 200."""
    name = ALIASES.get(word, word)
    command = COMMANDS.get(name)
    if command is None:
        return {"command": word, "error": f"Unknown command: {word}"}
    if status.mode == "looking" and name not in _WITHOUT_LEADER:
        return {"command": name, "error": NOT_SERVING.strip()}
    return {**command(status), "command": name, "error": None}


def _configuration(status: Status) -> dict[str, Any]:
    return {
        _snake_case(key): int(value) if value.isdecimal() else value
        for key, value in status.settings
    }


def _snake_case(name: str) -> str:
    return "".join(f"_{letter.lower()}" if letter.isupper() else letter for letter in name)


def _connections(status: Status) -> dict[str, Any]:
    connections = list(status.connections)
    return {
        "connections": [_connection(item) for item in connections if not item.is_secure],
        "secure_connections": [_connection(item) for item in connections if item.is_secure],
    }


def _connection(connection: ConnectionStatus) -> dict[str, Any]:
    return {
        "remote_socket_address": connection.address,
        "outstanding_requests": connection.queued,
        "packets_received": connection.received,
        "packets_sent": connection.sent,
        "session_id": f"0x{connection.session_id:x}",
        "session_timeout": connection.timeout_ms,
        "last_operation": connection.last_opcode,
    }


def _dump(status: Status) -> dict[str, Any]:
    pairs, is_cut_off = _first(status.ephemerals())
    owned: dict[str, list[str]] = {}
    for session, path in pairs:
        owned.setdefault(f"0x{session:x}", []).append(path)
    return {"session_id_to_ephemeral_paths": owned, "is_cut_off": is_cut_off}


def _first(listing: Listing) -> tuple[list[tuple[int, str]], bool]:
    """Return the first pairs of a session and a path, and whether the list was cut off."""
    pairs: list[tuple[int, str]] = []
    left, left_bytes = SLICE_NAMES, PATHS_BYTES_MAX
    with closing(listing):
        for session, paths in listing:
            for path in paths:
                if left <= 0 or left_bytes <= 0:
                    return pairs, True
                pairs.append((session, path.decode(errors="replace")))
                left, left_bytes = left - 1, left_bytes - len(path)
            left -= 1
            if left < 0:
                return pairs, True
    return pairs, False


def _watches(status: Status) -> dict[str, Any]:
    pairs, is_cut_off = _first(status.watched())
    watched: dict[str, list[str]] = {}
    for session, path in pairs:
        watched.setdefault(str(session), []).append(path)
    return {"session_id_to_watched_paths": watched, "is_cut_off": is_cut_off}


def _watches_by_path(status: Status) -> dict[str, Any]:
    pairs, is_cut_off = _first(status.watched())
    watching: dict[str, list[int]] = {}
    for session, path in pairs:
        watching.setdefault(path, []).append(session)
    return {"path_to_session_ids": watching, "is_cut_off": is_cut_off}


def _dirs(status: Status) -> dict[str, Any]:
    used = status.measurements.disk_use()
    return {"datadir_size": used.tree_bytes, "logdir_size": used.log_bytes}


def _hash(status: Status) -> dict[str, Any]:
    digests = status.measurements.digests
    return {
        "digests": [
            {"zxid": zxid, "digest": digest, "digest_version": 0}  # not a ZooKeeper digest
            for zxid, digest in digests
        ]
    }


def _members(status: Status) -> dict[int, EnsembleMember]:
    return {member.id: member for member in status.members}


def _observers(status: Status) -> dict[str, Any]:
    """List the observers that are in step. Only the leader knows them."""
    members = _members(status)
    observers = [peer.replica for peer in status.peers if peer.is_in_step and not peer.is_voter]
    return {
        "synced_observers": len(observers),
        "observers": [
            {"remote_socket_address": members[replica].peer_address, "sid": replica}
            for replica in observers
            if replica in members
        ],
    }


def _voting_view(status: Status) -> dict[str, Any]:
    """List the voters. coord uses one address for elections and replication."""
    voters = status.votes.configured if status.mode != "standalone" else ()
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


def _zabstate(status: Status) -> dict[str, Any]:
    if status.mode == "standalone":
        return {"voting": False, "zabstate": ""}
    own = _members(status).get(status.replica_id)
    return {
        "myid": status.replica_id,
        "is_leader": status.mode == "leader",
        "client_address": "" if own is None else own.client_address,
        "voting": status.replica_id in status.votes.counting,
        "last_zxid": f"0x{status.zxid:x}",
        "zab_epoch": status.epoch,
        "zab_counter": status.zxid,
        "zabstate": "broadcast"
        if status.mode in ("leader", "follower", "observer")
        else "election",
    }


def _leader(status: Status) -> dict[str, Any]:
    return {"is_leader": status.leader == status.replica_id, "leader_id": status.leader}


def _server_stats(status: Status) -> dict[str, Any]:
    least, mean, greatest = status.recent_latency_ms
    return {
        "version": FULL_VERSION,
        "read_only": status.mode == "read-only",
        "server_stats": {
            "packets_sent": status.recent.sent,
            "packets_received": status.recent.received,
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


def _watch_summary(status: Status) -> dict[str, Any]:
    return {
        "num_connections": status.watchers,
        "num_paths": status.watched_paths,
        "num_total_watches": status.watches,
    }


def _health(status: Status) -> dict[str, Any]:
    return {
        "serving": status.serving,
        "mode": status.mode,
        "missing": status.missing,
        "warnings": list(status.warnings),
    }


COMMANDS: Final[dict[str, Callable[[Status], dict[str, Any]]]] = {
    "configuration": _configuration,
    "connection_stat_reset": lambda _status: {},
    "connections": _connections,
    "dirs": _dirs,
    "dump": _dump,
    "environment": lambda status: {"zookeeper.version": FULL_VERSION, **dict(status.environment)},
    "hash": _hash,
    "is_read_only": lambda status: {"read_only": status.mode == "read-only"},
    "leader": _leader,
    "monitor": lambda status: dict(figures(status)),
    "observers": _observers,
    "ruok": lambda _status: {},
    "server_stats": _server_stats,
    "stat_reset": lambda _status: {},
    "stats": lambda status: _server_stats(status) | _connections(status),
    "voting_view": _voting_view,
    "watch_summary": _watch_summary,
    "watches": _watches,
    "watches_by_path": _watches_by_path,
    "zabstate": _zabstate,
}

ALIASES: Final = {
    "conf": "configuration",
    "config": "configuration",
    "cons": "connections",
    "crst": "connection_stat_reset",
    "envi": "environment",
    "env": "environment",
    "isro": "is_read_only",
    "lead": "leader",
    "mntr": "monitor",
    "obsr": "observers",
    "srst": "stat_reset",
    "srvr": "server_stats",
    "stat": "stats",
    "wchc": "watches",
    "wchp": "watches_by_path",
    "wchs": "watch_summary",
}
"""The four-letter words, and ZooKeeper's other short names."""

_WITHOUT_LEADER: Final = frozenset(
    {
        "configuration",
        "connection_stat_reset",
        "environment",
        "leader",
        "monitor",
        "ruok",
        "stat_reset",
        "zabstate",
    }
)
"""The commands that work without a leader."""
