"""Routes the console's GET requests.

The page consists of some files of this package, and fetches the rest as JSON while it is visible.
The browser may load and run only these files, and never treats what users wrote as HTML.
"""

import json
from collections.abc import Callable, Generator, Iterable, Sequence
from contextlib import closing
from functools import partial
from http import HTTPStatus
from typing import Any, Final, cast
from urllib.parse import parse_qsl

from coord.core.console.answers import NotShownError, Steps, in_hex
from coord.core.console.clients import ClientFacts
from coord.core.console.contenders import RecipeQueue
from coord.core.console.editing import EditingRules, permitted_edits
from coord.core.console.ensemble import OtherReplicas, ensemble
from coord.core.console.grants import ConsoleVisitor, credential_in, identities_of, verdict_on
from coord.core.console.held_since import HoldDates
from coord.core.console.labels import SearchIndex, find_labels
from coord.core.console.lock_counts import Census, QueueReader, census
from coord.core.console.locks import LockView
from coord.core.console.paging import Pager, Query
from coord.core.console.readers import Reports, find_reports, readers
from coord.core.console.scans import SCAN_SHARED_MS_MAX, ReusedScan, sharing_ms
from coord.core.console.search import TreeSearch
from coord.core.console.sessions import SessionView
from coord.core.console.simulator.runs import Simulator
from coord.core.console.simulator.simulation import Draw
from coord.core.console.timeline import ReplicaTimeline
from coord.core.console.tree import VisibleTree, key_of
from coord.core.replica.clients.leases import NEVER
from coord.core.replica.driver_interface import Driver
from coord.core.replica.load_survey import KEPT_MS
from coord.core.replica.replica import Replica
from coord.core.state.forget_marks import ForgetMark
from coord.core.state.passwords import proven_in
from coord.core.status.admin_pages import JSON, AdminRequest, Page
from coord.core.status.event_log import Line
from coord.core.status.status import Status

