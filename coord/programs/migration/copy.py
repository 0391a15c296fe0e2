"""Copies a changing tree from a source ensemble to a target, and keeps the copy up to date.

A *mirror*, an in-memory copy that a recursive watch keeps current, holds consistent states of the
source. The difference between one state and the next is written to the target, including Stats. A
znode's ACL is read when the czxid or aversion in its Stat changes. No watch fires for an ACL
change, so `scan_all` rescans the tree.

Ephemeral znodes are left out until `adopt`, which gives them owners in the target.
"""

from collections.abc import AsyncGenerator, Callable, Collection, Iterable, Mapping
from typing import Final

import attrs
import trio

from coord.base import jute
from coord.base.wire.errors import BadArguments, NoNode, error_for
from coord.base.wire.numbers import EventType, OpCode
from coord.base.wire.records import Acl, StatRecord, is_masked
from coord.base.wire.requests import (
    DeleteRequest,
    GetAclReply,
    GetAclRequest,
    GetDataRequest,
    PlaceRequest,
)
from coord.client import Client, Stat, Znode
from coord.client._base.znodes import parent_of
from coord.client._connection.pipeline import Pending
from coord.client._requests.calls import Calls
from coord.client._watches.feed import Feed
from coord.client._watches.mirror import EVERYTHING
from coord.core.state.passwords import hash_size

AT_ONCE: Final = 1000
PASSES: Final = 10
FEW: Final = 200
"""A backlog below this many operations is copied almost at once."""
_NULL: Final = (-1).to_bytes(4, signed=True)


@attrs.frozen
class KeptAcl:
    """A copied znode's ACL, valid for one incarnation (`czxid`) and one `aversion`."""

    czxid: int
    aversion: int
    acl: tuple[Acl, ...]


