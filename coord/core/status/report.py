"""Parses a replica's status: its answer to `tell`, or an older release's answer to `mntr`.

No other module reads these keys. Each default stands for a release that does not report the key,
or for a server that has not answered.
"""

import re
from collections.abc import Callable, Iterable, Mapping
from functools import cached_property
from typing import cast

Pairs = frozenset[tuple[int, int]]

DISK_HANGS = "the disk hangs: "
CHECKPOINT_HANGS = f"{DISK_HANGS}a checkpoint"
"""How a replica's warnings begin. In every release, only these tell its two disks apart."""


def _field[T](read: Callable[[Mapping[str, str]], T]) -> T:
    """Declare a field. A class of attrs with this many would slow each command's start by 3 ms."""
    return cast(T, cached_property(lambda report: read(report.raw)))


def _key[T](key: str, parse: Callable[[str], T], default: T) -> T:
    return _field(lambda raw: parse(raw[key]) if key in raw else default)


def _flag(key: str) -> bool:
    return _field(lambda raw: key in raw and raw[key] == "1")


def _numbered[T](form: str, parse: Callable[[str], T]) -> dict[int, T]:
    """Declare the keys that have a number in place of `{}`."""
    match = re.compile(form.format(r"(\d+)")).fullmatch
    return _field(lambda raw: {int(e[1]): parse(raw[e[0]]) for e in map(match, raw) if e})


def _round_trips(raw: Mapping[str, str]) -> dict[tuple[int, int], float]:
    keys = (re.fullmatch(r"coord_round_trip_ms_(\d+)_(\d+)", each) for each in raw)
    return {(int(key[1]), int(key[2])): float(raw[key[0]]) for key in keys if key}


def _ids(text: str) -> tuple[int, ...]:
    return tuple(map(int, text.split()))


def _pairs(text: str) -> Pairs:
    return frozenset((int(one), int(other)) for one, other in re.findall(r"(\d+)_(\d+)", text))


def _by_index(text: str) -> dict[int, str]:
    """Parse "17:4e0e 18:a1b2". The word `mntr` has a plain number instead."""
    return {int(index): told for index, told in re.findall(r"(\d+):(\S+)", text)}


