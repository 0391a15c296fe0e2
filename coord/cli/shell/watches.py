"""The shell's watches. Each is a task that prints its events."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Final, Literal

import trio

from coord.cli.shell.output import Output
from coord.client import Client, ClientClosed, Event, Resynced, Znode, ZooKeeperError
from coord.client._watches.watches import ChildrenWatch, Iteration, Watch

Kind = Literal["data", "children", "persistent", "recursive"]

KINDS: Final[tuple[Kind, ...]] = ("children", "data", "persistent", "recursive")
"""Their first letters are the options of `removewatches`."""


class Watches:
    """The active watches, by path and kind."""

    def __init__(self, nursery: trio.Nursery, output: Output) -> None:
        self.are_printed = True
        self._nursery = nursery
        self._output = output
        self._scopes: dict[tuple[str, Kind], trio.CancelScope] = {}
        self._streams: dict[tuple[str, Kind], Iteration[Event | Resynced]] = {}
        """The events of each persistent watch."""
        self._waiters = trio.lowlevel.ParkingLot()
        """The tasks in `wait_until_none`, which wake after each removal."""

    async def read(self, zk: Client, path: str, *, or_creation: bool = False) -> Znode | None:
        """Read a znode, and watch for its next change. `or_creation` watches a missing one too."""
        if (path, "data") in self._scopes:
            return await zk.get(path) if await zk.exists(path) else None
        watch = zk.watch(path)
        state = await anext(watch)
        if state is not None or or_creation:
            self._start(path, "data", lambda: self._wait_for_data(watch, path, state))
        return state

    async def read_children(self, zk: Client, path: str) -> list[str] | None:
        """Read the names of children, and watch them until the next change."""
        if (path, "children") in self._scopes:
            return sorted(await zk.get_children(path))
        watch = zk.watch_children(path)
        names = await anext(watch)
        if names is not None:
            self._start(path, "children", lambda: self._wait_for_children(watch, path))
        return names

    async def add(self, zk: Client, path: str, *, recursive: bool) -> None:
        """Add a persistent watch, which replaces an earlier one on the path."""
        kind: Kind = "recursive" if recursive else "persistent"
        self.remove(path, ("persistent", "recursive"))
        events = zk.events(path, recursive=recursive)
        await anext(events)  # from here on nothing is missed
        self._streams[path, kind] = events

        async def follow() -> None:
            async for event in events:
                if isinstance(event, Resynced):
                    self._tell("Resynced", path)
                else:
                    self._tell(event.kind.name.title().replace("_", ""), event.path, event.zxid)

        self._start(path, kind, follow)

    def remove(self, path: str, kinds: Sequence[Kind]) -> bool:
        """Remove a path's watches of these kinds. Return whether there were any."""
        found = [self._scopes.pop((path, kind)) for kind in kinds if (path, kind) in self._scopes]
        for scope in found:
            scope.cancel()
        for kind in kinds:  # now, not when its task ends: an open stream blocks the other mode
            if events := self._streams.pop((path, kind), None):
                events.stop()
        self._waiters.unpark_all()
        return bool(found)

    def clear(self) -> None:
        """Remove all watches."""
        for path, _kind in list(self._scopes):
            self.remove(path, KINDS)

    async def wait_until_none(self) -> None:
        """Wait until no watch is left."""
        while self._scopes:
            await self._waiters.park()

    def _start(self, path: str, kind: Kind, follow: Callable[[], Awaitable[None]]) -> None:
        scope = self._scopes[path, kind] = trio.CancelScope()

        async def task() -> None:
            with scope:
                try:
                    await follow()
                except ClientClosed:
                    pass  # the watch ends with its session
                except ZooKeeperError as error:
                    name = type(error).__name__
                    self._output.fault(
                        name,
                        f"the watch of {path} has ended with the error {name}: set it again to see"
                        " later changes",
                    )
            if self._scopes.get((path, kind)) is scope:
                self.remove(path, [kind])

        self._nursery.start_soon(task)

    async def _wait_for_data(self, watch: Watch, path: str, before: Znode | None) -> None:
        after = await anext(watch)
        # If the znode was deleted and created again, report the deletion, as ZooKeeper does.
        if after is None or (before is not None and before.stat.czxid != after.stat.czxid):
            self._tell("NodeDeleted", path)
        else:
            self._tell("NodeCreated" if before is None else "NodeDataChanged", path)

    async def _wait_for_children(self, watch: ChildrenWatch, path: str) -> None:
        self._tell("NodeDeleted" if await anext(watch) is None else "NodeChildrenChanged", path)

    def _tell(self, kind: str, path: str, zxid: int = -1) -> None:
        if self.are_printed:
            self._output.event(kind, path, **({"zxid": zxid} if zxid >= 0 else {}))
