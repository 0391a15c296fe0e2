"""Prints the holders and waiters for `coord locks`: once, or after each change."""

import math
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

import attrs
import trio

from coord.base.text.moment import shown_time
from coord.base.wire.locks.holders import GRANT_POLL_SECONDS
from coord.cli.holders.shard_counts import shard_counts
from coord.cli.holders.survey import Lock, Party, Survey, is_queued, kazoo_waiters_path
from coord.cli.locks.summary import Row, shard_lines, summaries
from coord.cli.output import warn
from coord.cli.server_errors import access_advice
from coord.cli.shell.output import Output
from coord.cli.znode_format import data_record
from coord.cli.znodes.put_get import catch_up
from coord.client import Client, Event, NoAuth, NoNode
from coord.client._base.znodes import parent_of
lazy from coord.programs.failover.znodes import ALIVE, STATE, is_election

HEADINGS: Final = ("PATH", "KIND", "STATE", "TOKEN", "SINCE", "WHO")
PAUSE_S: Final = 0.1
"""With --watch, wait this long after an event, so that one read covers a burst of changes."""
UNOWNED_MAX: Final = 100
"""Without --all, this many shards without an owner are named."""
CHANGED_MAX: Final = 100_000
"""If more lock queues than this have changed, stop tracking them and rescan the whole subtree."""


class LockReport:
    """Prints the locks at and below one path."""

    def __init__(
        self, path: str, output: Output, *, summarises: bool = False, counts_shards: bool = False
    ) -> None:
        self._counts_shards = counts_shards
        self._summarises = summarises
        self._path = path
        self._output = output
        self._shown: dict[str, list[Lock]] = {}
        """By path. A path has several if a lock is taken where a lease has expired."""
        self._widths: list[int] = []
        self._changed: set[str] | None = None
        """The queues whose contenders have changed since the last read; None: rescan everything."""
        self._news = trio.Event()

    async def show(self, zk: Client) -> None:
        """Print all locks."""
        survey = Survey(zk)
        locks = await _without_sidecars(zk, await self._read_all(zk, survey))
        if self._output.as_json:
            self._output.show([*map(_record, locks)], [])
            return
        counts = await shard_counts(zk, survey, self._path) if self._counts_shards else []
        if locks:
            replaced = summaries(locks) if self._summarises else {}
            self._print(locks, replaced)
            if replaced:
                note = f"{len(replaced):,} locks are summarised by holder: add --all to list them."
                self._output.show(None, ["", note])
        elif not counts:
            warn(
                f"no lock or election at or below {self._path} has a holder, so there is nothing"
                " to show; if you expected one, check the path and --hosts"
            )
        if counts:
            most = UNOWNED_MAX if self._summarises else None
            self._output.show(None, [""] * bool(locks) + [*shard_lines(counts, most)])

    async def follow(self, zk: Client) -> None:
        """Print all locks, and then each one that changes, until cancelled."""
        async with trio.open_nursery() as nursery:
            await nursery.start(self._listen, zk, self._path)
            if self._path != "/":
                await nursery.start(self._listen, zk, kazoo_waiters_path(self._path))
            while True:
                changed = self._changed
                self._changed = set()
                self._news = trio.Event()
                survey = Survey(zk)
                found = await (
                    self._read_all(zk, survey) if changed is None else survey.at(changed)
                )
                found = await _without_sidecars(zk, found)
                self._print(self._differences(found, changed), {})
                await self._until_changed()
                await trio.sleep(PAUSE_S)

    async def _until_changed(self) -> None:
        """Wait for a watch event, or until it is time to poll the reservations that await a grant.

        The grant of a reservation does not always fire an event.
        """
        polled = {e.path for locks in self._shown.values() for e in locks if e.awaits_grant}
        with trio.move_on_after(GRANT_POLL_SECONDS if polled else math.inf):
            await self._news.wait()
        if self._changed is not None:
            self._changed |= polled

    async def _read_all(self, zk: Client, survey: Survey) -> list[Lock]:
        await catch_up(zk)
        locks = await survey.below(self._path)
        if self._path in survey.forbidden:
            raise self._explained(survey.forbidden[self._path])
        if hidden := survey.forbidden:
            warn(
                f"warning: the list may be incomplete: ACLs forbid reading {min(hidden)}"
                f" ({len(hidden)} in all). {access_advice(hidden[min(hidden)])}"
            )
        return locks

    def _explained(self, error: NoAuth) -> NoAuth:
        """If reading / was denied, make the error suggest a narrower path.

        It does not suggest asking for read access to /, because that would expose every znode.
        """
        if self._path == "/":
            error.reason = (
                "this client may not read the whole tree. Name a path that it may read, as in"
                " `coord locks /shop`"
            )
            if error.lacks_login:
                error.reason += f". {access_advice(error)}"
        return error

    async def _listen(self, zk: Client, path: str, *, task_status: trio.TaskStatus[None]) -> None:
        events = zk.events(path, recursive=True)
        try:
            await anext(events)  # the first item confirms that the watch is registered
        except NoAuth as error:
            raise self._explained(error) from None
        task_status.started()
        async for event in events:
            if not isinstance(event, Event) or len(self._changed or ()) > CHANGED_MAX:
                self._changed = None
            elif self._changed is None:
                continue
            elif is_queued(event.path.rpartition("/")[2]):
                self._changed.add(parent_of(event.path))
            elif event.path in self._shown:  # the limit stored in a semaphore may have changed
                self._changed |= _parents(self._shown[event.path])
            else:
                continue
            self._news.set()

    def _differences(self, found: list[Lock], changed: set[str] | None) -> list[Lock]:
        """Remember the locks just read. Return the locks that have changed or become free."""
        now: dict[str, list[Lock]] = {}
        for each in found:
            now.setdefault(each.path, []).append(each)
        news = [
            locks[0]._replace(holders=[], waiting=[], failed=())
            for path, locks in self._shown.items()
            if path not in now and (changed is None or _parents(locks) & changed)
        ]
        for each in news:
            del self._shown[each.path]
        for path, locks in now.items():
            if [*map(_key, locks)] != [*map(_key, self._shown.get(path, ()))]:
                news += locks
        self._shown |= now
        if not news and not self._widths:
            return [Lock(self._path, "", [], [], frozenset())]
        return news

    def _print(self, locks: Sequence[Lock], replaced: Mapping[str, list[Row]]) -> None:
        if not locks:
            return
        rows: list[Row] = []
        for each in locks:
            is_replaced = each.kind == "lock" and each.path in replaced
            rows += replaced[each.path] if is_replaced else _rows(each)
        rows.insert(0, ("",) * len(HEADINGS) if self._widths else HEADINGS)
        widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
        self._widths = [*map(max, widths, self._widths or widths, strict=True)]
        if self._output.as_json:
            for each in locks:
                self._output.show(_record(each), [])
        else:
            lines = (
                "  ".join(map(str.ljust, row, self._widths, strict=True)).rstrip() for row in rows
            )
            self._output.show(None, [*lines])


