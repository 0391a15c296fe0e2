"""What a *release* of a configuration is: the data of a znode, or the files of a subtree.

1. The files are the znodes that a person or a pipeline has written. Ephemeral znodes, the marks of
   `update` and the reports of readers are no files.
2. A release is named by a digest of the files' paths and data. All readers compute the same name.
   Deleting a file changes it, and a revert has the name of the release that it restores.
3. A reader gets each release whole, if one transaction has written it (see `mirror` and
   `audited_feed`).
"""

from collections.abc import Mapping, Sequence
from typing import Any

from coord.base.frozen import frozen
from coord.base.lazy import hashlib, lazy_pattern
from coord.client._base.znodes import Tree, Znode, is_mark
from coord.client._requests.calls import Calls
from coord.client._watches.audited_feed import AuditedFeed
from coord.client._watches.feed import STARVED_PASSES
from coord.client._watches.mirror import Sight, is_sequential
from coord.client._watches.watches import TreeWatch
from coord.client._znodes.operations import Operations

REPORTS = ".coord-readers"
"""The readers of PATH report below PATH + REPORTS."""

_OLDER_MARK = lazy_pattern(r"/op-[0-9a-f]{32}$")
"""A mark of an older client. A user's znode may have such a name, but hardly a number as data."""


def is_report(path: str) -> bool:
    """Whether a znode is a reader's report, or a folder of reports."""
    return f"{REPORTS}/" in f"{path}/"


def is_any_mark(path: str, data: bytes) -> bool:
    """Whether a znode is a mark of `update`, of this client or an older one."""
    return is_mark(path) or (data.isdigit() and _OLDER_MARK.search(path) is not None)


def files_of(tree: Mapping[str, Znode]) -> dict[str, Znode]:
    """Return the znodes of a subtree that belong to its release (rule 1), parents first."""
    return {path: tree[path] for path in sorted(tree) if _is_file(path, tree[path])}


def _is_file(path: str, znode: Znode) -> bool:
    is_other = znode.stat.ephemeral_owner or is_any_mark(path, znode.data) or is_report(path)
    return path == "/" or not is_other


@frozen
class Release:
    """One version of a configuration.

    async with zk.config("/settings", Settings) as config:
        await config.ready()
        print(config.release)  # as "3f1c09a7be52"
    """

    digest: str
    """Its name, which depends only on the paths and data of its znodes."""
    zxid: int
    """The last change of its znodes, or of their lists of children; 0 if there is no znode."""
    is_subtree: bool = True
    """False if it is the data of one znode, without the znodes below."""
    unreadable: tuple[str, ...] = ()
    """The paths below its root that the reader may not read. They are no part of `digest`."""

    def __str__(self) -> str:
        return self.digest


def release_of(
    tree: Mapping[str, Znode], *, is_subtree: bool = True, unreadable: Sequence[str] = ()
) -> Release:
    """Return the release in a `tree`, or without `is_subtree` that in its root alone."""
    files = {}
    zxid = 0
    closed = tuple(f"{path}/" for path in unreadable)
    for path, (data, stat) in files_of(tree).items():
        if path == "/" or (is_subtree and not f"{path}/".startswith(closed)):
            files[path] = data
            zxid = max(zxid, stat.mzxid, stat.pzxid if is_subtree else 0)
    return Release(digest_of(files), zxid, is_subtree, tuple(unreadable))


def digest_of(files: Mapping[str, bytes]) -> str:
    """Return the hash that identifies a release, from its files' relative paths and data."""
    digest = hashlib.sha256()
    for path, data in sorted(files.items()):
        digest.update(b"%b\0%d\0%b" % (path.encode(), len(data), data))
    return digest.hexdigest()[:12]


def release_in(raw: Any) -> Release:
    """Return the release whose fields a report or a cache file has as JSON."""
    closed = tuple(map(str, raw.get("unreadable", ())))
    return Release(str(raw["digest"]), int(raw["zxid"]), bool(raw["is_subtree"]), closed)


FILES = Sight(
    hides=lambda below: is_mark(below) or is_report(below),
    may_omit=lambda below, _is_alone: is_sequential(below),  # a file is never omitted
    relists=True,
)


class Releases(TreeWatch):
    """The states of a subtree whose files differ from those before; empty while it is missing."""

    def __init__(self, calls: Calls, path: str) -> None:
        self._audited = AuditedFeed(calls, path, FILES)
        super().__init__(calls, path, self._audited)
        self._last: object = None

    @property
    def unreadable(self) -> list[str]:
        """The paths below the root that the states lack, because this client may not read them."""
        return sorted(self._feed.unreadable)

    @property
    def keeps_up(self) -> bool:
        """Whether it has caught up on this connection, and lags by a few round trips at most."""
        return self._feed.mirror.is_visited and self._feed.mirror.starved < STARVED_PASSES

    async def newest(self) -> Tree:
        """Return a snapshot that includes every write that completed before this call."""
        # The watch events of earlier writes arrive before the sync's reply.
        await self._calls.sync()
        mirror = self._feed.mirror
        heard = mirror.heard
        while not (mirror.is_visited and (mirror.is_current or mirror.included >= heard)):
            await self._feed.work()
        return mirror.tree()

    async def _next(self) -> Tree:
        feed, mirror = self._audited, self._feed.mirror
        feed.asks_ahead = True
        while True:
            while mirror.published == self._seen or not mirror.is_visited:
                await feed.work()
            number, tree = mirror.published, mirror.tree()
            files = files_of(tree)
            key = digest_of({path: each.data for path, each in files.items()}), self.unreadable
            if key == self._last:
                self._seen = number
            elif await feed.is_whole(files):
                self._seen, self._last = number, key
                return tree


def watch_releases(zk: Operations, path: str) -> Releases:
    """Iterate over the releases of the subtree at `path`, each as a whole tree."""
    return Releases(zk._calls, zk._full(path))  # noqa: SLF001
