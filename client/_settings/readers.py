"""Named readers of a configuration report the release that they use, and one that they refuse.

A report of PATH is the ephemeral znode `PATH.coord-readers/NAME@MARKER`, with JSON as its data.

1. Reports are stored outside the configuration's subtree, so writing a report wakes no reader.
2. Each session of a reader writes a znode of its own. So readers may share a name, and a reader
   that restarts need not wait for its old session to expire.
3. Reporting never delays or stops a reader. A rejected write is logged once, and retried.
4. Other users may read a report, so by default it has only coord's own words: see `redaction`.
"""

import logging
import math
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Literal, Self

import attrs
import trio

from coord.base.frozen import frozen
from coord.base.lazy import json
from coord.base.wire.errors import (
    AuthFailed,
    NodeExists,
    NoNode,
    QuotaExceeded,
    SessionExpired,
    ZooKeeperError,
)
from coord.base.wire.numbers import CreateFlag, WatcherType
from coord.client._base.diagnosis.scopes import scope
from coord.client._base.errors import ClientClosed, ReplyLost, SessionChanged
from coord.client._base.runtime.spawning import spawn
from coord.client._base.session import Session
from coord.client._base.znodes import Znode, new_marker
from coord.client._requests.calls import Calls
from coord.client._session.introduction import this_process
from coord.client._settings.releases import REPORTS, Release, release_in, release_of
from coord.client._watches.watches import Iteration, TreeWatch
from coord.client._znodes.operations import Operations

RETRY_SECONDS = 10.0
PROBLEMS_MAX = 20
PROBLEM_LETTERS_MAX = 2000

_log = logging.getLogger("coord.client.readers")


@frozen
class ReaderReport:
    """What one reader says of itself."""

    name: str
    using: Release | None = None
    """None while the reader has had no valid release."""
    refused: Release | None = None
    """The latest release that the reader has seen, if it refused that one."""
    problems: tuple[str, ...] = ()
    """Why it refused."""
    since_ms: int = 0
    """When the report was written, by the servers' clock."""
    host: str | None = None
    pid: int | None = None
    """The process id, which distinguishes workers that share a name. Older readers omit it."""

    @classmethod
    def read(cls, znode: Znode) -> Self | None:
        """Return the report in a znode; None if its data are something else."""
        try:
            raw = json.loads(znode.data)
            told = raw["using"], raw["refused"]
            using, refused = (None if each is None else release_in(each) for each in told)
            problems = tuple(map(str, raw["problems"]))
            host = str(raw["host"]) if raw.get("host") else None
            pid = int(raw["pid"]) if raw.get("pid") else None
            return cls(str(raw["name"]), using, refused, problems, znode.stat.mtime_ms, host, pid)
        except ValueError, LookupError, TypeError, AttributeError, OverflowError, RecursionError:
            return None

    def standing(self, tree: Mapping[str, Znode]) -> Literal["uses", "refuses", "behind"]:
        """Say what the reader did with the release in `tree`, or with one that has replaced it."""
        latest = self.refused or self.using
        if latest is None:
            return "behind"
        asked = release_of(tree, is_subtree=latest.is_subtree, unreadable=latest.unreadable)
        if latest.digest != asked.digest and not 0 < asked.zxid <= latest.zxid:
            return "behind"
        return "uses" if self.refused is None else "refuses"


def refuse_odd_name(name: object) -> None:
    """Raise ValueError unless a reader can report under this name."""
    if not isinstance(name, str) or not name:
        raise ValueError(
            f"name must be a non-empty string that identifies this reader, not {name!r}"
        )