async def _without_sidecars(zk: Client, locks: list[Lock]) -> list[Lock]:
    """Leave out the lock that the sidecars of a fail-over share: it is a part of their group."""
    if not any(each.kind == "read/write lock" for each in locks):
        return locks
    hidden = set()
    for path in {each.path for each in locks if each.path.endswith(ALIVE)}:
        with suppress(NoAuth, NoNode):
            if is_election((await zk.get(path.removesuffix(ALIVE) + STATE)).data):
                hidden.add(path)
    return [each for each in locks if each.path not in hidden]


def _parents(locks: list[Lock]) -> set[str]:
    return {parent for each in locks for parent in each.parents}


def _key(lock: Lock) -> object:
    """Return the value that --watch compares to detect a change. Lease renewals do not alter it."""
    parties = [
        (each.path, each.znode and each.znode.data, each.has_expired) for each in lock.parties
    ]
    return parties, len(lock.holders), len(lock.failed), lock.limit


def _rows(lock: Lock) -> Iterator[Row]:
    kind = lock.kind if lock.limit is None else f"{lock.kind} of {lock.limit}"
    for place, party in enumerate(lock.parties):
        if place >= len(lock.holders) + len(lock.waiting):
            state = "failed"
        elif place >= len(lock.holders):
            state = "waits to read" if party.reads else "waits"
        elif party.has_expired:
            state = "expired"
        else:
            state = "leads" if lock.kind == "election" else "reads" if party.reads else "holds"
        since = shown_time(party.znode.stat.ctime_ms) if party.znode else "-"
        yield lock.path, kind, state, str(party.token or "-"), since, party.who
    if not lock.parties:
        state = "no leader" if lock.kind == "election" else "free"
        yield lock.path, kind or "-", state, "-", "-", "-"


def _record(lock: Lock) -> dict[str, Any]:
    return {
        "path": lock.path,
        "kind": lock.kind or None,
        "limit": lock.limit,
        "holders": [*map(_party_record, lock.holders)],
        "waiting": [*map(_party_record, lock.waiting)],
        **({"failed": [*map(_party_record, lock.failed)]} if lock.failed else {}),
    }


def _party_record(party: Party) -> dict[str, Any]:
    record: dict[str, Any] = {"znode": party.path, "reads": party.reads, "token": party.token}
    if party.znode is not None:
        data, stat = party.znode
        session = f"{party.session:#x}" if party.session else None
        record |= {**data_record(data), "session": session, "since_ms": stat.ctime_ms}
    if party.whereabouts is not None:
        record |= {key: value for key, value in attrs.asdict(party.whereabouts).items() if value}
    if party.reservation is not None:
        record["left_ms"] = party.left_ms
    if party.until_ms is not None:
        record |= {"until_ms": party.until_ms, "expired": party.has_expired}
    return record