class Report:
    """What one replica has reported, or the fault that kept it from answering."""

    address: str = _key("address", str, "")
    fault: str = _key("fault", str, "")
    replica: int = _key("coord_replica", int, 0)
    ensemble: int = _key("coord_ensemble", lambda text: int(text, 16), 0)
    commit: str = _key("coord_commit", str, "")
    not_compiled: str = _key("coord_not_compiled", str, "")

    mode: str = _key("server_state", str, "")
    serves: bool = _flag("coord_serving")
    is_behind: bool = _flag("coord_behind")
    far_behind: tuple[int, ...] = _key("coord_far_behind", _ids, ())
    leader: int = _key("coord_leader", int, 0)
    is_pinned: bool = _flag("coord_leader_pinned")
    lag_ms: int | None = _key("coord_lag_ms", int, None)
    member_lags_ms: dict[int, int] = _numbered("coord_peer_{}_lag_ms", int)

    epoch: int = _key("coord_epoch", int, 0)
    adopted_epoch: int = _key("coord_adopted_epoch", int, 0)
    last_index: int = _key("coord_last_index", int, 0)
    durable_index: int = _key("coord_durable_index", int, 0)
    commit_index: int = _key("coord_commit_index", int, 0)
    applied_index: int | None = _key("coord_applied_index", int, None)
    zxid: int | None = _key("coord_zxid", int, None)
    digest: str = _key("coord_digest", str, "")
    newest: Mapping[int, str] = _key("coord_newest", _by_index, {})
    votes: Mapping[int, str] | None = _key("coord_votes", _by_index, None)

    voters: tuple[int, ...] = _key("coord_voters", _ids, ())
    quorums: str = _key("coord_quorums", str, "")
    needed: str | None = _key("coord_needed", str, None)
    missing: str = _key("coord_missing", str, "")
    counting: tuple[int, ...] | None = _key("coord_counting", _ids, None)
    without_vote: tuple[int, ...] = _key("coord_without_vote", _ids, ())
    foreign: tuple[int, ...] = _key("coord_foreign", _ids, ())
    members: dict[int, str] = _numbered("coord_client_{}", str)
    """Each member's client address, or ""."""

    sites: dict[int, str] = _numbered("coord_site_{}", str)
    leader_sites: list[str] = _key("coord_leader_sites", lambda text: text.split(","), [])
    round_trips_ms: dict[tuple[int, int], float] = _field(_round_trips)
    unlinked: Pairs | None = _key("coord_unlinked", _pairs, None)
    lossy: Pairs | None = _key("coord_lossy", _pairs, None)

    disk_hangs: bool = _flag("coord_disk_hangs")
    commits_stall: bool = _flag("coord_commits_stall")
    is_starved: bool | None = _key("coord_starved", lambda text: text == "1", None)
    is_disk_slow: bool = _flag("coord_disk_slow")
    is_disk_short: bool = _flag("coord_disk_short")
    is_log_disk_short: bool = _flag("coord_log_disk_short")
    has_lost_files: bool = _flag("coord_files_gone")
    is_stale: bool = _flag("coord_tree_stale")
    lacks_tree: bool = _flag("coord_lacks_tree")
    refuses_writes: bool = _flag("coord_writes_refused")
    holds_writes: bool = _flag("coord_writes_held_back")
    warnings: dict[int, str] = _numbered("coord_warning_{}", str)
    access: str = _key("coord_access", str, "")
    is_open_against_file: bool = _flag("coord_open_against_file")
    security_warnings: dict[int, str] = _numbered("coord_door_{}", str)

    entries: int = _key("coord_entries_total", int, 0)
    entries_by_votes: int = _key("coord_entries_by_votes_total", int, 0)
    collisions: int = _key("coord_collisions_total", int, 0)
    settled_entries: int = _key("coord_settled_entries_total", int, 0)
    requests: int | None = _key("packets_received", int, None)
    connections: int | None = _key("num_alive_connections", int, None)
    watches: int | None = _key("watch_count", int, None)
    uptime_ms: int | None = _key("uptime", int, None)
    log_syncs: int | None = _key("log_syncs", int, None)
    flushes: int | None = _key("cnt_fsynctime", int, None)
    flushes_ms: int | None = _key("sum_fsynctime", int, None)
    least_flush_ms: float = _key("min_fsynctime", float, 0.0)
    mean_flush_ms: float = _key("avg_fsynctime", float, 0.0)

    def __init__(self, raw: Mapping[str, str], *, is_port_closed: bool = False) -> None:
        """Parse every field now. Raise ValueError if a figure is malformed."""
        self.raw = raw
        """The figures without the prefix `zk_`, with `address` and `fault`. Only for output."""
        self.is_port_closed = is_port_closed
        """Whether the host has refused the connection. The asker finds that, so it has no key."""
        for name in Report.__annotations__:
            getattr(self, name)

    @property
    def has_leader(self) -> bool:
        """Whether the replica serves, or is behind a living leader."""
        return self.serves or self.is_behind

    @property
    def log_hangs(self) -> bool:
        """Whether a write of the log hangs, and not only a checkpoint."""
        hangs = [each for each in self.warnings.values() if each.startswith(DISK_HANGS)]
        is_only_checkpoint = len(hangs) == 1 and hangs[0].startswith(CHECKPOINT_HANGS)
        return self.disk_hangs and not is_only_checkpoint

    @property
    def is_empty(self) -> bool:
        """Whether the server has reported nothing that can be used."""
        return not self.raw or bool(self.fault)

    def at(self, address: str) -> Report:
        """Return the same report under another address."""
        raw = {"address": "", **self.raw} | {"address": address}
        return Report(raw, is_port_closed=self.is_port_closed)

    def without_asker(self) -> Report:
        """Return the same report without the connection over which it was asked for."""
        if self.connections is None:
            return self
        return Report({**self.raw, "num_alive_connections": str(self.connections - 1)})


def failure(fault: str, cause: OSError | None = None) -> Report:
    """Return the report for a server that has given none."""
    is_port_closed = isinstance(cause, ConnectionRefusedError)
    return Report({"fault": fault or "unknown error"}, is_port_closed=is_port_closed)


def grouped[Key, T](pairs: Iterable[tuple[Key, T]]) -> dict[Key, list[T]]:
    """Collect the values of each key, in the order in which they come."""
    groups: dict[Key, list[T]] = {}
    for key, value in pairs:
        groups.setdefault(key, []).append(value)
    return groups


def one_line(text: str) -> str:
    """Turn control characters into spaces, because a terminal would obey them."""
    return text if text.isprintable() else "".join(c if c.isprintable() else " " for c in text)


def report_in(answer: str) -> Report:
    """Parse an answer."""
    lines = (line.partition("\t") for line in answer.splitlines())
    raw = {key.removeprefix("zk_"): one_line(value) for key, _tab, value in lines}
    try:
        return Report(raw)
    except ValueError as error:
        return failure(f"its status is malformed: {error}")