class ReleaseReporter:
    """Keeps the report of one reader on the servers."""

    def __init__(self, calls: Calls, full: str, name: str) -> None:
        refuse_odd_name(name)
        self.report = ReaderReport(name)
        self._calls = calls
        self._full = full
        self._folder = full + REPORTS
        self._wake: Callable[[], None] = lambda: None
        self._path = ""
        self._session: Session | None = None
        self._written: ReaderReport | None = None

    def uses(self, release: Release | None) -> None:
        """Report that the reader uses this release, or none so far."""
        self.report = ReaderReport(self.report.name, release)
        self._wake()

    def refuses(self, release: Release, problems: Sequence[str]) -> None:
        """Report that the reader refuses this release, and goes on with the one before.

        problems: are published as they are, so the caller must obey rule 4.
        """
        told = tuple(each[:PROBLEM_LETTERS_MAX] for each in problems[:PROBLEMS_MAX])
        self.report = attrs.evolve(self.report, refused=release, problems=told)
        self._wake()

    async def run(self) -> None:
        """Write the report after each change and in each new session; delete it when cancelled."""
        # The waiter sets no watch. Its flag is raised when the connection is lost.
        waiter = self._calls.watches.wait_for(self._folder, WatcherType.DATA)
        self._wake = waiter.raise_flag
        is_refused = False
        try:
            while True:
                waiter.lower_flag()
                try:
                    await self._write()
                    is_refused = False
                except ReplyLost, SessionChanged, SessionExpired:
                    continue
                except ZooKeeperError as error:
                    if self._calls.loop.life.has_given_up:  # the reader logs that
                        return
                    if not (is_refused or isinstance(error, AuthFailed)):  # the reader logs that
                        self._tell_of(error)
                    is_refused = True
                with trio.move_on_after(RETRY_SECONDS if is_refused else math.inf):
                    await waiter.wait()
        except ClientClosed:
            pass
        finally:
            self._calls.watches.leave(waiter)
            if self._path:
                self._calls.loop.discard(self._path)

    def _tell_of(self, error: ZooKeeperError) -> None:
        advice = (
            "Reports have used up its user's limit, or a quota is full: run fewer named readers"
            " under one user, or raise the quota"
            if isinstance(error, QuotaExceeded)
            else "Publish the configuration if it is missing. Otherwise allow the reader to read"
            f" it, and to create znodes below {self._calls.user_path(self._folder)}"
        )
        _log.warning(
            "the reader %s cannot report to `coord config status`: %r. %s",
            self.report.name,
            error,
            advice,
        )

    async def _write(self) -> None:
        calls = self._calls
        session = await self._calls.loop.attached()
        if session is not self._session:
            name = "".join(c if c.isascii() and c.isalnum() else "-" for c in self.report.name)
            self._path = f"{self._folder}/{name[:100]}@{new_marker()[:12]}"
            self._session = session
            self._written = None
        while self._written != (report := self.report):
            raw = attrs.asdict(report, filter=lambda field, _: field.name != "since_ms")
            process = this_process()
            raw |= {"host": process.host, "pid": process.pid}
            data = json.dumps(raw).encode()
            exists = self._written is not None
            self._written = None
            try:
                if not exists:
                    with suppress(NodeExists):  # an earlier reply was lost
                        await calls.create(self._path, data, CreateFlag.EPHEMERAL, session=session)
                        self._written = report
                        continue
                await calls.set(self._path, data, session=session)
                self._written = report
            except NoNode:
                await calls.ensure(self._folder, container=True)


@scope
async def reporting(zk: Operations, path: str, name: str) -> AsyncIterator[ReleaseReporter]:
    """Report as a reader of the configuration at `path` while a block runs."""
    reporter = ReleaseReporter(zk._calls, zk._full(path), name)  # noqa: SLF001
    running = trio.CancelScope()

    async def run() -> None:
        with running:
            await reporter.run()

    spawn(zk._calls.loop.nursery, run)  # noqa: SLF001
    try:
        yield reporter
    finally:
        running.cancel()


class Reports(Iteration[list[ReaderReport]]):
    """The reports of a configuration's readers, sorted by name: at once, and after each change."""

    def __init__(self, calls: Calls, full: str) -> None:
        self._states = TreeWatch(calls, full + REPORTS)
        super().__init__(calls, full + REPORTS, self._states.stop)

    async def _next(self) -> list[ReaderReport]:
        tree = await anext(self._states)
        found = (ReaderReport.read(tree[f"/{name}"]) for name in tree.children())
        return sorted(filter(None, found), key=lambda report: report.name)


def watch_reports(zk: Operations, path: str) -> Reports:
    """Iterate over the reports of the readers of the configuration at `path`."""
    return Reports(zk._calls, zk._full(path))  # noqa: SLF001


async def read_reports(zk: Operations, path: str) -> list[ReaderReport]:
    """Return the reports of the readers of the configuration at `path`."""
    await zk.sync()
    async with watch_reports(zk, path) as reports:
        return await anext(reports)
