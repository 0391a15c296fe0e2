"""Answers ZooKeeper's four-letter words.

The formats are those of ZooKeeper's server/command/*.java, so existing parsers work. coord's own
figures appear in `mntr` as `zk_coord_…`.

Some monitoring tools drop the whole answer to `mntr` if one value is not a number. So coord's own
texts are in an extra word, `tell`, which has the lines of `mntr` with every text in full.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from typing import Final

from coord.core.operations.slices import Slices
from coord.core.replica.clients.connections import Connection
from coord.core.status.metrics import FULL_VERSION, Figures, extremes, figures, tell_figures
from coord.core.status.report import one_line
from coord.core.status.status import Listing, Status

NOT_SERVING: Final = "This ZooKeeper instance is not currently serving requests\n"
LISTED_BYTES_MAX: Final = 256 << 20
"""A list stays in memory until it is read. This is seven million paths of usual length."""
CUT_OFF: Final = b"the list is cut off here, after %d MiB\n" % (LISTED_BYTES_MAX >> 20)
PORTION_BYTES: Final = 64 << 10
"""A long list is built in portions of this size, and the replica serves its clients in between.
Each line counts LINE_BYTES extra."""
LINE_BYTES: Final = 32
EXACT: Final = (1 << 53) - 1
"""Monitoring tools that use floats hold integers exactly up to here."""


def answer(word: str, status: Status) -> bytes | Slices:
    """Return the answer to a word, or for a long list a generator that builds it in steps."""
    if word in NEED_LEADER and status.mode == "looking":
        return NOT_SERVING.encode()
    if word in SLICED:
        return SLICED[word](status)
    if word not in WORDS:
        return refusal(word)
    return WORDS[word](status).encode(errors="replace")  # paths need not be UTF-8


def refusal(word: str) -> bytes:
    """Return the answer to a word that is not allowed."""
    return f"{word} is not executed because it is not in the whitelist.\n".encode()


def _isro(status: Status) -> str:
    """Clients ask this before they move here, or go on waiting for their sessions."""
    if status.mode == "looking" or status.replica.lag.sends_away:
        return "null"
    return "ro" if status.mode == "read-only" else "rw"


def _stat(status: Status) -> str:
    clients = "".join(f" {_brief(connection)})\n" for connection in status.connections)
    return f"{_head(status)}Clients:\n{clients}\n{_body(status)}"


def _head(status: Status) -> str:
    version = f"Zookeeper version: {FULL_VERSION}\n"
    if status.mode == "read-only":
        return f"{version}READ-ONLY mode; serving only read-only clients\n"
    return version


def _body(status: Status) -> str:
    least, mean, greatest = extremes(status.replica.clients.latency.recent())
    return (
        f"Latency min/avg/max: {least}/{_decimal(mean)}/{greatest}\n"
        f"Received: {status.received}\n"
        f"Sent: {status.sent}\n"
        f"Connections: {len(status.connections)}\n"
        f"Outstanding: {status.outstanding}\n"
        f"Zxid: 0x{status.zxid:x}\n"
        f"Mode: {status.mode}\n"
        f"Node count: {status.node_count}\n"
    )


def _decimal(value: float) -> str:
    """Format with a point and without an exponent, so that parsers always see a float."""
    whole, _, fraction = f"{value:.4f}".partition(".")
    return f"{whole}.{fraction.rstrip('0') or '0'}"


def _brief(connection: Connection) -> str:
    counts = f"recved={connection.received_count},sent={connection.sent_count}"
    return f"/{connection.address}[1](queued={len(connection.queue)},{counts}"


def _cons(status: Status) -> str:
    lines = []
    for each in status.connections:
        session = f",sid=0x{each.session_id:x},lop={each.last_operation},to={each.timeout_ms}"
        lines.append(f" {_brief(each)}{session if each.session_id else ''})\n")
    return "".join(lines) + "\n"


def _conf(status: Status) -> str:
    return "".join(f"{key}={value}\n" for key, value in status.server.settings if value)


def _envi(status: Status) -> str:
    lines = [("zookeeper.version", FULL_VERSION), *status.server.environment]
    return "Environment:\n" + "".join(f"{key}={value}\n" for key, value in lines)


def _wchs(status: Status) -> str:
    return (
        f"{status.watchers} connections watching {status.watched_paths} paths\n"
        f"Total watches:{status.watches}\n"
    )


def _dirs(status: Status) -> str:
    used = status.replica.measurements.disk_use()
    return f"datadir_size: {used.tree_bytes}\nlogdir_size: {used.log_bytes}\n"


def _hash(status: Status) -> str:
    digests = status.replica.measurements.digests
    return "".join(f"{zxid:x}: {digest}\n" for zxid, digest in digests)


def _wchc(status: Status) -> Slices:
    return [*(yield from _joined(_by_session(status.watched(), b"0x%x\n", set()))), b"\n"]


def _wchp(status: Status) -> Slices:
    lines = (
        b"%b\n%b" % (path, b"".join([b"\t0x%x\n" % session for session in sessions]))
        for path, sessions in status.watching()
    )
    return [*(yield from _joined(lines)), b"\n"]


def _dump(status: Status) -> Slices:
    known = yield from _joined(b"\t0x%x\t%dms\n" % each for each in status.sessions())
    known_count = sum(part.count(b"\t0x") for part in known)
    owning: set[int] = set()
    owners = yield from _joined(_by_session(status.ephemerals(), b"0x%x:\n", owning))
    attached = yield from _joined(
        f"\t0x{each.session_id:x}\t{each.address}\n".encode() for each in status.connections
    )
    return [
        b"SessionTracker dump:\nSessions (%d):\n" % known_count,
        *known,
        b"ephemeral nodes dump:\nSessions with Ephemerals (%d):\n" % len(owning),
        *owners,
        b"Connections dump:\nConnections (%d):\n" % len(status.connections),
        *attached,
    ]


def _by_session(listing: Listing, heading: bytes, named: set[int]) -> Iterator[bytes]:
    """Yield each session's heading and paths. Adds the sessions to `named`."""
    with closing(listing):
        for session, paths in listing:
            if paths and session not in named:
                named.add(session)
                yield heading % session
            yield b"".join([b"\t%b\n" % path for path in paths])


