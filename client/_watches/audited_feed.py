"""A feed that can tell whether a new ACL has hidden a part of a transaction from its mirror.

A replica counts all changes of ACLs and grants, anywhere in the tree. ZooKeeper does not, so there
only the feed's periodic checks find a hidden change.

1. The feed asks for that count before the first read of a visit, and behind the last read of a
   pass. That costs a request, but no round trip.
2. If the count is the same after a state as before the visit, the state is whole.
3. Otherwise the feed *audits* the state: it compares the Stat of each znode once. Further changes
   of the count do not disturb an audit, so ACLs elsewhere cannot starve a reader.
4. If the audit finds nothing, the count from before it takes the place of that from the visit.
   Otherwise a new visit begins.
"""

from collections.abc import Mapping
from functools import partial
from itertools import batched

from coord.base.lazy import lazy_pattern
from coord.base.wire.connection import Reply
from coord.base.wire.errors import NoNode
from coord.base.wire.numbers import PERMISSIONS_VERSION, OpCode
from coord.base.wire.requests import ExistsRequest
from coord.client._base.znodes import Stat, Znode, read_stat, writing
from coord.client._connection.pipeline import Pending, Pipeline
from coord.client._requests.calls import Calls
from coord.client._session.abilities import ASK_ABILITIES
from coord.client._session.listeners import Change
from coord.client._watches.feed import READS_MAX, Feed
from coord.client._watches.mirror import Sight, is_sequential

_COUNT = lazy_pattern(rf"{PERMISSIONS_VERSION}(\d+\.\d+)")
"""The first two numbers of that version count the changes of ACLs, and of users and grants."""


class AuditedFeed(Feed):
    """Keeps one mirror up to date, and vouches for its states."""

    def __init__(self, calls: Calls, path: str, sight: Sight) -> None:
        self.asks_ahead = False
        """Whether to apply rule 1. A caller that uses `is_whole` sets it before the first read."""
        self._hides = sight.hides
        self._is_new_visit = self._has_news = False
        self._question: Pending | None = None
        self._trusted: str | None = None
        """The count up to which no ACL has hidden anything; None if unknown."""
        self._count: str | None = None
        self._counted_after = -1
        """The mirror's `passes` when `_count` arrived."""
        super().__init__(calls, path, sight)

    async def is_whole(self, znodes: Mapping[str, Znode]) -> bool:
        """Whether no ACL has hidden a change of these znodes of the state that is published now.

        After False, work until the mirror has visited all znodes again.
        """
        era, passes = self.mirror.era, self.mirror.passes
        while self._counted_after < passes and self.mirror.era == era and not self._is_at_zookeeper:
            if self._question is None or self._question.is_settled:
                self._ask(await self._calls.loop.room())
            else:
                await self._question.settled()
        count = self._count
        is_trusted = self._is_at_zookeeper or (count is not None and count == self._trusted)
        # A mirror that is ahead of this state may have read further znodes, which no audit sees.
        covers_all = self.mirror.is_current and self.mirror.passes == passes
        if not is_trusted and await self._passes_audit(znodes, era) and covers_all:
            self._trusted = count
        return self.mirror.era == era

    def push(self, change: Change) -> None:
        """Pass an event to the mirror. Those of locks and reports are not worth a question."""
        super().push(change)
        self._has_news |= not (is_sequential(change.path) or self._hides(change.path))

    def _begin(self) -> None:
        super()._begin()
        self._is_new_visit = self._has_news = True
        self._question = self._trusted = None
        self._counted_after = -1

    async def _send(self) -> None:
        connection = await self._calls.loop.room()
        asks = self.asks_ahead and self.has_watch and not self._is_at_zookeeper
        if asks and self._is_new_visit:
            self._ask(connection, is_first=True)
        self._is_new_visit = False
        self._post_reads(connection)
        if asks and self._has_news and not self.mirror.has_reads and connection.room > 0:
            self._has_news = not self.mirror.is_visited  # a visit has a round for each level
            self._ask(connection)

    def _ask(self, connection: Pipeline, *, is_first: bool = False) -> None:
        then = partial(self._on_count, self.mirror.era, is_first)
        self._question = Pending(OpCode.GET_DATA, ASK_ABILITIES, then)
        connection.post(self._question)

    def _on_count(self, era: int, is_first: bool, reply: Reply) -> None:  # noqa: FBT001
        if era != self.mirror.era:
            return
        self._is_at_zookeeper |= reply.error == NoNode.code
        found = _COUNT.search(reply.body.decode("latin-1"))
        self._count = None if found is None else found[1]
        self._counted_after = self.mirror.passes
        if is_first:
            self._trusted = self._count

    async def _passes_audit(self, znodes: Mapping[str, Znode], era: int) -> bool:
        for paths in batched(znodes, READS_MAX, strict=False):
            if self.mirror.era != era:
                return False
            looks = [
                Pending(OpCode.EXISTS, ExistsRequest(self._full(path), watch=False))
                for path in paths
            ]
            await self._calls.loop.exchange_all(looks)
            if self.mirror.era == era and not all(
                self._explains(path, znodes[path].stat, look)
                for path, look in zip(paths, looks, strict=True)
            ):
                self._begin()
        return self.mirror.era == era

    def _explains(self, path: str, seen: Stat, look: Pending) -> bool:
        """Whether a znode is unchanged, or the mirror has heard of all its changes."""
        if look.error not in (0, NoNode.code):
            return False
        now = None if look.error else read_stat(look.reply.body)
        if now is not None and now.czxid == seen.czxid:
            if writing(now) == writing(seen):
                return True
            if now.aversion != seen.aversion:
                return False  # one change may have been hidden, and a later one told
        return not self.mirror.contradicts(path, now)
