"""Decides which state of a cache a thread or an asyncio task reads.

In Trio a cache changes only while the reading task waits. The other flavours read it while the
clients' thread changes it. So they read immutable trees, and *keep* one for a while:

1. An event loop keeps a tree until its next turn, so a task sees no change between two awaits.
2. A thread has no such turns. It keeps the tree of a listing, such as `children()`, until it asks
   for the same listing again or waits in this library, for KEPT_SECONDS at most.
3. A slower loop over the listing gets newer data. But for PROMISED_SECONDS it gets each listed
   znode once instead of a KeyError.
"""

import threading
from collections.abc import Callable
from functools import partial
from typing import Any

from coord.base.host.clock import monotonic
from coord.client._base.znodes import Tree
from coord.client._watches.cache import Cache

KEPT_SECONDS = 0.5
PROMISED_SECONDS = 10.0

LISTINGS = frozenset({"children", "__iter__", "keys", "values", "items"})
LOOKUPS = frozenset({"__getitem__", "__contains__", "get", "__len__"})
STATES = frozenset({"snapshot", "zxid", "published"})
VIEWED = LISTINGS | LOOKUPS | STATES
"""The members of `Cache` that a view answers."""


class ThreadWaits(threading.local):
    """Counts the calls of this library in which the current thread has waited."""

    count = 0


WAITS = ThreadWaits()


class CacheView(threading.local):
    """What one thread reads of a cache."""

    def __init__(self, cache: Cache, ask: Callable[[Callable[[], Any]], Any]) -> None:
        """`ask` runs a function in the clients' thread."""
        self._cache = cache
        self._ask = ask
        self._of_turn: tuple[Tree, int] | None = None
        self._loop: Any = None
        self._listed: tuple[Tree, int] | None = None
        self._asked: set[tuple[bool, object]] = set()
        """The paths that were listed (True) or looked up (False) in `_listed`."""
        self._listed_at = 0.0
        self._waits = 0

    def read(self, loop: Any, member: partial[Any]) -> Any:
        """Answer a call of a member of the cache. loop: the caller's event loop, or None."""
        self._cache._calls.loop.refuse_if_aborted()  # noqa: SLF001
        name = member.func.__name__
        arguments = member.args[1:]
        options = member.keywords
        path = arguments[0] if arguments else options.get("path", options.get("key", "/"))
        tree, published = self._for_thread(name, path) if loop is None else self._for_turn(loop)
        if name in STATES:
            latest = self._ask(member) if name == "snapshot" else member()
            if published == self.latest()[1]:
                return latest
            return {"snapshot": tree, "zxid": tree.zxid, "published": published}[name]
        found = getattr(tree, name)(*arguments, **options)
        return list(found) if name in ("keys", "values", "items") else found

    def latest(self) -> tuple[Tree, int]:
        """Return the newest state and its number. Waits only while a state is being published."""
        mirror = self._cache._feed.mirror  # noqa: SLF001
        found: tuple[Tree, int] = mirror.glance() or self._ask(mirror.glance)
        return found

    def _for_turn(self, loop: Any) -> tuple[Tree, int]:
        if self._of_turn is None or self._loop is not loop:
            loop.call_soon(self._end_turn)  # first, so that it precedes all news of later states
            self._of_turn = self.latest()
            self._loop = loop
        return self._of_turn

    def _end_turn(self) -> None:
        self._of_turn = self._loop = None

    def _for_thread(self, name: str, path: object) -> tuple[Tree, int]:
        age = monotonic() - self._listed_at
        if self._waits != WAITS.count or age > PROMISED_SECONDS:
            self._listed = None
            self._waits = WAITS.count
        question = name in LISTINGS, path
        if self._listed is not None:
            is_new = question not in self._asked
            if is_listed := path in self._listed[0]:
                self._asked.add(question)
            if age < KEPT_SECONDS and (is_new or name not in LISTINGS):
                return self._listed
            if name == "__getitem__" and is_new and is_listed and path not in self.latest()[0]:
                return self._listed
        latest = self.latest()
        if name in LISTINGS:
            self._listed = latest
            self._asked = {question}
            self._listed_at = monotonic()
        return latest
