"""Decides by ACLs which past versions of a znode a user may read.

A znode is identified by its path and its czxid, so a re-created path is a different znode.

Rules
1. The user needs READ in the version's own ACL, and in the znode's *last ACL*. That is the current
   ACL, or the ACL at the time when the znode was deleted.
2. If the last ACL is unknown because of a gap, only the super user may read the version.
3. The user also needs READ on the newest znode at the same path.
4. In a recursive query, the checks of the last ACL and of the newest znode also apply to each
   ancestor, up to the requested path.
"""

from bisect import bisect_right
from collections.abc import Iterable, Iterator
from typing import Final

import attrs

from coord.base.wire.numbers import Permission
from coord.base.wire.records import Id
from coord.core.state.permissions import SUPER, masked_acl, may_read, permits
from coord.core.state.record import NodeKind
from coord.server.history.changes import Action, Gap, ZnodeChange, ZnodeVersion

Live = dict[str, tuple[int, bytes]]
"""Path -> czxid and ACL of the znodes that exist now."""
_NEVER: Final = 1 << 63


@attrs.define
class _Incarnation:
    """The last recorded state of one znode. A re-created path gets a new instance."""

    czxid: int
    last_zxid: int
    last_ms: int
    is_deleted: bool
    is_persistent: bool
    is_readable: bool


def path_and_ancestors(path: str, top: str) -> Iterator[str]:
    """Yield a path and its ancestors up to `top`."""
    yield path
    while path not in (top, "/"):
        path = path.rpartition("/")[0] or "/"
        yield path


class Visibility:
    """Checks one user's read access to past versions. Call `learn` with the events first."""

    def __init__(self, who: tuple[Id, ...], top: str, live: Live) -> None:
        self._who = who
        self._top = top
        self._live = live
        self._incarnations: dict[str, list[_Incarnation]] = {}
        self._gap_zxid = self._fleeting_gap_ms = -1

    def learn(self, events: Iterable[ZnodeChange | Gap]) -> None:
        """Record each znode's last ACL. Pass the changes oldest first, including the newest."""
        for each in events:
            if isinstance(each, ZnodeChange):
                self._note(each)
            elif each.until_ms is None or each.zxids:
                end = each.zxids[1] if each.zxids and each.until_ms is not None else _NEVER
                self._gap_zxid = max(self._gap_zxid, end)
            else:
                self._fleeting_gap_ms = max(self._fleeting_gap_ms, each.until_ms)

    def _note(self, change: ZnodeChange) -> None:
        incarnations = self._incarnations.setdefault(change.path, [])
        for version in filter(None, (change.before, change.after)):
            if incarnations and incarnations[-1].czxid == version.czxid:
                incarnations.pop()
            is_deleted = change.after is None and change.action != Action.MISSING
            # This change was inferred from a backup after a gap. The ACL may have changed within
            # the gap, so the old version's ACL must not count as the last one.
            is_guess = change.action in (Action.FOUND, Action.MISSING) and version is change.before
            zxid = -2 if is_guess else change.zxid
            is_persistent = version.kind == NodeKind.PERSISTENT
            is_readable = may_read(version.encoded_acl, self._who)
            incarnations.append(
                _Incarnation(
                    version.czxid, zxid, change.time_ms, is_deleted, is_persistent, is_readable
                )
            )

    def is_closed(self, path: str) -> bool:
        """Return whether the ACL of the newest znode at this path denies the user READ."""
        if path in self._live:
            return not may_read(self._live[path][1], self._who)
        return path in self._incarnations and not self._incarnations[path][-1].is_readable

    def shown(self, path: str, version: ZnodeVersion | None) -> ZnodeVersion | None:
        """Return the version, or None if the user may not read it.

        Password hashes in its ACL are masked unless the user has ADMIN.
        """
        if version is None or SUPER in self._who:
            return version
        if not may_read(acl := version.encoded_acl, self._who):
            return None
        if not all(
            self._allows(each, version.czxid) for each in path_and_ancestors(path, self._top)
        ):
            return None
        is_admin = permits(acl, self._who, int(Permission.ADMIN))
        return version if is_admin else attrs.evolve(version, encoded_acl=masked_acl(acl))

    def shown_events(
        self, events: Iterable[ZnodeChange | Gap]
    ) -> tuple[list[ZnodeChange | Gap], int]:
        """Return the events without the versions that the user may not read.

        Also return the zxid of the newest change that has lost a version so; -1 if there is none.
        """
        shown: list[ZnodeChange | Gap] = []
        closed = -1
        for each in events:
            if isinstance(each, Gap):
                shown.append(each)
                continue
            before, after = (self.shown(each.path, side) for side in (each.before, each.after))
            if after or (before and not each.after):
                shown.append(attrs.evolve(each, before=before, after=after))
            if (each.before and not before) or (each.after and not after):
                closed = max(closed, each.zxid)
        return shown, closed

    def _allows(self, path: str, zxid: int) -> bool:
        """Return whether the user may read the znode that was at `path` at the time of `zxid`."""
        if self.is_closed(path):
            return False
        if path in self._live and self._live[path][0] <= zxid:
            return True
        incarnations = self._incarnations.get(path, [])
        at = bisect_right(incarnations, zxid, key=lambda each: each.czxid)
        if not at:
            return False
        incarnation = incarnations[at - 1]
        if incarnation.is_deleted:
            return incarnation.is_readable and incarnation.last_zxid >= zxid
        # The znode is gone, but its delete is not recorded. Unless a gap hides the delete, it
        # happened during this query, and the last recorded ACL can be trusted.
        is_fleeting_lost = (
            not incarnation.is_persistent and incarnation.last_ms <= self._fleeting_gap_ms
        )
        return (
            incarnation.is_readable
            and incarnation.last_zxid > self._gap_zxid
            and not is_fleeting_lost
        )
