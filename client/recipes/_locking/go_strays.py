"""Deletes strays: the znodes that go-zookeeper's Lock ("Go") leaves in the queue of a coord lock.

Go creates its znode, lists the queue, and returns an error because it cannot parse our names. Its
znode stays until its session ends, and blocks everybody. Just deleting that znode is unsafe: Go
never checks that its znode exists. If it listed the queue only after our znodes had gone, it would
take the lock, and nobody would see that.

So we first create the *shield*: a persistent child that Go cannot parse either. A contender (one of
our clients in the queue) creates the shield while its own znode exists, so every listing by Go
fails from the contender's arrival on. The first znode in the queue may hold the lock already, so it
is spared. The shield records the sequence number from which on no znode of Go's can hold the lock.

A Go program whose znode was deleted may still wait for an earlier znode, and then lists the queue
again. The shield is deleted `QUIET_MS` after the last moment at which such a wait could end.

While the shield exists, entering takes two more round trips. New strays block Curator until our
next contender comes. Without a shield, a stray at the head of the queue blocks the lock until its
session ends: it has arrived just as our last contender left, or has queued behind a killed waiter.
"""

import attrs

from coord.client._diagnosis.logs import LibraryLog
from coord.client._requests.calls import Calls
from coord.client.errors import ReplyLost
from coord.client.recipes._locking.layouts import LOCKS
from coord.client.recipes._locking.order import Listing
from coord.client.recipes._locking.places import Place
from coord.client.recipes._writes import multi
from coord.frozen import frozen
from coord.lazy import json
from coord.wire.errors import BadVersion, NodeExists, NoNode, SessionExpired, ZooKeeperError
from coord.wire.locks.names import Contender, is_surely_go, may_be_go
from coord.wire.locks.strays import SHIELD, GoShield, shield_in
from coord.wire.multi import MultiOperation

QUIET_MS = 600_000
"""A Go program that is suspended for this long has lost its session, and with it any lock."""

AT_ONCE = 500
"""The most strays that one transaction deletes."""

_log = LibraryLog("recipes.strays")


def suspects(listing: Listing) -> set[str]:
    """Return the names of the contenders that may turn out to be strays."""
    spared = None if SHIELD in listing.names or not listing.queue else listing.queue[0]
    return {each.name for each in listing.foreign if each != spared and may_be_go(each.name)}


def are_possible(listing: Listing) -> bool:
    """Whether a listing calls for a sweep."""
    return SHIELD in listing.names or any(may_be_go(each.name) for each in listing.foreign)


@frozen
class Sweep:
    """Deletes the strays of one listing."""

    _calls: Calls
    _place: Place
    """A place of ours in that listing. Its znodes make Go fail."""
    _own: Contender
    """Our contender's rank in the queue, even after a stand-in has replaced its znode."""

    async def run(self, listing: Listing) -> bool:
        """Delete strays, also from the listing; return False if the queue must be listed again."""
        queue = sorted({*listing.queue, self._own})
        if SHIELD not in listing.names and not any(may_be_go(each.name) for each in queue[1:]):
            return True
        try:
            gone = await self._sweep(listing.names, queue)
        except (ReplyLost, NoNode, NodeExists, BadVersion):
            return False  # the queue or the shield has changed
        except SessionExpired:
            raise
        except ZooKeeperError as error:
            path = self._calls.user_path(self._place.parent)
            _log.warning(
                "cannot delete the znodes that go-zookeeper's clients have abandoned below %s:"
                " %r. They may block the lock until their sessions end: let this client delete"
                " there, or delete them with `coord unlock`",
                path,
                error,
            )
            return True
        listing.leave_out(set(gone))
        return len(gone) < AT_ONCE

    async def _sweep(self, names: frozenset[str], queue: list[Contender]) -> list[str]:
        """Delete up to `AT_ONCE` strays and return them; create, renew or delete the shield."""
        if queue[0].number < 0:
            return []  # ZooKeeper has run out of numbers, so the order is unknown
        path = self._path(SHIELD)
        found = (
            await self._calls.get(path, session=self._place.session) if SHIELD in names else None
        )
        shield = shield_in(None if found is None else found.data) or GoShield(queue[0].number + 1)
        head = LOCKS["zk"].contenders(names)[0].name
        shield, strays = await self._strays(queue, shield, head)
        # The last ones first: `head` may be a stray, and must exist for the check below.
        strays = strays[-AT_ONCE:]
        first = next(each.name for each in queue if each.name not in strays)
        is_first = self._path(first) == self._place.path
        if not strays and (found is None or not is_first):
            return []
        if not strays and found is not None and shield.is_quiet:
            own = await self._calls.exists(self._path(first), session=self._place.session)
            if own is not None and own.ctime_ms - found.stat.mtime_ms > QUIET_MS:
                await self._commit(multi.delete(path, found.stat.version))
            return []
        data = json.dumps(attrs.asdict(shield) | {"is_quiet": is_first}).encode()
        if found is None:
            write = multi.create(self._calls, path, data)
        else:
            write = multi.set_data(path, data, found.stat.version)
        deletes = (multi.delete(self._path(name)) for name in strays)
        await self._commit(multi.check(self._path(head)), write, *deletes)
        if found is None:
            _log.warning(
                "created %s to keep go-zookeeper's clients out of this lock, because their Lock"
                ' fails beside the layout "coord". To share the lock with them, pass layout="zk"'
                " and delete that znode",
                self._calls.user_path(path),
            )
        return strays

    async def _strays(
        self, queue: list[Contender], shield: GoShield, head: str
    ) -> tuple[GoShield, list[str]]:
        """Return the updated shield, and the strays in order.

        Older coord clients with the layout "zk" ignore the shield, and their names can look like
        Go's. `head` is the first contender that they see. Behind it none of them holds the lock,
        and they rejoin if their znode is deleted, so deleting is safe. The head may be such a
        client with the lock, so it is a stray only if its name or session is surely Go's.
        """
        late = [each.name for each in queue if each.number >= shield.first and may_be_go(each.name)]
        sure = next(filter(is_surely_go, reversed(late)), None)
        if sure and (
            stat := await self._calls.exists(self._path(sure), session=self._place.session)
        ):
            shield = shield.knowing(stat.ephemeral_owner)
        if head in late and not is_surely_go(head):
            stat = await self._calls.exists(self._path(head), session=self._place.session)
            if stat is None or stat.ephemeral_owner not in shield.sessions:
                late.remove(head)
        return shield, late

    async def _commit(self, *operations: MultiOperation) -> None:
        """Apply the writes only if our znodes, which make Go fail, still exist."""
        checks = map(multi.check, self._place.paths)
        await multi.apply(self._calls, *checks, *operations, session=self._place.session)

    def _path(self, name: str) -> str:
        return f"{self._place.parent}/{name}"
