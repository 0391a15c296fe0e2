"""The moment in which an ensemble of coord takes over from a ZooKeeper.

Until then all clients work with ZooKeeper, by the relay or past it, and the copy follows. Then, in
this order:

1. Every Stat is looked at once more, while clients go on.
2. The door is shut. What was done before is carried over; nobody can do more.
3. It is opened again, and nothing has happened, if somebody still writes past the door, or owns
   ephemeral znodes and has not come through it: that one would go on with the old ensemble, and
   hold there what another one gets here.
   The same when that, or what follows, takes so long that sessions there might expire.
4. Each owner of ephemeral znodes has a session in the new ensemble, to which they belong.
5. The door leads to the new ensemble.

So each znode, a lock's among them, has one owner at any moment, and keeps it.
"""

from collections.abc import Awaitable, Callable
from contextlib import aclosing, suppress
from typing import Final

import trio

from coord.client import Client, NodeExists, NoNode, State, ZooKeeperError
from coord.client.parallel import for_each
from coord.migration.copy import Copy
from coord.migration.relay import NobodyAnswers, RemoteRelay

QUOTAS: Final = "/zookeeper/quota"
QUIET_S: Final = 0.2
"""For so long nothing may happen at the old ensemble once the door is shut."""
LOOKS: Final = 5
"""So often it is looked whether that is so: sessions that were closing may still end."""
PATHS_NAMED: Final = 5
LATE_PAUSE_S: Final = 2.0
"""Between two lines about writes after the switch."""
STOPPED_S: Final = 30
"""An old ensemble that is away for so long after the switch is not watched any more."""
SHUT_S_MAX: Final = 30.0
"""For so long nobody waits, nor for half the session timeout of anyone who holds something."""


class NotYet(Exception):  # noqa: N818 - says what it is
    """The new ensemble cannot take over; one sentence says why. All is as it was."""


class Bypassed(NotYet):
    """Somebody works with the old ensemble past the door."""

    def __init__(self, sentence: str, owner: int = 0) -> None:
        super().__init__(sentence)
        self.owner = owner
        """The session that holds something there; 0 if it is about writes."""


class WaitOver(Exception):  # noqa: N818 - says what it is
    """Nobody has to wait any longer."""