ROOT: Final = "/console"
SCRIPTS: Final = [
    "console",
    "drawing",
    "editor",
    "ensemble",
    "failovers",
    "locks",
    "login",
    "paging",
    "readers",
    "sessions",
    "staleness",
    "text_form",
    "timeline",
    "top",
    "tree",
    "users",
]
FILES: Final = {
    "": ("console.html", "text/html; charset=utf-8"),
    "/simulator.css": ("simulator/simulator.css", "text/css; charset=utf-8"),
    "/simulator.js": ("simulator/simulator.js", "text/javascript; charset=utf-8"),
    "/stage.js": ("simulator/stage.js", "text/javascript; charset=utf-8"),
    "/console.css": ("console.css", "text/css; charset=utf-8"),
    **{f"/{name}.js": (f"{name}.js", "text/javascript; charset=utf-8") for name in SCRIPTS},
}
"""Maps the URL path below ROOT to a file and its content type."""
HEADERS: Final = (
    (
        "Content-Security-Policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; "
        "img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    ("X-Content-Type-Options", "nosniff"),
    ("Referrer-Policy", "no-referrer"),
    ("Cache-Control", "no-store"),
)
REFUSAL_HEADERS: Final[dict[int, tuple[tuple[str, str], ...]]] = {
    # Not "digest": a browser would take that for HTTP's scheme, and open its own login dialog.
    401: (("WWW-Authenticate", 'Coord-Login realm="console"'),),
    405: (("Allow", "GET, HEAD, OPTIONS"),),
}
UNAVAILABLE: Final = 503
RELOADING: Final = "this replica is fetching its state from the leader: wait"

Answer = Callable[[Query, bytes], dict[str, Any] | Steps]
"""Takes the query and the Authorization header."""


class Console:
    """Answers for one replica."""

    def __init__(  # noqa: PLR0913 - the core has no I/O of its own
        self,
        replica: Replica,
        status: Callable[[], Status],
        others: OtherReplicas,
        read: Callable[[str], bytes],
        chance: Callable[[int], Draw],
        *,
        clocks: Driver,
        rules: EditingRules,
        events: Iterable[tuple[int, Line]],
        is_of_dev: bool = False,
    ) -> None:
        """`read` returns a file of this package; `events` holds recent log lines with their times.

        `chance` makes a source of random numbers from a seed, for the simulator.
        `is_of_dev`: `coord dev` has started this replica, and gives no other one a console.
        """
        self._replica = replica
        self._status = status
        self._others = others
        self._read = read
        self._clocks = clocks
        self.rules = rules
        self._is_of_dev = is_of_dev
        self._dates = HoldDates(replica)
        self._timeline = ReplicaTimeline(replica, events)
        shared_ms = partial(sharing_ms, replica, SCAN_SHARED_MS_MAX)
        self._census = ReusedScan[Census](clocks.now_ms, shared_ms)
        self._possessions = ReusedScan[Any](clocks.now_ms, shared_ms)
        self._listings = ReusedScan[Pager](clocks.now_ms)
        self._reports = ReusedScan[Reports](clocks.now_ms, shared_ms)
        self._index = ReusedScan[SearchIndex](clocks.now_ms, shared_ms)
        self._long_queues = ReusedScan[RecipeQueue](clocks.now_ms, shared_ms, rest_times=0)
        self._pages = ReusedScan[dict[str, Any]](
            clocks.now_ms, partial(sharing_ms, replica), rest_times=0
        )
        self.chores = self._collect, self._timeline.take_sample
        self._simulator = Simulator(chance)
        self._answers: dict[str, Answer] = {
            "/ensemble": self._ensemble,
            "/znode": self._znode,
            "/search": self._search,
            "/locks": partial(self._shared, self._locks),
            "/login": self._login,
            "/readers": partial(self._shared, self._readers),
            "/sessions": partial(self._shared, self._sessions),
            "/timeline": lambda _query, _who: self._timeline.samples(),
            "/top": self._top,
            "/simulator": lambda query, _who: self._simulator.answer(query),
            "/users": lambda _query, who: self._admitted(who).users(),
        }

    def _collect(self) -> float:
        scans = self._census, self._possessions, self._listings, self._reports, self._index
        for each in (*scans, self._long_queues, self._pages):
            each.expire()
        return self._dates.collect()

    def page(self, request: AdminRequest) -> Page | Generator[None, None, Page] | None:
        """Answer a request at once or in steps; None if it is not for the console."""
        if not f"{request.path}/".startswith(f"{ROOT}/"):
            return None
        place = request.path.removeprefix(ROOT)
        if place in FILES:
            name, content_type = FILES[place]
            return Page(200, content_type, self._read(name), HEADERS)
        if place not in self._answers:
            return self.json_page(
                request, 404, {"error": f"the page {request.path} does not exist: open /console"}
            )
        return self._answer(self._answers[place], request)

    def _answer(self, answer: Answer, request: AdminRequest) -> Generator[None, None, Page]:
        status = 200
        try:
            self.rules.admit_host(request)
            query = dict(parse_qsl(request.query, keep_blank_values=True, errors="strict"))
            found = answer(query, request.authorization)
            if not isinstance(found, dict):
                found = yield from found
        except NotShownError as refused:
            status = refused.status
            found = {"error": str(refused), **refused.details}
        except UnicodeError:
            status = 400
            found = {"error": "the query in the URL is not valid UTF-8: percent-encode it as UTF-8"}
        return self.json_page(request, status, found)

    def json_page(self, request: AdminRequest, status: int, content: dict[str, Any]) -> Page:
        """Return an answer. Each one also says which replica gives it, and what the user may do."""
        is_own = self.rules.is_own(request.host)
        who = request.authorization
        may_edit = is_own and self.rules.is_editor(who, self.user(who))
        anybody_edits = is_own and self.rules.is_open
        common: dict[str, Any] = {
            "replica": self._replica.id,
            "serving": self._replica.serves,
            "is_behind": self._replica.lag.is_behind,
            "stale_ms": self._stale_ms(),
            "has_other_consoles": self._has_other_consoles,
            "has_editors": bool(self.rules.editors),
            "may_edit": may_edit,
            "anybody_edits": anybody_edits,
        }
        if is_own:
            visitor = self.visitor(who)
            common["limited_by"] = self._limit_of(visitor)
            if visitor.access.is_used and visitor.rights.is_super:
                common["has_users"] = True
            # A replica that has dropped its state has forgotten which passwords it verified.
            if (credential := credential_in(who)) is not None and status != UNAVAILABLE:
                common["login"] = verdict_on(self._replica, credential, self.rules.editors)
        headers = HEADERS + REFUSAL_HEADERS.get(status, ())
        return Page(status, JSON, json.dumps(content | common).encode() + b"\n", headers)

    @property
    def _has_other_consoles(self) -> bool:
        return not self._is_of_dev and bool(self._replica.node.membership.others)

    def _reloading(self) -> NotShownError:
        advice = ", or use the console of another replica" * self._has_other_consoles
        return NotShownError(UNAVAILABLE, RELOADING + advice)

    def _stale_ms(self) -> int | None:
        """Return how long ago the replica's state was known to be current; None if it never was."""
        replica = self._replica
        if replica.serves:
            return replica.lag.ms
        if replica.lease.echoed_ms == NEVER:
            return None
        return max(replica.lag.ms, self._clocks.now_ms() - replica.lease.echoed_ms)

    def _login(self, _query: Query, _authorization: bytes) -> dict[str, Any]:
        """Answer with nothing but the common fields, which have the verdict on the login."""
        if self._replica.reload.is_needed:
            raise self._reloading()
        return {}

    def _limit_of(self, visitor: ConsoleVisitor) -> str | None:
        """Name the strictest rule that may hide something from a visitor; None if there is none.

        This must not depend on the tree, or the page's notice would reveal that something is there.
        """
        if visitor.is_confined:
            return "grants"
        if not self._is_admitted(visitor):
            return "require_auth"
        return None if visitor.rights.is_super else "acls"

    def _ensemble(self, _query: Query, _authorization: bytes) -> dict[str, Any]:
        described = ensemble(self._replica, self._status(), self._others)
        return described | {"events": self._timeline.events()}

    def _znode(self, query: Query, authorization: bytes) -> Steps:
        tree = self.tree(authorization)
        path = query.get("path", "")
        try:
            found = yield from self._while_loaded(tree.znode(query, self._listings))
        except NotShownError as refused:
            if refused.status == HTTPStatus.NOT_FOUND:
                refused.details = {"may": permitted_edits(tree, key_of(path))}
            raise
        marks = (each for each in self.forget_marks if each.names(key_of(path)))
        return found | {
            "may": permitted_edits(tree, key_of(path)),
            "forgotten": "data" in found and in_hex(max((each.zxid for each in marks), default=0)),
        }

    @property
    def forget_marks(self) -> Sequence[ForgetMark]:
        """The requests of `coord history forget` that the replica has applied."""
        return self._replica.machine.forget_marks.all

    def _shared(
        self, view: Callable[[Query, bytes], Steps], query: Query, authorization: bytes
    ) -> Steps:
        """Answer once for all visitors who have the same rights and ask the same."""
        visitor = self.visitor(authorization)
        rights = visitor.access, visitor.access.version, visitor.rights.identities
        asked = view, rights, frozenset(each for each in query.items() if each[1])
        return self._while_loaded(self._pages.result(view(query, authorization), asked))

    def _locks(self, query: Query, authorization: bytes) -> Steps:
        tree = self.tree(authorization)
        counted = yield from self._census.result(census(self._replica, self._reader()))
        machine = self._replica.machine
        view = LockView(tree, self._reader(), self._clients(), self._search_index, machine)
        found = yield from view.queues(counted, query)
        return found | {"unlisted": self._others.unlisted}

    def _readers(self, query: Query, authorization: bytes) -> Steps:
        tree = self.tree(authorization)
        reports = yield from self._reports.result(find_reports(self._replica))
        return (yield from readers(tree, reports, query))

    def _reader(self) -> QueueReader:
        store = self._replica.machine.store
        return QueueReader(store, self._dates, self._leaders_time_ms(), self._long_queues)

    def _search_index(self) -> Generator[None, None, SearchIndex]:
        def built() -> Generator[None, None, SearchIndex]:
            roster = yield from self._clients().roster()
            return SearchIndex(roster, (yield from find_labels(self._replica, self._reader())))

        return self._index.result(built())

    def _leaders_time_ms(self) -> int:
        """Return the time by the clock that dates znodes; without a leader, by this host's."""
        if self._replica.serves:
            return self._replica.sessions.leaders_time_ms(self._clocks.now_ms())
        return self._clocks.wall_ms()

    def _sessions(self, query: Query, authorization: bytes) -> Steps:
        visitor = self.visitor(authorization)
        may_see_load = self._measure_for(visitor, rest_ms=sharing_ms(self._replica))
        is_measuring = may_see_load and self._replica.surveys.latest is None
        tree = VisibleTree(self._replica.machine.store, visitor.rights.identities, visitor)
        view = SessionView(
            self._replica,
            tree,
            self._clients(),
            self._search_index,
            is_admitted=self._is_admitted(visitor),
        )
        found = yield from view.sessions(query, self._reader(), self._possessions)
        return found | {"unlisted": self._others.unlisted, "is_measuring": is_measuring}

    def _top(self, _query: Query, authorization: bytes) -> dict[str, Any]:
        visitor = self._admitted(authorization)
        if not self._measure_for(visitor):
            raise NotShownError(403, "access is closed: sign in to see the load of your clients")
        surveys = self._replica.surveys
        return surveys.tables(visitor.rights) | {"is_measured": surveys.latest is not None}

    def _measure_for(self, visitor: ConsoleVisitor, rest_ms: int = 0) -> bool:
        """Request a new measurement of the clients' load, if the visitor may see any results.

        Return whether the visitor may see them. A measurement younger than `rest_ms` suffices.
        """
        is_stranger = visitor.is_confined and not visitor.rights.grantees
        if is_stranger or not self._is_admitted(visitor):
            return False
        latest = self._replica.surveys.latest
        if latest is None or latest.until_ms - KEPT_MS + rest_ms <= self._replica.now_ms:
            self._replica.surveys.ask()
        return True

    def _clients(self) -> ClientFacts:
        return ClientFacts(self._replica, self._others.clients)

    def _search(self, query: Query, authorization: bytes) -> Steps:
        search = TreeSearch(self.tree(authorization), query.get("text", ""), query.get("after", ""))
        search.ask_for(query.get("most", ""))
        yield from self._while_loaded(search.below(query.get("path", "")))
        return search.answer()

    def _while_loaded[T](self, steps: Generator[None, None, T]) -> Generator[None, None, T]:
        """Pass steps on, but stop if the replica drops the tree that they read."""
        machine = self._replica.machine
        with closing(steps):
            while self._replica.machine is machine and not self._replica.reload.is_needed:
                try:
                    next(steps)
                except StopIteration as end:
                    return cast("T", end.value)
                yield
        raise self._reloading()

    def visitor(self, authorization: bytes) -> ConsoleVisitor:
        """Return the visitor for an Authorization header whose password was verified before."""
        return ConsoleVisitor(self._replica.machine, identities_of(self._replica, authorization))

    def user(self, authorization: bytes) -> str:
        """Return the name of the user that an Authorization header authenticates, or ""."""
        identities = identities_of(self._replica, authorization)
        return max((proven_in(each)[0] for each in identities), default="")

    def tree(self, authorization: bytes) -> VisibleTree:
        """Return the tree as this user may read it; raises NotShownError."""
        visitor = self._admitted(authorization)
        return VisibleTree(self._replica.machine.store, visitor.rights.identities, visitor)

    def _is_admitted(self, visitor: ConsoleVisitor) -> bool:
        demanded = self._replica.settings.limits.require_auth
        return not demanded or any(each.scheme in demanded for each in visitor.rights.identities)

    def _admitted(self, authorization: bytes) -> ConsoleVisitor:
        """Return the visitor for a request that reads the replica's state.

        Raise NotShownError if the replica is fetching its state from the leader, or if the visitor
        lacks a login that the setting `require_auth` demands.
        """
        if self._replica.reload.is_needed:
            raise self._reloading()
        visitor = self.visitor(authorization)
        demanded = self._replica.settings.limits.require_auth
        if not self._is_admitted(visitor):
            schemes = " or ".join(sorted(demanded))
            raise NotShownError(
                401, f"this replica requires a login by {schemes} (require_auth): sign in"
            )
        return visitor
