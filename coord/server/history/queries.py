"""The subprocess that answers a history query, and the client's decoder for its answer.

The replica and the subprocess exchange lines of JSON. The replica sends the query, the subprocess
asks for the current ACLs of some paths, the replica sends them, and the subprocess answers.

The subprocess streams the files, so it keeps little more than the answer in memory. Only a history
in the format of coord 0.4 needs more, up to `MEMORY_BYTES_MAX`.
"""

import json
import os
import signal
import sys
from base64 import b64decode, b64encode
from bisect import insort
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from heapq import merge
from pathlib import Path
from typing import Any, Final

import attrs

from coord.base.frozen import frozen
from coord.base.wire.errors import NoAuth
from coord.base.wire.records import Id
from coord.base.wire.requests import HistoryRequest
from coord.core.state.forget_marks import ForgetMark
from coord.core.state.genesis import NewerReleaseError
from coord.core.state.permissions import SUPER
from coord.core.state.record import NodeKind
from coord.server.backups.followed_backup import FollowedBackupError
from coord.server.backups.replay import WantedState
from coord.server.history.changes import Action, Author, Gap, ZnodeChange, ZnodeVersion
from coord.server.history.older_history import dropped_zxid
from coord.server.history.own_reading import OwnReader
from coord.server.history.reading import ZnodeHistory, is_within
from coord.server.history.tidying import marks_in
from coord.server.history.visibility import Live, Visibility, path_and_ancestors
from coord.server.storage.errors import StorageError

ANSWER_BYTES_MAX: Final = 32 << 20
"""The size limit for changes of persistent znodes in one answer. Beyond it, the oldest changes are
left out."""
FLEETING_BYTES_MAX: Final = 16 << 20
"""A separate limit for non-persistent znodes, so that lock traffic cannot push configuration
changes out of an answer."""
CHANGE_BYTES: Final = 400
MEMORY_BYTES_MAX: Final = 1 << 30
"""Limits the query subprocess, which competes with the replica for the host's memory."""
NICENESS: Final = 10
NARROW: Final = "narrow the time with --since and --until"


def request_for(
    path: str, since: WantedState, until: WantedState, *, is_recursive: bool
) -> HistoryRequest:
    """Build the history request that fetches the first chunk of the answer."""
    bounds = (since.time_ms, since.zxid, until.time_ms, until.zxid)
    first_ms, first, last_ms, last = (-1 if each is None else each for each in bounds)
    return HistoryRequest(path, is_recursive, first_ms, first, last_ms, last, 0)


def _bound(time_ms: int, zxid: int) -> WantedState:
    return WantedState(time_ms=None if time_ms < 0 else time_ms, zxid=None if zxid < 0 else zxid)


@frozen
class Query:
    """A history request, with the replica's state at the time when the request arrived."""

    folder: Path
    request: HistoryRequest
    who: tuple[Id, ...]
    zxid: int
    record: bytes | None
    """The stored record of the requested znode at `zxid`; empty or None if it does not exist."""
    marks: Sequence[ForgetMark] = ()
    why_behind: str = ""
    """Why the newest writes are missing from the history files; "" if the files are up to date."""


