"""Orders the tasks of one client that want the same lock.

The tasks wait in a *line* inside the process, first come first served; a `Position` is one task's
position in it. Only the first task joins the lock's queue at the servers. A process therefore has
one znode per lock, however many of its writers wait. A reader waits in the line only until the
writers ahead of it have joined at the servers.

A task that would certainly wait for itself gets an error. If a deadlock is only possible, as when
the holder's child task asks for the same lock, the task waits and a warning names both.
"""

import math
from collections import OrderedDict
from collections.abc import Iterator

import trio

from coord.client._diagnosis import standstill
from coord.client._diagnosis.logs import LibraryLog
from coord.client._diagnosis.self_deadlock import ASKER, PARENTS, Asker, TrioAsker, note_parent
from coord.client._requests.steps import Flag, Run, Steps, Timers
from coord.client._requests.waiting import WaitOver
from coord.client.errors import WouldBlock

_log = LibraryLog("recipes.lines")


def _warn_of_wait(path: str, holder: Asker, waiter: Asker) -> None:
    if holder.who is waiter.who:
        _log.warning(
            "possible deadlock: %s waits for %s, which it holds itself in a block that it has"
            " left open. Locks are not reentrant: leave that block first, or from another thread"
            " or task",
            waiter.describe(),
            path,
        )
    else:
        _log.warning(
            "possible deadlock: %s waits for %s, which is held by %s. If the holder waits for"
            " this waiter, neither goes on: pass the hold to the waiter instead of acquiring it"
            " again",
            waiter.describe(),
            path,
            holder.describe(),
        )


class _Line:
    def __init__(self) -> None:
        self.positions: dict[Position, None] = {}
        self.waiting: OrderedDict[Position, Flag] = OrderedDict()
        """The positions that are not admitted yet, in order of arrival."""
        self.writer: Position | None = None
        """The position of the admitted task that wants the lock exclusively, if any."""
        self.by_asker: dict[int, list[Position]] = {}
        """The positions indexed by task or thread, to avoid scanning thousands of waiters."""
        self.watching: trio.CancelScope | None = None
        self.notes: dict[str, list[str]] = {}

    def admits(self, position: "Position") -> bool:
        """Admit a position unless it must wait for the writer; return whether it is admitted."""
        if self.writer is None or (self.writer.has_joined and not position.is_alone):
            position.is_through = True
            self.writer = position if position.is_alone else self.writer
        return position.is_through

    def move_up(self) -> None:
        """Admit waiting positions in order, up to the first that must wait for a writer."""
        while self.waiting and self.admits(next(iter(self.waiting))):
            self.waiting.popitem(last=False)[1].set()

    async def watch(self, path: str, scope: trio.CancelScope) -> None:
        """Warn, once per holder, if a holder seems to wait for a task behind it."""
        with scope:
            while True:
                before = set(self.positions)
                await trio.sleep(standstill.PATIENCE_SECONDS)
                for holder, waiter in self._suspects(before):
                    holder.is_named = True
                    _warn_of_wait(path, holder.asker, waiter.asker)

    def _suspects(self, waiters: "set[Position]") -> "Iterator[tuple[Position, Position]]":
        """Yield the pairs of a holder and a waiter that may be deadlocked with each other.

        A holder may depend on a task that it has started, and on any if it waits for a thread.
        """
        # For readers and for writers: the next waiter behind, by each of its parents and by None.
        behind: dict[bool, dict[int | None, Position]] = {False: {}, True: {}}
        for position in reversed(self.positions):
            if (
                position.is_through
                and not position.is_named
                and (later := behind[position.is_alone])
            ):
                if child := later.get(id(position.asker.who)):
                    yield position, child
                elif position.asker.waits_for_a_thread():
                    yield position, later[None]
            if position in waiters:
                keys = dict.fromkeys((None, *position.parents), position)
                behind[True].update(keys)
                behind[False].update(keys if position.is_alone else ())


class Position:
    """One task's position in a line, until `leave` or the end of a `with` block."""

    def __init__(self, lines: dict[str, _Line], path: str, asker: Asker, *, is_alone: bool) -> None:
        self._lines = lines
        self._path = path
        self.asker = asker
        self.is_alone = is_alone
        self.is_through = False
        """Whether its wait in the line is over."""
        self.has_joined = False
        """Whether the task has joined the queue at the servers."""
        self.is_named = False
        """Whether the log has said that another task waits for it."""
        self.parents = PARENTS.get()

    @property
    def notes(self) -> dict[str, list[str]]:
        """What the tasks in this line pass on to each other, until the line is empty."""
        return self._lines[self._path].notes

    def joined(self) -> None:
        """Admit the readers behind this task, which has now joined the queue at the servers."""
        self.has_joined = True
        if (line := self._lines[self._path]).waiting:
            line.move_up()

    def __enter__(self) -> "Position":
        return self

    def __exit__(self, *_exception: object) -> None:
        self.leave()

    def leave(self) -> None:
        """Leave the line, and admit the next task."""
        line = self._lines[self._path]
        del line.positions[self]
        line.waiting.pop(self, None)
        if line.writer is self:
            line.writer = None
        line.move_up()
        line.by_asker[self.asker.key].remove(self)
        if not line.by_asker[self.asker.key]:
            del line.by_asker[self.asker.key]
        if not line.positions:
            del self._lines[self._path]
            if line.watching is not None:
                line.watching.cancel()


class Lines:
    """The lines of one client, by path. An empty line is removed."""

    def __init__(self, timers: Timers) -> None:
        self._timers = timers
        self._lines: dict[str, _Line] = {}

    async def take(
        self, path: str, *, alone: bool, wait: bool, until: float = math.inf
    ) -> Position:
        """Join the line for `path`. With `alone`, wait until earlier tasks with `alone` have left.

        Raises RuntimeError when this task would wait for itself. Raises WouldBlock instead of
        waiting without `wait`, and WaitOver at the time `until`.
        """
        return await Run(self.taking(path, alone=alone, wait=wait, until=until)).finish()

    def taking(self, path: str, *, alone: bool, wait: bool, until: float) -> Steps[Position]:
        """Queue behind this client's other tasks for `path`: the generator form of `take`."""
        asker = ASKER.get(None) or TrioAsker(trio.lowlevel.current_task())
        line = self._lines[path] = self._lines.get(path) or _Line()
        own = line.by_asker.get(asker.key)
        if wait and own and any(asker.stops(each.asker) for each in own):
            raise RuntimeError(
                f"this thread or task already holds {path} and would wait for itself. Locks are"
                " not reentrant: use the hold that it has"
            )
        if wait and line.positions and line.watching is None:
            line.watching = trio.CancelScope()
            trio.lowlevel.spawn_system_task(line.watch, path, line.watching)
        position = Position(self._lines, path, asker, is_alone=alone)
        line.positions[position] = None
        line.by_asker.setdefault(asker.key, []).append(position)
        if line.waiting or not line.admits(position):
            try:
                if not wait:
                    raise WouldBlock(  # noqa: TRY301
                        f"another thread or task of this client holds or waits for {path}: try"
                        " later, or pass a longer timeout"
                    )
                admitted = line.waiting[position] = Flag()
                yield from self._timers.waiting(admitted, until)
                if not position.is_through:
                    raise WaitOver  # noqa: TRY301
            except BaseException:
                position.leave()
                raise
        note_parent(asker.who)
        return position
