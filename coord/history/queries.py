"""Answers one query of a replica's own history, in a process of its own, and decodes the answer.

The process reads the job as JSON from standard input, and writes JSON to standard output. A reader
sees a version only if both its ACL of that time and the znode's last ACL allow it.
"""

import json
import os
import signal
import sys
from base64 import b64decode, b64encode
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import attrs

from coord.backups.followed_backup import FollowedBackupError
from coord.backups.replay import WantedState
from coord.history.changes import Action, Author, Gap, ZnodeChange, ZnodeVersion
from coord.history.reading import ZnodeHistory, is_within, read_history
from coord.state.genesis import NewerReleaseError
from coord.state.permissions import masked_acl, may_read, permits
from coord.storage.errors import StorageError
from coord.wire.errors import NoAuth
from coord.wire.numbers import Permission
from coord.wire.records import Id
from coord.wire.requests import HistoryRequest

ANSWER_BYTES_MAX: Final = 32 << 20
"""Of data and paths. A longer answer loses its oldest changes."""
CHANGE_BYTES: Final = 400
MEMORY_BYTES_MAX: Final = 1 << 30
"""The process shares its host, and often its container's memory, with the replica."""
NICENESS: Final = 10
NARROW: Final = "narrow the time with --since and --until"


def request_for(
    path: str, since: WantedState, until: WantedState, *, is_recursive: bool
) -> HistoryRequest:
    """Return the request for the first piece of an answer."""
    bounds = (since.time_ms, since.zxid, until.time_ms, until.zxid)
    first_ms, first, last_ms, last = (-1 if each is None else each for each in bounds)
    return HistoryRequest(path, is_recursive, first_ms, first, last_ms, last, 0)


def _bound(time_ms: int, zxid: int) -> WantedState:
    return WantedState(time_ms=None if time_ms < 0 else time_ms, zxid=None if zxid < 0 else zxid)


def shown_to(who: tuple[Id, ...], folder: Path, request: HistoryRequest) -> ZnodeHistory:
    """Return the history as far as these identities may read it; raises NoAuth for its root."""
    since = _bound(request.since_ms, request.since_zxid)
    until = _bound(request.until_ms, request.until_zxid)
    past = read_history(folder, request.path, is_recursive=request.is_recursive, since=since)
    changes = (each for each in past.events if isinstance(each, ZnodeChange))
    last = {each.path: each.after or each.before for each in changes}

    def shown(version: ZnodeVersion | None) -> ZnodeVersion | None:
        if version is None or not may_read(acl := version.encoded_acl, who):
            return None
        is_admin = permits(acl, who, int(Permission.ADMIN))
        return version if is_admin else attrs.evolve(version, encoded_acl=masked_acl(acl))

    if (root := past.latest or last.get(past.path)) and not shown(root):
        raise NoAuth
    events: list[ZnodeChange | Gap] = []
    closed = set()
    for each in (each for each in past.events if is_within(each, since, until)):
        if isinstance(each, Gap):
            events.append(each)
        elif shown(last[each.path]) and shown(each.after or each.before):
            events.append(attrs.evolve(each, before=shown(each.before), after=shown(each.after)))
            if each.before and not shown(each.before):
                closed.add(each.zxid)
        else:
            closed.add(each.zxid)
    return ZnodeHistory(past.path, _newest(events), shown(past.latest), max(closed, default=-1))


def _newest(events: list[ZnodeChange | Gap]) -> list[ZnodeChange | Gap]:
    size = 0
    for number, each in reversed(list(enumerate(events))):
        if isinstance(each, ZnodeChange):
            sides = (side for side in (each.before, each.after) if side)
            size += CHANGE_BYTES + len(each.path)
            size += sum(len(side.data) + len(side.encoded_acl) for side in sides)
            if size > ANSWER_BYTES_MAX:
                reason = f"the answer would be too long: {NARROW}"
                return [Gap(None, each.time_ms, reason, (-1, each.zxid)), *events[number + 1 :]]
    return events


def answer(folder: str, request: dict[str, Any], who: list[list[str]], lack: str) -> Any:
    """Return the answer as JSON's types. `lack`: why the folder lacks the newest writes."""
    try:
        past = shown_to(tuple(Id(*each) for each in who), Path(folder), HistoryRequest(**request))
    except NoAuth:
        return {"is_refused": True}
    except MemoryError:
        return {"error": f"the history has too many changes: {NARROW}"}
    except (StorageError, NewerReleaseError, ValueError, OSError) as error:
        return {
            "error": lack
            or f"the replica cannot read its history, so check that folder and its disk: {error}"
        }
    if lack:
        times = (e.until_ms or 0 if isinstance(e, Gap) else e.time_ms for e in past.events)
        past.events.append(Gap(max(times, default=request["since_ms"]), None, lack))
    return attrs.asdict(past)


def decoded(text: bytes, path: str, own: Callable[[str], str]) -> ZnodeHistory:
    """Return the history in an answer, or raise its error. `own` takes the chroot off a path."""
    told = json.loads(text)
    if "is_refused" in told:
        raise NoAuth(path)
    if "error" in told:
        raise FollowedBackupError(told["error"])
    events = [Gap(**each) if "reason" in each else _change(each, own) for each in told["events"]]
    return ZnodeHistory(path, events, _version(told["latest"]), told["closed_zxid"])


def _change(told: dict[str, Any], own: Callable[[str], str]) -> ZnodeChange:
    by = told["author"]
    author = by and Author(by["session"], tuple(by["users"]), by["address"], tuple(by["claimed"]))
    sides = _version(told["before"]), _version(told["after"])
    action = Action(told["action"])
    return ZnodeChange(own(told["path"]), action, told["time_ms"], told["zxid"], *sides, author)


def _version(told: dict[str, Any] | None) -> ZnodeVersion | None:
    if told is None:
        return None
    told |= {key: b64decode(told[key]) for key in ("data", "encoded_acl")}
    return ZnodeVersion(**told)


def main() -> None:
    """Do one job."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # so that temporary files are removed
    if sys.platform != "win32":
        os.nice(NICENESS)
    if sys.platform == "linux":
        import resource

        with suppress(ValueError):  # the limit is lower already
            resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES_MAX, MEMORY_BYTES_MAX))
    told = answer(**json.load(sys.stdin))
    sys.stdout.write(json.dumps(told, default=lambda data: b64encode(data).decode()))


if __name__ == "__main__":
    main()
