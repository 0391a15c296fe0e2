"""Collects the load of all replicas, for `coord top` and the console.

The replica that is asked begins a *survey*: it sends a `LoadRequest` over each peer link. Every
replica samples its clients for SAMPLE_MS, and answers with a `LoadReport`. Callers that ask at the
same time share a survey, and surveys share a sample. Nothing is measured while nobody asks.

While access is closed, a caller other than a super user gets only the rows of its own logins.
"""

import json
from collections import defaultdict
from collections.abc import Callable, Generator, Iterable
from typing import Any, Final

import attrs

from coord.base import jute
from coord.base.wire.requests import TopReply, TopRequest
from coord.core.consensus.node import Node
from coord.core.operations.context import Caller
from coord.core.operations.grant_checks import rights_of
from coord.core.operations.request_fields import decoded
from coord.core.replica.clients.load_sample import Load, LoadSample
from coord.core.replica.clients.requests import Clients
from coord.core.replica.messages import LoadReport, LoadRequest, LoadRow
from coord.core.replica.peers.links import Links
from coord.core.state.access import TO_EXIST, Rights
from coord.core.state.paths import ROOT, parent_of
from coord.core.state.permissions import may_read
from coord.core.state.record import acl_of

SAMPLE_MS: Final = 2000
TIMEOUT_MS: Final = 8000
"""A survey ends after this long, without the replicas that have not reported."""
KEPT_MS: Final = 10_000
CHECK_EVERY_MS: Final = 20
"""Checking the deadlines in every round would slow a busy replica down."""
ROWS_MAX: Final = 100
UNLINKED: Final = "it is down, or the replica that was asked cannot reach it; see `coord status`"
SILENT: Final = f"it has not reported within {TIMEOUT_MS // 1000} s; see `coord status`"


@attrs.define
class Survey:
    """The replicas' reports, and the reason for each one that is missing."""

    until_ms: int
    """The deadline for reports. Once the survey has finished, the time at which its result
    expires."""
    reports: dict[int, LoadReport] = attrs.field(factory=dict)
    missing: dict[int, str] = attrs.field(factory=dict)