def _joined(lines: Iterable[bytes]) -> Slices:
    """Join the lines into portions, and yield after each. Stop after LISTED_BYTES_MAX."""
    parts: list[bytes] = []
    portion: list[bytes] = []
    size = end = 0
    for line in lines:
        portion.append(line)
        size += len(line)
        if size - end + len(portion) * LINE_BYTES >= PORTION_BYTES:
            parts.append(b"".join(portion))
            portion = []
            end = size
            if size > LISTED_BYTES_MAX:
                return [*parts, CUT_OFF]
            yield
    return [*parts, b"".join(portion)]


def _mntr(status: Status) -> str:
    """Replace coord's own texts by numbers. Leave out those that are empty or have no number."""
    numbers = {
        "coord_digest": status.digest & EXACT,
        "coord_ensemble": status.configuration.ensemble & EXACT if status.configuration else 0,
        "coord_newest": status.replica.node.last_index,
        "coord_missing": 1,
    }
    rows: Figures = []
    for name, value in figures(status):
        if not (isinstance(value, str) and name.startswith("coord_")):
            rows.append((name, value))
        elif value and (name in numbers or name.startswith("coord_warning_")):
            rows.append((name, numbers.get(name, 1)))
    return _lines(rows)


def _tell(status: Status) -> str:
    return _lines([*figures(status), *tell_figures(status)])


def _lines(rows: Figures) -> str:
    return "".join(
        f"zk_{key}\t{_decimal(value) if isinstance(value, float) else one_line(str(value))}\n"
        for key, value in rows
    )


WORDS: Final[dict[str, Callable[[Status], str]]] = {
    "ruok": lambda _status: "imok",
    "srvr": lambda status: _head(status) + _body(status),
    "stat": _stat,
    "mntr": _mntr,
    "tell": _tell,
    "conf": _conf,
    "envi": _envi,
    "isro": _isro,
    "cons": _cons,
    "wchs": _wchs,
    "dirs": _dirs,
    "hash": _hash,
    "crst": lambda _status: "Connection stats reset.\n",
    "srst": lambda _status: "Server stats reset.\n",
}

SLICED: Final = {"dump": _dump, "wchc": _wchc, "wchp": _wchp}
"""The words whose answers grow with the tree or the watches."""

NEED_LEADER: Final = frozenset({"cons", "dirs", "hash", "srvr", "stat", "wchc", "wchp"})
"""A replica without a leader refuses these. The other words show that state themselves."""
