"""Computes a diff or a znode's history for the web console, in a process of its own.

Both can take seconds of CPU time, which a thread would take from the replica's loop. The process
reads one job as a line of JSON from standard input, and then a line for each replica's history. It
writes the result to standard output.
"""

import json
import os
import signal
import sys
from base64 import b64decode, b64encode
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

lazy import attrs

from coord.base.text.difference import difference
from coord.base.text.short_difference import shortened
lazy from coord.base.wire.errors import NoAuth
lazy from coord.base.wire.records import Id
lazy from coord.core.state.genesis import NewerReleaseError
lazy from coord.core.state.record import NodeKind
lazy from coord.server.backups.followed_backup import FollowedBackupError
lazy from coord.server.history.changes import Gap, ZnodeChange
lazy from coord.server.history.merging import is_complete, merged
lazy from coord.server.history.queries import decoded
lazy from coord.server.history.reading import NoSuchVersion, ZnodeHistory, read_history
lazy from coord.server.history.tidying import marks_in
lazy from coord.server.history.visibility import Visibility
lazy from coord.server.storage.errors import StorageError

CHANGES_MAX: Final = 50
LINES_MAX: Final = 400
LINE_LENGTH_MAX: Final = 2000
REVIEWED_LINES_MAX: Final = 10_000
NICENESS: Final = 10
UNREADABLE: Final = (
    "the backup in console_history cannot be read: {}. Check that folder with `coord backup check`"
)
CLOSED: Final = "the ACL of {} does not let this user read it. Sign in as a user who may"


def kept_history(answers: list[Any], path: str, zxid: int | None) -> dict[str, Any]:
    """Describe the history that the replicas have answered, as `_described` does."""
    best = merged(answers)
    try:
        result = _described(decoded(json.dumps(best).encode(), path, str), zxid)
    except NoAuth:
        result = {"status": 403, "error": CLOSED.format(path)}
    except FollowedBackupError as error:
        result = {"status": 503, "error": str(error)}
    return result | {"is_complete": is_complete(best)}


def history(
    folder: str,
    path: str,
    identities: list[list[str]],
    zxid: int | None,
    live: Any = None,
    marks: Sequence[str] = (),
) -> dict[str, Any]:
    """Describe the history in a followed backup, as `_described` does, and where it ends.

    `live` is the czxid, the ACL and the mzxid of the present znode. `marks` are the ensemble's
    requests to forget, which a backup that has stopped does not have.
    """
    try:
        past = read_history(Path(folder), path).forgetting(marks_in(list(marks)))
    except (StorageError, NewerReleaseError, ValueError, OSError) as error:
        return {"status": 503, "error": UNREADABLE.format(error)}
    now = {path: (live[0], bytes.fromhex(live[1]))} if live else {}
    visibility = Visibility(tuple(Id(*each) for each in identities), path, now)
    visibility.learn([*past.events, Gap(None, None, "the backup may lack the newest writes")])
    if visibility.is_closed(path):
        return {"status": 403, "error": CLOSED.format(path)}
    events, closed = visibility.shown_events(past.events)
    last = past.latest and [past.latest.czxid, past.latest.encoded_acl.hex(), past.latest.mzxid]
    backup = {"end_ms": past.end_ms, "lacks_changes": last != live}
    result = _described(attrs.evolve(past, events=events, closed_zxid=closed), zxid)
    return result if zxid is not None else result | {"backup": backup}


def _described(past: ZnodeHistory, zxid: int | None) -> dict[str, Any]:
    """Return the newest changes of a znode, or with `zxid` the data and ACL of one version."""
    if zxid is None:
        return {
            "older": max(0, len(past.events) - CHANGES_MAX),
            "has_hidden": past.closed_zxid >= 0,
            "events": [
                {"gap": each.reason, "since_ms": each.since_ms, "until_ms": each.until_ms}
                if isinstance(each, Gap)
                else _change(each)
                for each in reversed(past.events[-CHANGES_MAX:])
            ],
        }
    try:
        wanted = past.version(zxid=zxid)
    except NoSuchVersion as error:
        if zxid <= past.closed_zxid:
            return {"status": 403, "error": f"{error}. An ACL hides some versions from this user"}
        return {"status": 404, "error": str(error)}
    return {
        "data": b64encode(wanted.data).decode(),
        "acl": b64encode(past.with_last_acl(wanted).encoded_acl).decode(),
        "was_ephemeral": wanted.kind == NodeKind.EPHEMERAL,
    }


def _change(change: ZnodeChange) -> dict[str, Any]:
    after = change.after
    author = change.author
    return {
        "action": str(change.action),
        "time_ms": change.time_ms,
        "version": after and after.version,
        "zxid": f"0x{after.mzxid:x}" if after and not after.is_forgotten else None,
        "users": author.shown_users if author else [],
        "address": author.address if author else "",
        "difference": shortened(change.lines(), LINES_MAX, LINE_LENGTH_MAX),
    }


def main() -> None:
    """Do one job."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # so that temporary files are removed
    os.nice(NICENESS)  # type: ignore[attr-defined,unused-ignore]
    job, *answers = map(json.loads, sys.stdin)
    if answers:
        result = kept_history(answers, **job)
    elif "folder" in job:
        result = history(**job)
    else:
        sides = (None if side is None else b64decode(side) for side in job["sides"])
        # The user answers for what a review shows, so it leaves out no changed character.
        result = {"difference": shortened(difference(*sides), REVIEWED_LINES_MAX, sys.maxsize)}
    json.dump(result, sys.stdout)


if __name__ == "__main__":
    main()