class Switch:
    """The way there."""

    def __init__(
        self,
        source: Client,
        target: Client,
        copy: Copy,
        door: RemoteRelay,
        say: Callable[[str], None],
    ) -> None:
        """`say` takes a line for the operator."""
        self._source = source
        self._target = target
        self._copy = copy
        self._door = door
        self._say = say
        self._is_late = False
        """Whether the door was opened again before all was done."""

    async def carry_out(self) -> float:
        """Let the new ensemble take over; return how long nobody was served. Raises NotYet."""
        copy, door = self._copy, self._door
        door.take_changed_acls()
        await copy.look()
        if hidden := copy.hidden():
            raise NotYet(
                f"{len(hidden)} znodes are not shown in full, as {hidden[0]}: be the super user of"
                " the old ensemble"
            )
        if copy.fault:
            raise NotYet(copy.fault)
        await copy.come_close()
        began, self._is_late = trio.current_time(), False
        await door.shut()
        try:
            await self._take_over_in_time()
        except Exception as error:
            await door.open(to_target=False)
            if isinstance(error, NotYet):
                await self._undo()
            raise
        await door.open(to_target=True, zxid=copy.target_zxid)
        return trio.current_time() - began

    async def watch_late_writes(self, tell: Callable[[str], Awaitable[None]]) -> None:
        """After the switch, name each znode that is still written to the old ensemble, once.

        A client that writes seldom passes the test for quiet. Returns when that ensemble is gone.
        """

        async def watch() -> None:
            told: set[str] = set()
            async with aclosing(self._copy.late_changes()) as changes:
                async for paths in changes:
                    if late := paths - told:
                        told |= late
                        await tell(
                            f"somebody still writes to the old ensemble: {_written(late)} after the"
                            " switch, and the new ensemble lacks that"
                        )
                        await trio.sleep(LATE_PAUSE_S)

        with suppress(ZooKeeperError, WaitOver):
            await for_each(lambda task: task(), (watch, self._wait_until_stopped))

    async def _wait_until_stopped(self) -> None:
        away_s = 0
        while away_s < STOPPED_S:
            await trio.sleep(1)
            away_s = 0 if self._source.state is State.CONNECTED else away_s + 1
        raise WaitOver

    async def _take_over_in_time(self) -> None:
        with suppress(WaitOver):
            await for_each(lambda task: task(), (self._take_over, self._open_in_time))
        if self._is_late:
            raise NotYet("the new ensemble did not answer in time")

    async def _take_over(self) -> None:
        """Do what has to be done while nobody is served."""
        try:
            await self._wait_until_quiet()
            await self._move_sessions()
        except NobodyAnswers:
            raise NotYet(
                "no server of the new ensemble begins sessions that may own znodes"
            ) from None
        if self._copy.fault:
            raise NotYet(self._copy.fault)
        await self._move_quotas()
        raise WaitOver

    async def _open_in_time(self) -> None:
        """Let clients go on with the old ensemble as long as their sessions live there."""
        known, owners = self._door.sessions, self._copy.owners()
        timeouts_s = [known[owner].timeout_ms / 1000 for owner in owners if owner in known]
        await trio.sleep(min([SHUT_S_MAX, *(timeout_s / 2 for timeout_s in timeouts_s)]))
        self._is_late = True
        await self._door.open(to_target=False)
        self._say("it takes too long: all go on with the old ensemble")
        raise WaitOver

    async def _undo(self) -> None:
        """Take back what was done for a new ensemble that does not take over yet."""
        self._door.forget_moved()
        await self._copy.disown()
        for name in await self._source.get_children(QUOTAS):
            with suppress(NoNode):
                await self._target.delete(f"{QUOTAS}/{name}", recursive=True)

    async def _wait_until_quiet(self) -> None:
        copy = self._copy
        await copy.catch_up(self._door.take_changed_acls())
        changed: set[str] = set()
        for _ in range(LOOKS):
            copy.last_changed = []
            before = copy.source_zxid
            await trio.sleep(QUIET_S)
            await copy.catch_up()
            if copy.source_zxid == before and not copy.behind:
                return
            changed.update(copy.last_changed)
        raise Bypassed(
            f"somebody still writes to the old ensemble past this address: {_written(changed)}"
        )

    async def _move_sessions(self) -> None:
        """Give each owner of ephemeral znodes a session in the new ensemble, and them to it."""
        owners, known = self._copy.owners(), self._door.sessions
        for owner, path in owners.items():
            if owner not in known:
                raise Bypassed(
                    f"the session 0x{owner:x} owns {path}, and has not come through this address,"
                    " or is not connected here now",
                    owner,
                )
        moved: dict[int, int] = {}

        async def move(owner: int) -> None:
            moved[owner] = await self._door.move(owner)

        await for_each(move, owners)
        await self._copy.adopt(moved)

    async def _move_quotas(self) -> None:
        """Make those that there are, which the new ensemble counts by itself."""
        paths = [QUOTAS]
        for path in paths:
            for name in await self._source.get_children(path):
                child = f"{path}/{name}"
                with suppress(NodeExists):
                    await self._target.create(child, (await self._source.get(child)).data)
                paths.append(child)


def _written(paths: set[str]) -> str:
    """Name what was written past the door."""
    if not paths:
        return "no znode's data changed, so it opens sessions, sets ACLs, or its writes fail"
    more = f" and {len(paths) - PATHS_NAMED} more" if len(paths) > PATHS_NAMED else ""
    return f"it changed {', '.join(sorted(paths)[:PATHS_NAMED])}{more}"
