"""Orders the tasks of one client that want the same lock.

The tasks wait in a *line* inside the process, first come first served; a `Turn` is one task's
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
from coord.client._requests.steps import Flag, Run, Steps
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
        self.turns: dict[Turn, None] = {}
        self.waiting: OrderedDict[Turn, Flag] = OrderedDict()
        """The turns that are not through yet, in order of arrival."""
        self.writer: Turn | None = None
        """The turn that is through and alone."""
        self.by_asker: dict[int, list[Turn]] = {}
        """The same turns by `Asker.key`: thousands of tasks may stand in line."""
        self.watching: trio.CancelScope | None = None
        self.notes: dict[str, list[str]] = {}

    def admits(self, turn: "Turn") -> bool:
        """Let a turn through, unless it must wait for the writer; return whether it is through."""
        if self.writer is None or (self.writer.has_joined and not turn.is_alone):
            turn.is_through = True
            self.writer = turn if turn.is_alone else self.writer
        return turn.is_through

    def move_up(self) -> None:
        """Let the first turns through, as far as possible."""
        while self.waiting and self.admits(next(iter(self.waiting))):
            self.waiting.popitem(last=False)[1].set()

    async def watch(self, path: str, scope: trio.CancelScope) -> None:
        """Warn, once per holder, if a holder seems to wait for a task behind it."""
        with scope:
            while True:
                before = set(self.turns)
                await trio.sleep(standstill.PATIENCE_SECONDS)
                for holder, waiter in self._suspects(before):
                    holder.is_named = True
                    _warn_of_wait(path, holder.asker, waiter.asker)

    def _suspects(self, waiters: "set[Turn]") -> "Iterator[tuple[Turn, Turn]]":
        """Yield each holder with a later turn that waits for it, and on which it may depend.

        A holder may depend on a task that it has started, and on any if it waits for a thread.
        """
        # For readers and for writers: the next waiter behind, by each of its parents and by None.
        behind: dict[bool, dict[int | None, Turn]] = {False: {}, True: {}}
        for turn in reversed(self.turns):
            if turn.is_through and not turn.is_named and (later := behind[turn.is_alone]):
                if child := later.get(id(turn.asker.who)):
                    yield turn, child
                elif turn.asker.waits_for_a_thread():
                    yield turn, later[None]
            if turn in waiters:
                keys = dict.fromkeys((None, *turn.parents), turn)
                behind[True].update(keys)
                behind[False].update(keys if turn.is_alone else ())


class Turn:
    """One task's position in a line, until `leave` or the end of a `with` block."""

    def __init__(self, lines: dict[str, _Line], path: str, asker: Asker, *, is_alone: bool) -> None:
        self._lines, self._path = lines, path
        self.asker, self.is_alone = asker, is_alone
        self.is_through = False
        """Whether its wait in the line is over."""
        self.has_joined = False
        """Whether it has its place in the queue at the servers."""
        self.is_named = False
        """Whether the log has said that another task waits for it."""
        self.parents = PARENTS.get()

    @property
    def notes(self) -> dict[str, list[str]]:
        """What the tasks in this line pass on to each other, until the line is empty."""
        return self._lines[self._path].notes

    def joined(self) -> None:
        """Record that it has its place at the servers, and admit the readers behind it."""
        self.has_joined = True
        if (line := self._lines[self._path]).waiting:
            line.move_up()

    def __enter__(self) -> "Turn":
        return self

    def __exit__(self, *_exception: object) -> None:
        self.leave()

    def leave(self) -> None:
        """Leave the line, and admit the next task."""
        line = self._lines[self._path]
        del line.turns[self]
        line.waiting.pop(self, None)
        if line.writer is self:
            line.writer = None
        line.move_up()
        line.by_asker[self.asker.key].remove(self)
        if not line.by_asker[self.asker.key]:
            del line.by_asker[self.asker.key]
        if not line.turns:
            del self._lines[self._path]
            if line.watching is not None:
                line.watching.cancel()


class Lines:
    """The lines of one client, by path. An empty line is removed."""

    def __init__(self) -> None:
        self._lines: dict[str, _Line] = {}

    async def take(self, path: str, *, alone: bool, wait: bool, until: float = math.inf) -> Turn:
        """Join the line for `path`. With `alone`, wait until earlier turns with `alone` have left.

        Raises RuntimeError when this task would wait for itself. Raises WouldBlock instead of
        waiting without `wait`, or beyond the time `until`.
        """
        return await Run(self.taking(path, alone=alone, wait=wait, until=until)).finish()

    def taking(self, path: str, *, alone: bool, wait: bool, until: float) -> Steps[Turn]:
        """Take the steps of `take`."""
        asker = ASKER.get(None) or TrioAsker(trio.lowlevel.current_task())
        line = self._lines[path] = self._lines.get(path) or _Line()
        own = line.by_asker.get(asker.key)
        if wait and own and any(asker.stops(each.asker) for each in own):
            raise RuntimeError(
                f"this thread or task already holds {path} and would wait for itself. Locks are"
                " not reentrant: use the hold that it has"
            )
        if wait and line.turns and line.watching is None:
            line.watching = trio.CancelScope()
            trio.lowlevel.spawn_system_task(line.watch, path, line.watching)
        turn = Turn(self._lines, path, asker, is_alone=alone)
        line.turns[turn] = None
        line.by_asker.setdefault(asker.key, []).append(turn)
        if line.waiting or not line.admits(turn):
            try:
                if wait:
                    admitted = line.waiting[turn] = Flag()
                    yield admitted.until(until)
                if not turn.is_through:
                    raise WouldBlock(  # noqa: TRY301
                        f"another thread or task of this client holds or waits for {path}: try"
                        " later, or pass a longer timeout"
                    )
            except BaseException:
                turn.leave()
                raise
        note_parent(asker.who)
        return turn