class LoadSurveys:
    """Collects load reports from all replicas, and answers the peers' requests for such reports."""

    def __init__(
        self, node: Node, links: Links, clients: Clients, tell: Callable[[int, Any], None]
    ) -> None:
        """`tell` sends a message to a replica, which may be this one."""
        self._node = node
        self._links = links
        self._clients = clients
        self._tell = tell
        self.latest: Survey | None = None
        self._finished_count = 0
        self._is_wanted = False
        self._under_way: Survey | None = None
        self._askers: set[int] = set()
        self._counting: Generator[None, None, LoadReport] | None = None

    def ask(self) -> None:
        """Begin a survey in the next round, unless one is under way."""
        self._is_wanted = self._under_way is None
        self._wake()

    def requested(self, peer: int, _message: LoadRequest) -> None:
        """Handle a request for a load report: start sampling, or share the sample in progress."""
        if not self._askers:
            self._clients.sample_into(LoadSample(self._clients.now_ms))
        self._askers.add(peer)
        self._wake()

    def reported(self, peer: int, report: LoadReport) -> None:
        """Add a replica's load report to the survey in progress."""
        if self._under_way is not None and peer in self._under_way.missing:
            del self._under_way.missing[peer]
            self._under_way.reports[peer] = report

    def _wake(self) -> None:
        self._clients.is_surveyed = True
        self._clients.survey_due_ms = 0

    def go_on(self, now_ms: int) -> None:
        """Start, advance and expire surveys. The replica calls this while `is_surveyed` is set."""
        if self._is_wanted:
            self._begin(now_ms)
        if self._askers:
            self._measure(now_ms)
        survey = self._under_way
        if survey and (now_ms >= survey.until_ms or SILENT not in survey.missing.values()):
            survey.until_ms = now_ms + KEPT_MS
            self.latest = survey
            self._under_way = None
            self._finished_count += 1
        # A page that shows the last result would go blank until the next one is in.
        if self.latest and now_ms >= self.latest.until_ms and not self._under_way:
            self.latest = None
        self._clients.is_surveyed = bool(self._askers or self._under_way or self.latest)
        self._clients.survey_due_ms = now_ms if self._counting else now_ms + CHECK_EVERY_MS

    def _begin(self, now_ms: int) -> None:
        self._is_wanted = False
        self._under_way = survey = Survey(now_ms + TIMEOUT_MS)
        own_id = self._clients.origin.replica
        for replica in (own_id, *self._node.membership.others):
            if replica != own_id and replica not in self._links.ready:
                survey.missing[replica] = UNLINKED
            else:
                survey.missing[replica] = SILENT
                self._tell(replica, LoadRequest())

    def _measure(self, now_ms: int) -> None:
        clients = self._clients
        if clients.sample is not None and now_ms - clients.sample.began_ms >= SAMPLE_MS:
            self._counting = clients.sample.report(clients.connections, clients.machine, now_ms)
            clients.sample_into(None)
        if self._counting is None:
            return
        clients.back_pressure.hurry()
        try:
            next(self._counting)
        except StopIteration as done:
            self._counting = None
            for asker in sorted(self._askers):
                self._tell(asker, done.value)
            self._askers.clear()

    def answer(self, caller: Caller, frame: bytes) -> bytes:
        """Answer a `TopRequest`."""
        if self.latest and 0 < decoded(TopRequest, frame).survey <= self._finished_count:
            tables = self.tables(rights_of(self._clients.machine.access, caller))
            return jute.encode(TopReply(self._finished_count, json.dumps(tables).encode()))
        self.ask()
        return jute.encode(TopReply(self._finished_count + 1, None))

    def shows(self, rights: Rights, user: str) -> bool:
        """Tell whether a caller may see a user's figures."""
        return not self._is_confined(rights) or user in rights.grantees

    def _is_confined(self, rights: Rights) -> bool:
        return self._clients.machine.access.is_closed and not rights.is_super

    def tables(self, rights: Rights) -> dict[str, Any]:
        """Sum the latest survey's reports into tables, using only rows that the caller may see."""
        survey = self.latest or Survey(0)
        reports = survey.reports.values()
        subtrees = (row for each in reports for row in each.subtrees if self._names(rights, row))
        return {
            "users": self._table(rights, (row for each in reports for row in each.users)),
            "hosts": self._table(rights, (row for each in reports for row in each.hosts)),
            "subtrees": self._table(rights, subtrees),
            "replicas": sorted(survey.reports),
            "missing": [
                {"replica": replica, "reason": reason}
                for replica, reason in sorted(survey.missing.items())
            ],
            "is_confined": self._is_confined(rights),
            "rows_max": ROWS_MAX,
        }

    def _names(self, rights: Rights, subtree: LoadRow) -> bool:
        """Whether a caller may learn a subtree's name, which a grant or an ACL can hide."""
        machine, path = self._clients.machine, subtree.name.encode()
        if not machine.access.serves(rights, path, TO_EXIST):
            return False
        parent = machine.store.get(parent_of(path)) if path.startswith(ROOT) else None
        is_own = subtree.user in rights.grantees
        return is_own or parent is None or may_read(acl_of(parent), rights.identities)

    def _table(self, rights: Rights, rows: Iterable[LoadRow]) -> list[dict[str, Any]]:
        loads = defaultdict[str, Load](Load)
        for row in rows:
            if self.shows(rights, row.user):
                loads[row.name].add(row)
        names = sorted(sorted(loads), key=lambda name: loads[name].rank(), reverse=True)
        return [{"name": name, **attrs.asdict(loads[name])} for name in names[:ROWS_MAX]]

    def sessions(self, rights: Rights) -> dict[int, LoadRow]:
        """Return the busiest sessions of the latest survey that a caller may see."""
        reports = (self.latest or Survey(0)).reports.values()
        rows = (row for each in reports for row in each.sessions)
        return {int(row.name): row for row in rows if self.shows(rights, row.user)}
