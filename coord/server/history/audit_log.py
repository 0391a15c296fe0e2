"""Adds to a znode's history the user and address behind each change, from replicas' audit logs."""

import gzip
import json
import zlib
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

import attrs

from coord.server.history.changes import Author, ZnodeChange
from coord.server.history.reading import ZnodeHistory


def with_audit(history: ZnodeHistory, logs: Iterable[Path]) -> ZnodeHistory:
    """Return the history with the authors that these logs name; raises OSError."""
    changes = (each for each in history.events if isinstance(each, ZnodeChange))
    wanted = {(each.zxid, each.author.session) for each in changes if each.author}
    authors = {
        (zxid, author.session): author
        for log in logs
        for zxid, author in _authors_in(log)
        if (zxid, author.session) in wanted
    }
    events = [
        attrs.evolve(
            each, author=_joined(each.author, authors.get((each.zxid, each.author.session)))
        )
        if isinstance(each, ZnodeChange) and each.author
        else each
        for each in history.events
    ]
    return attrs.evolve(history, events=events)


def _joined(replayed: Author, logged: Author | None) -> Author:
    """Prefer the audit log's author, but keep the logins that the replay verified by an ACL."""
    if logged is None:
        return replayed
    proven = set(replayed.users) - set(replayed.claimed)
    digests = (user for user in logged.users if user.startswith("digest:"))
    return attrs.evolve(logged, claimed=tuple(user for user in digests if user not in proven))


def _authors_in(log: Path) -> Iterator[tuple[int, Author]]:
    """Yield the zxid and author of each audit line. The log may be gzipped or come from syslog."""
    opened = gzip.open if log.suffix == ".gz" else open
    cut_off = suppress(EOFError, zlib.error)
    with opened(log, "rt", encoding="utf-8", errors="replace") as lines, cut_off:
        for line in lines:
            if '"audit"' not in line:
                continue
            with suppress(ValueError, LookupError, TypeError):  # cut off, or another kind of line
                fields = json.loads(line[line.index("{") :])["audit"]
                users = tuple(dict.fromkeys(u for u in fields["users"] if u != "super:"))
                author = Author(int(fields["session"], 16), users, fields["address"])
                yield int(fields["zxid"], 16), author