class Copy:
    """The copy of the source's tree in the target."""

    def __init__(self, source: Client, target: Client, advance: Callable[[int, int], None]) -> None:
        """`advance` takes the progress of a large transfer."""
        # Raw requests: the client's methods hide null data, and cannot write Stats.
        self._source = source._requests  # noqa: SLF001
        self._target = target._requests  # noqa: SLF001
        self._feed = Feed(self._source, "/", EVERYTHING)
        self._changed: set[str] = set()
        self._feed.mirror.changed = self._changed
        self._missed: set[str] = set()
        """Znodes that were deleted or recreated during their transfer, to be copied again."""
        self._unsent: dict[str, str] = {}
        """Znodes that are too large for a request, with the reason."""
        self._kept: dict[str, KeptAcl] = {}
        self._adopted: list[str] = []
        """The ephemeral znodes that `adopt` has copied, or tried to."""
        self._advance = advance
        self._is_busy = True
        self.zxid = 0
        """The target has all of the source's operations up to this one."""
        self.last_changed: list[str] = []
        """The paths of the last transfer that had any. The caller may clear it."""

    @property
    def znodes(self) -> Mapping[str, Znode]:
        """The source's znodes in the mirror."""
        return self._feed.mirror.nodes.znodes

    @property
    def placed(self) -> Collection[str]:
        """The znodes that were written to the target."""
        return self._kept.keys()

    @property
    def can_count_source(self) -> bool:
        """Whether the source counts its znodes on request, as ZooKeeper does since 3.6."""
        return not self._feed.is_piecemeal

    @property
    def source_zxid(self) -> int:
        """The source's newest known zxid."""
        return self._source.loop.zxid

    @property
    def target_zxid(self) -> int:
        """The target's newest known zxid, which covers everything copied so far."""
        return self._target.loop.zxid

    @property
    def behind(self) -> int:
        """The number of the source's known operations that are not copied yet."""
        is_done = self._feed.mirror.is_current and not (self._changed or self._is_busy)
        return 0 if is_done else max(1, self.source_zxid - self.zxid)

    @property
    def fault(self) -> str:
        """A sentence on the znodes that cannot be copied, or "". Safe in any thread."""
        unsent = self._unsent.copy()
        if not unsent:
            return ""
        path = min(unsent)
        return (
            f"{len(unsent)} znodes cannot be copied, such as {path}: {unsent[path]}. Change or"
            " delete them in the old ensemble"
        )

    async def check_target(self) -> None:
        """Raise Unimplemented if the target is not coord, or NoAuth if it refuses the copy."""
        nothing = PlaceRequest("/zookeeper/", b"", (), b"", 0, 0)
        await self._ask(self._target, [Pending(OpCode.PLACE, nothing)], passes=BadArguments.code)

    async def follow(self) -> None:
        """Copy changes until cancelled."""
        while True:
            await self._feed.advance(self._feed.mirror.published)
            await self.carry_over()

    async def late_changes(self) -> AsyncGenerator[set[str]]:
        """Yield the znodes that clients change in the source from now on, without copying them.

        The source itself deletes ephemeral znodes and emptied containers, and a Stat does not tell
        a container from another parent. So a deletion is reported only for a persistent znode that
        has never had a child.
        """
        zxid = self.zxid
        stats = ((path, znode.stat) for path, znode in self.znodes.items())
        leaves = {path for path, stat in stats if not (stat.ephemeral_owner or stat.cversion)}
        while True:
            changed = {path: self.znodes.get(path) for path in self._changed}
            self._changed.clear()
            seen = self._feed.mirror.published
            yield {
                path
                for path, znode in changed.items()
                if (path in leaves if znode is None else znode.stat.mzxid > zxid)
            }
            await self._feed.advance(seen)

    async def scan_all(self) -> None:
        """Scan all znodes and copy what is new, including ACLs. Clients may keep writing."""
        mirror = self._feed.mirror
        if self.zxid:
            mirror.begin()
            await self._read_until(lambda: mirror.is_visited)
        else:
            while not mirror.is_visited:
                await self._feed.work()
        await self.carry_over()

    async def come_close(self) -> None:
        """Copy recent changes until the backlog is small."""
        mirror = self._feed.mirror
        for _ in range(PASSES):
            seen = mirror.published
            await self._read_until(lambda: mirror.is_current or mirror.published != seen)  # noqa: B023
            await self.carry_over()
            if self.behind < FEW or mirror.published == seen:
                return

    async def _read_until(self, is_done: Callable[[], bool]) -> None:
        """Give up after PASSES: a busy tree may show no consistent state until the relay shuts."""
        last = self._feed.mirror.passes + PASSES
        while not is_done() and self._feed.mirror.passes < last:
            await self._feed.work()

    async def pass_quorum(self) -> None:
        """Wait until the source's server has every write that any server has acknowledged.

        A sync would not do: a leader that has been replaced answers it without asking a quorum. A
        write needs a quorum even to fail. This one's parent is missing too, so that no follower
        refuses it by an ACL.
        """
        nothing = DeleteRequest("/zookeeper/coord-migrate/nothing", -1)
        await self._ask(self._source, [Pending(OpCode.DELETE, nothing)])

    async def catch_up(self, changed_acls: Iterable[str] = ()) -> None:
        """Copy everything that the source's leader has. Clients must have stopped writing.

        `changed_acls` names the znodes whose ACLs have changed, since no watch reports that.
        """
        await self._source.sync()
        for path in changed_acls:
            self._feed.mirror.change(EventType.NODE_DATA_CHANGED, path)
        while not (self._feed.has_watch and self._feed.mirror.is_current):
            await self._feed.work()
        await self.carry_over()

    def owners(self) -> dict[int, str]:
        """Map each session that owns ephemeral znodes to one of them."""
        found = {znode.stat.ephemeral_owner: path for path, znode in self.znodes.items()}
        return {owner: path for owner, path in found.items() if owner}

    def hash_sizes(self) -> set[int]:
        """Return the sizes in bytes of the password hashes in the ACLs."""
        ids = {entry.id for kept in self._kept.values() for entry in kept.acl}
        return {hash_size(who.id or "") for who in ids if who.scheme == "digest"} - {0}

    async def adopt(self, sessions: Mapping[int, int]) -> int:
        """Copy the ephemeral znodes. `sessions` maps their owners to sessions in the target."""
        there = {
            path: znode._replace(
                stat=znode.stat._replace(ephemeral_owner=sessions[znode.stat.ephemeral_owner])
            )
            for path, znode in sorted(self.znodes.items())
            if znode.stat.ephemeral_owner
        }
        self._adopted = [*there]
        await self._read_acls(there)
        await self._place(there)
        await self._place_parents(["/", *there])
        return len(there)

    async def disown(self) -> None:
        """Undo `adopt`: the owners stay with the source."""
        adopted = self._adopted
        self._adopted = []
        await self._delete(adopted)
        for path in adopted:
            self._kept.pop(path, None)
        await self._place_parents(adopted)

    def hidden(self) -> list[str]:
        """Return the znodes that the source does not show in full to this client."""
        names = self._feed.mirror.nodes.names
        parents = [
            path
            for path, znode in self.znodes.items()
            if znode.stat.num_children != len(names.get(path, ())) + (path == "/")
        ]
        masked = [path for path, kept in self._kept.items() if any(map(is_masked, kept.acl))]
        return sorted({*parents, *masked})

    async def carry_over(self) -> None:
        """Write the mirror's changes to the target. Cancellation waits until that is done."""
        self._is_busy = True
        zxid = self._feed.mirror.zxid
        paths = sorted(self._changed)
        self._changed.clear()  # replies add new changes while this method waits
        self.last_changed = paths or self.last_changed
        there = {}
        gone = []
        for path in paths:
            self._unsent.pop(path, None)
            znode = self.znodes.get(path)
            if znode is not None and not znode.stat.ephemeral_owner:
                there[path] = znode
            elif self._kept.pop(path, None) is not None:
                gone.append(path)
        born = [path for path in there if path not in self._kept]
        with trio.CancelScope(shield=True):
            await self._delete(reversed(gone))
            await self._read_acls(there)
            await self._place(there)
            await self._place_parents([*born, *gone])
        self._changed |= self._missed
        self._missed.clear()
        self.zxid = zxid
        self._is_busy = False

    async def _delete(self, paths: Iterable[str]) -> None:
        requests = [Pending(OpCode.DELETE, DeleteRequest(path, -1)) for path in paths]
        await self._ask(self._target, requests)

    async def _place_parents(self, paths: Iterable[str]) -> None:
        """Rewrite the parents, whose Stats changed when these children were created or deleted."""
        parents = dict.fromkeys(map(parent_of, paths))
        known = ((path, self.znodes.get(path)) for path in parents if path in self._kept)
        await self._place({path: znode for path, znode in known if znode is not None})

    async def _read_acls(self, there: Mapping[str, Znode]) -> None:
        """Read the ACLs that are new or changed. A znode that is gone is copied again later."""
        asked = {
            path: Pending(OpCode.GET_ACL, GetAclRequest(path))
            for path, znode in there.items()
            if not self._is_kept(path, znode.stat)
        }
        await self._ask(self._source, [*asked.values()])
        for path, pending in asked.items():
            if pending.error:
                self._missed.add(path)
            else:
                stat = there[path].stat
                told = jute.decode(GetAclReply, pending.reply.body)[0]
                self._kept[path] = KeptAcl(stat.czxid, stat.aversion, told.acl or ())

    def _is_kept(self, path: str, stat: Stat) -> bool:
        kept = self._kept.get(path)
        return kept is not None and (kept.czxid, kept.aversion) == (stat.czxid, stat.aversion)

    async def _place(self, there: Mapping[str, Znode]) -> None:
        nulls = await self._nulls(there)
        asked = {
            path: Pending(OpCode.PLACE, self._placed(path, znode, is_null=path in nulls))
            for path, znode in there.items()
            if path in self._kept
        }
        await self._ask(self._target, [*asked.values()])
        for path, pending in asked.items():
            if pending.error:
                self._missed.add(path)
                del self._kept[path]
            elif pending.error is None:
                try:
                    _ = pending.reply
                except jute.EncodeError as error:
                    self._unsent[path] = str(error)

    async def _nulls(self, there: Mapping[str, Znode]) -> set[str]:
        """Return the empty znodes whose data is null. The mirror cannot tell null from empty."""
        asked = {
            path: Pending(OpCode.GET_DATA, GetDataRequest(path, watch=False))
            for path, znode in there.items()
            if not znode.data
        }
        await self._ask(self._source, [*asked.values()])
        return {
            path
            for path, pending in asked.items()
            if not pending.error and pending.reply.body.startswith(_NULL)
        }

    def _placed(self, path: str, znode: Znode, *, is_null: bool) -> PlaceRequest:
        stat = znode.stat
        return PlaceRequest(
            path=path,
            data=None if is_null else znode.data,
            acl=self._kept[path].acl,
            stat=jute.encode(StatRecord(*stat)),
            creates=(stat.cversion + stat.num_children) % (1 << 32) // 2,
            zxid=self.source_zxid,
        )

    async def _ask(self, calls: Calls, requests: list[Pending], passes: int = NoNode.code) -> None:
        """Send idempotent requests until each has a reply. Raise every error except `passes`."""
        for start in range(0, len(requests), AT_ONCE):
            left = requests[start : start + AT_ONCE]
            while left:
                await calls.exchange_all(left)
                lost = [each for each in left if each.is_lost]
                for each in left:
                    if each.error and not each.is_lost and each.error != passes:
                        raise error_for(each.error, each.path)
                for each in lost:
                    each.renew()
                left = lost
            self._advance(min(start + AT_ONCE, len(requests)), len(requests))
