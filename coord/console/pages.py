"""Which page of the console answers what.

The page itself is some files of this package. It asks for the rest as JSON, and only while
somebody looks at it. Whatever people wrote travels as text, and stays text in the page; the
browser is told to run and to load nothing but these files.
"""

import json
from collections.abc import Callable, Generator, Mapping
from contextlib import closing
from typing import Any, Final
from urllib.parse import parse_qsl

from coord.console.answers import NotShownError, Steps
from coord.console.contenders import queues
from coord.console.ensemble import Figures, ensemble
from coord.console.search import TreeSearch
from coord.console.sessions import sessions
from coord.console.simulation import Draw
from coord.console.simulator import Simulator
from coord.console.tree import VisibleTree, identities_of
from coord.replica.replica import Replica
from coord.status.admin_pages import JSON, AdminRequest, Page
from coord.status.status import Status

ROOT: Final = "/console"
FILES: Final = {
    "": ("console.html", "text/html; charset=utf-8"),
    "/console.css": ("console.css", "text/css; charset=utf-8"),
    **{
        f"/{name}.js": (f"{name}.js", "text/javascript; charset=utf-8")
        for name in ("console", "drawing", "ensemble", "locks", "sessions", "simulator", "tree")
    },
}
"""By what follows the root: the file, and its content type."""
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
RELOADING: Final = "the state is fetched from the leader anew"

Query = Mapping[str, str]
Answer = Callable[[Query, bytes], dict[str, Any] | Steps]
"""Takes the query, and who asks as the header says."""


class Console:
    """Answers for one replica."""

    def __init__(
        self,
        replica: Replica,
        status: Callable[[], Status],
        others: Callable[[], Mapping[int, Figures]],
        read: Callable[[str], bytes],
        chance: Callable[[int], Draw],
    ) -> None:
        """`others` tells what the other replicas say of themselves; `read` gives a file.

        `chance` makes a source of random numbers from a seed, for the simulator.
        """
        self._replica = replica
        self._status = status
        self._others = others
        self._read = read
        self._simulator = Simulator(chance)
        self._answers: dict[str, Answer] = {
            "/ensemble": self._ensemble,
            "/znode": lambda query, who: self._tree(who).znode(
                query.get("path", ""), query.get("after", "")
            ),
            "/search": self._search,
            "/locks": lambda _query, who: queues(self._status(), self._tree(who)),
            "/sessions": lambda _query, _who: sessions(self._status(), self._timeout_ms),
            "/simulator": lambda query, _who: self._simulator.answer(query),
        }

    def page(self, request: AdminRequest) -> Page | Generator[None, None, Page] | None:
        """Answer what is asked of the console, at once or step by step; None: it is not."""
        if not f"{request.path}/".startswith(f"{ROOT}/"):
            return None
        place = request.path.removeprefix(ROOT)
        if place in FILES:
            name, content_type = FILES[place]
            return Page(200, content_type, self._read(name), HEADERS)
        if place not in self._answers:
            return _json(404, {"error": f"there is no {request.path}"})
        return self._answer(self._answers[place], request)

    def _answer(self, answer: Answer, request: AdminRequest) -> Generator[None, None, Page]:
        status = 200
        try:
            query = dict(parse_qsl(request.query, keep_blank_values=True, errors="strict"))
            found = answer(query, request.authorization)
            if not isinstance(found, dict):
                found = yield from found
        except NotShownError as refused:
            status, found = refused.status, {"error": str(refused)}
        except UnicodeError:
            status, found = 400, {"error": "the query is no UTF-8"}
        return _json(status, {**self._by(), **found})

    def _by(self) -> dict[str, Any]:
        """Who answers; part of every answer."""
        return {
            "replica": self._replica.id,
            "serving": self._replica.serves,
        }

    def _ensemble(self, _query: Query, _authorization: bytes) -> dict[str, Any]:
        return ensemble(self._replica, self._status(), self._others())

    def _search(self, query: Query, authorization: bytes) -> Steps:
        tree, machine = self._tree(authorization), self._replica.machine
        search = TreeSearch(tree, query.get("text", ""), query.get("after", ""))
        with closing(search.below(query.get("path", ""))) as steps:
            for _ in steps:
                yield
                if self._replica.machine is not machine or self._replica.reload.is_needed:
                    raise NotShownError(503, RELOADING)
        return search.answer()

    def _timeout_ms(self, session_id: int) -> int | None:
        session = self._replica.machine.session(session_id)
        return None if session is None else session.timeout_ms

    def _tree(self, authorization: bytes) -> VisibleTree:
        if self._replica.reload.is_needed:
            raise NotShownError(503, RELOADING)
        return VisibleTree(self._replica.machine.store, identities_of(self._replica, authorization))


def _json(status: int, content: dict[str, Any]) -> Page:
    return Page(status, JSON, json.dumps(content).encode() + b"\n", HEADERS)
