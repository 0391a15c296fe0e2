"""An *own znode* is a znode by which this client waits or holds. Variables call it `own`.

Its record, an `OwnZnode`, knows how to find and delete it. The `janitor` decides when, and retries.
"""

from contextlib import suppress
from enum import Enum, auto

import trio
from mypy_extensions import mypyc_attr

from coord.base.wire.errors import NoNode
from coord.client._base.session import Session
from coord.client._base.znodes import Znode
from coord.client._connection.pipeline import Pending
from coord.client._locks.queue.local_waiters import LocalWaiter
from coord.client._locks.queue.presence import Presence
from coord.client._requests.calls import Calls
from coord.client._znodes import multi


class Existence(Enum):
    """What the client knows about the create of an own znode. It only moves down this list.

    The janitor tries to delete the znode in each state. The state decides what a refusal means.
    """

    NOT_CREATED = auto()
    """The recipe has seen no create succeed. A broken connection may still have hidden one, so
    the janitor also looks at `OwnZnode.detached`."""
    UNKNOWN = auto()
    """A create's reply may be lost or unread, so the znode may exist unseen."""
    CREATED = auto()
    """A reply has shown the znode. `OwnZnode.presence` knows whether it was deleted since."""


@mypyc_attr(allow_interpreted_subclasses=True)
class OwnZnode:
    """A znode by which this client waits for something or holds it. It may not exist yet."""

    def __init__(
        self, session: Session, parent: str, marker: str, path: str = "", *, is_owned: bool = True
    ) -> None:
        self.session = session
        self.parent = parent
        self.marker = marker
        """A random id in its name, by which the client finds it after a lost reply."""
        self.path = path
        """Empty until the servers' sequence number is known."""
        self.twins: tuple[str, ...] = ()
        """The znodes by which other libraries see it. They are created and deleted with it."""
        self.is_owned = is_owned
        """Whether the session owns it: the znode is ephemeral."""
        self.token = 0
        """The zxid at which the znode was created: greater than that of every earlier one."""
        self.existence = Existence.NOT_CREATED
        self.detached = session.detached
        """Set once the connection at its start has ended, which may lose a reply too."""
        self.waiter: LocalWaiter | None = None
        """Keeps this client's other tasks from the same lock until the release."""
        self.reports_to: LocalWaiter | None = None
        """The local waiter that learns how the body has ended. A permit has that of its door."""
        self.presence = Presence()
        """Knows whether somebody else has deleted it, once it is watched."""
        self.is_unwanted = False
        """Whether its release has begun. A hold then reports that it has ended."""
        self.is_done = False
        """Whether the release has ended: the znode is gone, or the client has stopped retrying."""
        self.was_missing = False
        """Whether the znode was already missing when the release tried to delete it."""
        self._done: trio.Event | None = None

    @property
    def name(self) -> str:
        """The znode's name."""
        return self.path.rpartition("/")[2]

    @property
    def paths(self) -> tuple[str, ...]:
        """The znode and its twins."""
        return self.path, *self.twins

    def note_unseen_reply(self) -> None:
        """Go from NOT_CREATED to UNKNOWN."""
        if self.existence is Existence.NOT_CREATED:
            self.existence = Existence.UNKNOWN

    def note_created(self) -> None:
        """Go to CREATED."""
        self.existence = Existence.CREATED

    def keep_waiter(self, waiter: LocalWaiter) -> None:
        """Keep the task in the client's local queue until the release."""
        self.waiter = waiter
        if waiter.is_writer and waiter.has_followed:
            self.reports_to = waiter

    def leave_local_queue(self) -> None:
        """Admit this client's next task that wants the same lock."""
        if self.waiter is not None:
            self.waiter.leave()
            self.waiter = None

    def finish(self) -> None:
        """End the release: stop watching the znode, and wake the tasks that wait in `done`."""
        self.presence.close()
        self.is_done = True
        if self._done is not None:
            self._done.set()

    async def done(self) -> None:
        """Wait until the znode is deleted, or the client has stopped retrying the delete."""
        if self.is_done:
            await trio.lowlevel.checkpoint()
        else:
            if self._done is None:
                self._done = trio.Event()
            await self._done.wait()

    def leftover(self) -> OwnZnode | None:
        """Return what to delete later, after a refused release; None if that could do harm."""
        return self

    def usual_delete(self) -> Pending | None:
        """Return a single request that usually deletes the znode; None to use `take_away`."""
        return None

    async def take_away(self, calls: Calls) -> None:
        """Delete the znode and its copies for other libraries; raise NoNode if it is missing."""
        path = self.path or await self.find(calls)
        if not path:
            return
        if not self.twins:
            await calls.delete(path, session=self.session)
            return
        paths = (path, *self.twins)
        with suppress(NoNode):
            await multi.apply(calls, *map(multi.delete, paths), session=self.session)
            return
        for each in paths:  # somebody has deleted one of them
            with suppress(NoNode):
                await calls.delete(each, session=self.session)
        raise NoNode(path)

    async def find(self, calls: Calls) -> str:
        """Find the znode by its marker, and note its twins; return "" if it does not exist."""
        await calls.sync(self.session)
        found = [f"{self.parent}/{name}" for name in await self._marked(calls)]
        found.sort(key=lambda path: path[-10:])  # the znode was created before its twins
        self.twins = tuple(dict.fromkeys((*self.twins, *found[1:])))
        return found[0] if found else ""

    async def _marked(self, calls: Calls) -> list[str]:
        names = await calls.names(self.parent, self.session)
        return [name for name in names if self.marker in name]


@mypyc_attr(allow_interpreted_subclasses=True)
class SharedName(OwnZnode):
    """An own znode whose path other clients use too, so only its content shows whose it is."""

    def is_ours(self, znode: Znode) -> bool:
        """Whether this client wrote the znode: by default, whether its data is the marker."""
        return znode.data == self.marker.encode()

    async def take_away(self, calls: Calls) -> None:
        """Delete the znode; raise NoNode when it is missing or another client's."""
        session = self.session if self.is_owned else None
        await calls.sync(session)
        znode = await calls.get(self.path, session=session)
        if not self.is_ours(znode):
            raise NoNode(self.path)
        await calls.delete(self.path, znode.stat.version, session)


class OwnedName(OwnZnode):
    """An own znode whose path other sessions use too, so only its owner shows whose it is."""

    def __init__(self, session: Session, path: str, in_use: set[str]) -> None:
        """`in_use` has the paths of the client's open blocks, which adopt such a znode."""
        parent, _, name = path.rpartition("/")
        OwnZnode.__init__(self, session, parent, name, path)
        self._in_use = in_use

    async def take_away(self, calls: Calls) -> None:
        """Delete it; raise NoNode when it is missing, another session's, or adopted."""
        await calls.sync(self.session)
        stat = await calls.exists(self.path, session=self.session)
        if stat is None or stat.ephemeral_owner != self.session.id or self.path in self._in_use:
            raise NoNode(self.path)
        self.note_created()
        await calls.delete(self.path, session=self.session)