def shown_to(query: Query, look_up: Callable[[list[str]], Live]) -> ZnodeHistory:
    """Return the history, without the versions that ACLs hide from the requesting user.

    Raises NoAuth if that user may not read the requested path itself.
    """
    request = query.request
    top = query.request.path
    since = _bound(request.since_ms, request.since_zxid)
    until = _bound(request.until_ms, request.until_zxid)
    reader = OwnReader(
        query.folder, top.encode(), request.is_recursive, since, query.zxid, query.marks
    )
    buffer = _AnswerBuffer(top)
    for each in reader.events(until, FLEETING_BYTES_MAX // CHANGE_BYTES):
        buffer.take(each, since, until)
    latest = ZnodeVersion.of(query.record) if query.record else None
    changes = buffer.changes()
    if latest and not buffer.has_top:
        found = ZnodeChange(top, Action.FOUND, latest.mtime_ms, latest.mzxid, None, latest)
        if is_within(found, since, until):
            insort(changes, found, key=lambda each: each.zxid)
    paths = {top}.union(
        *(path_and_ancestors(path, top) for path in {each.path for each in changes})
    )
    live = {} if SUPER in query.who else look_up(sorted(paths))
    visibility = Visibility(query.who, top, live)
    visibility.learn(buffer.gaps)
    if SUPER not in query.who and (buffer.is_partial or until != WantedState()):
        visibility.learn(_changes_for_acl_check(paths, changes, reader.events_of(paths)))
    else:
        visibility.learn(changes)
    if visibility.is_closed(top):
        raise NoAuth
    gaps = [
        each for each in buffer.reported_gaps(query.why_behind) if _concerns(each, since, until)
    ]
    shown, closed = visibility.shown_events(_interleaved(changes, gaps))
    return ZnodeHistory(top, shown, visibility.shown(top, latest), closed)


class _AnswerBuffer:
    """Collects all gaps, and as many of the newest matching changes as fit into an answer."""

    def __init__(self, top: str) -> None:
        self._top = top
        self.has_top = self.is_partial = False
        """`has_top`: the requested path itself has a change. `is_partial`: an omitted change may be
        newer than a kept change, so the kept changes may not show a znode's final ACL."""
        self.gaps: list[Gap] = []
        self._kept: tuple[deque[tuple[int, int, ZnodeChange]], ...] = deque(), deque()
        """Two queues of (sequence number, size, change): for persistent znodes, and for all other
        znodes."""
        self._room = [ANSWER_BYTES_MAX, FLEETING_BYTES_MAX]
        self._cuts: dict[int, Gap] = {}
        self._count = 0

    def take(self, event: ZnodeChange | Gap, since: WantedState, until: WantedState) -> None:
        if isinstance(event, Gap):
            self.gaps.append(event)
            return
        self.has_top |= event.path == self._top
        if not is_within(event, since, until):
            self.is_partial |= bool(self._count)
            return
        sides = [side for side in (event.before, event.after) if side]
        size = CHANGE_BYTES + len(event.path) + sum(len(e.data) + len(e.encoded_acl) for e in sides)
        share = int(sides[0].kind != NodeKind.PERSISTENT)
        kept = self._kept[share]
        self._count = self._count + 1
        kept.append((self._count, size, event))
        self._room[share] -= size
        cut = None
        while kept and (self._room[share] < 0 or (cut and kept[0][2].zxid == cut.zxid)):
            _number, size, cut = kept.popleft()
            self._room[share] += size
        if cut:
            reason = f"the answer would be too long: {NARROW}"
            zxids = None if share else (-1, cut.zxid)
            self._cuts[share] = Gap(None, cut.time_ms, reason, zxids, is_cut=True)
            self.is_partial |= bool(share)

    def changes(self) -> list[ZnodeChange]:
        return [each for _number, _size, each in merge(*self._kept)]

    def reported_gaps(self, why_behind: str) -> list[Gap]:
        """Return the gaps to report to the user.

        If the answer has only persistent znodes, leave out the recorded gaps that affect only
        non-persistent znodes.
        """
        is_lasting = bool(self._kept[0]) and not self._kept[1]
        gaps = [e for e in self.gaps if e.until_ms is not None and (e.zxids or not is_lasting)]
        ends = [each for each in self.gaps if each.until_ms is None]
        return [
            *gaps,
            *self._cuts.values(),
            *(attrs.evolve(e, reason=why_behind or e.reason) for e in ends),
        ]


def _changes_for_acl_check(
    paths: set[str], changes: list[ZnodeChange], events: Iterable[ZnodeChange | Gap]
) -> Iterator[ZnodeChange]:
    """Yield the events that are needed to check read access to `changes`.

    These are the changes of znodes at `paths` whose lifetimes may overlap with those in `changes`.
    """
    czxids = sorted(side.czxid for each in changes for side in (each.before, each.after) if side)
    for each in events:
        if isinstance(each, ZnodeChange) and each.path in paths:
            side = each.before or each.after
            if side and czxids and side.czxid <= czxids[-1] and each.zxid >= czxids[0]:
                yield each


def _concerns(gap: Gap, since: WantedState, until: WantedState) -> bool:
    is_earlier = gap.zxids is not None and gap.zxids[1] < (since.zxid or 0)
    return gap.until_ms is None or (is_within(gap, since, until) and not is_earlier)


def _interleaved(changes: list[ZnodeChange], gaps: list[Gap]) -> list[ZnodeChange | Gap]:
    """Merge gaps and changes into one list, with each gap before the first later change."""
    events: list[ZnodeChange | Gap] = list(changes)
    places = [
        next((n for n, e in enumerate(changes) if _follows(e, gap)), len(changes)) for gap in gaps
    ]
    for place, _number, gap in sorted(
        zip(places, range(len(gaps)), gaps, strict=True), reverse=True
    ):
        events.insert(place, gap)
    return events


def _follows(change: ZnodeChange, gap: Gap) -> bool:
    if gap.until_ms is None:
        return False
    if gap.zxids is None:
        return change.time_ms >= gap.until_ms
    is_found = change.action in (Action.FOUND, Action.MISSING)
    return change.zxid > gap.zxids[0 if is_found else 1]


def answer(query: Query, look_up: Callable[[list[str]], Live]) -> Any:
    """Run a query, and return its result or its error as a dict for JSON encoding."""
    try:
        past = shown_to(query, look_up)
    except NoAuth:
        return {"is_refused": True}
    except MemoryError:
        return {"error": f"the history has too many changes: {NARROW}"}
    except (StorageError, NewerReleaseError, ValueError, OSError) as error:
        return {
            "error": query.why_behind
            or f"the replica cannot read its history, so check that folder and its disk: {error}"
        }
    # Erased versions have keys of their own, so that none passes for an empty value. `merged` takes
    # nothing up to `closed_zxid` from another replica, which may not have erased its copy yet.
    events = [attrs.asdict(each) for each in past.events]
    closed = past.closed_zxid
    for each in events:
        for side in ("before", "after"):
            if each.get(side) and each[side].pop("is_forgotten"):
                each[f"forgotten_{side}"] = each[side]
                each[side] = None
                closed = max(closed, each["zxid"])
    latest = past.latest and attrs.asdict(past.latest, filter=attrs.filters.exclude("is_forgotten"))
    return {
        "path": past.path,
        "events": events,
        "latest": latest,
        "closed_zxid": closed,
        "unreadable_zxid": past.closed_zxid,
        "why_not_forgotten": query.why_behind if query.marks else "",
        "older_dropped_zxid": dropped_zxid(query.folder),
    }


def decoded(text: bytes, path: str, own: Callable[[str], str]) -> ZnodeHistory:
    """Decode a replica's answer, or raise the error in it. `own` strips the client's chroot."""
    fields = json.loads(text)
    if "is_refused" in fields:
        raise NoAuth(path)
    if "error" in fields:
        raise FollowedBackupError(fields["error"])
    events = [
        _gap(each, own) if "reason" in each else _change(each, own) for each in fields["events"]
    ]
    return ZnodeHistory(path, events, _version(fields["latest"]), fields["unreadable_zxid"])


def _gap(fields: dict[str, Any], own: Callable[[str], str]) -> Gap:
    zxids = fields["zxids"] and tuple(fields["zxids"])
    is_cut, subtree = fields.get("is_cut", False), own(fields.get("subtree", ""))
    return Gap(fields["since_ms"], fields["until_ms"], fields["reason"], zxids, is_cut, subtree)


def _change(fields: dict[str, Any], own: Callable[[str], str]) -> ZnodeChange:
    by = fields["author"]
    author = by and Author(by["session"], tuple(by["users"]), by["address"], tuple(by["claimed"]))
    before, after = (
        _version(fields[side]) or _version(fields.get(f"forgotten_{side}"), is_forgotten=True)
        for side in ("before", "after")
    )
    action = Action(fields["action"])
    return ZnodeChange(
        own(fields["path"]), action, fields["time_ms"], fields["zxid"], before, after, author
    )


def _version(fields: dict[str, Any] | None, *, is_forgotten: bool = False) -> ZnodeVersion | None:
    if fields is None:
        return None
    fields |= {key: b64decode(fields[key]) for key in ("data", "encoded_acl")}
    return ZnodeVersion(**fields, is_forgotten=is_forgotten)


def _ask_replica(paths: list[str]) -> Live:
    sys.stdout.write(json.dumps(paths) + "\n")
    sys.stdout.flush()
    acls, found = json.loads(sys.stdin.readline())
    acls = [bytes.fromhex(each) for each in acls]
    return {paths[number]: (czxid, acls[acl]) for number, czxid, acl in found}


def main() -> None:
    """Read one query from standard input, and write the answer to standard output."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # so that temporary files are removed
    if sys.platform != "win32":
        os.nice(NICENESS)
    if sys.platform == "linux":
        import resource

        with suppress(ValueError):  # the existing hard limit is already lower
            resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES_MAX, MEMORY_BYTES_MAX))
    job = json.loads(sys.stdin.readline())
    request = HistoryRequest(**job["request"])
    who = tuple(Id(*each) for each in job["who"])
    record = bytes.fromhex(job["record"])
    marks = marks_in(job["marks"])
    query = Query(Path(job["folder"]), request, who, job["zxid"], record, marks, job["lack"])
    fields = answer(query, _ask_replica)
    sys.stdout.write(json.dumps(fields, default=lambda data: b64encode(data).decode()))


if __name__ == "__main__":
    main()
