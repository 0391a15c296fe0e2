"""Orders the tasks of one client that want the same lock.

The tasks wait in a *line* inside the process, first come first served; a `Turn` is one task's
position in it. Only the first task joins the lock's queue at the servers. A process therefore has
one znode per lock, however many of its tasks wait. Readers need not wait in the line.

A task that would certainly wait for itself gets an error. If a deadlock is only possible, as when
the holder's child task asks for the same lock, the task waits and a warning names both.
"""

from collections.abc import Iterator
from contextlib import AbstractContextManager

import attrs
import trio

from coord.client import standstill
from coord.client.askers import ASKER, PARENTS, Asker, TrioAsker, note_parent
from coord.client.logs import LibraryLog
from coord.frozen import define

_log = LibraryLog("recipes.lines")


def _warn_of_wait(path: str, holder: Asker, waiter: Asker) -> None:
    if holder.who is waiter.who:
        _log.warning(
            "%s waits for %s behind a block that it has left open itself: it goes on only if"
            " another thread or task leaves that block. Locks are not reentrant",
            waiter.describe(),
            path,
        )
    else:
        _log.warning(
            "%s waits for %s behind %s: if the holder waits for it in turn, neither"
            " goes on. Pass on what the block gives instead of taking it again",
            waiter.describe(),
            path,
            holder.describe(),
        )


@define(eq=False)
class _Line:
    gate: trio.Semaphore = attrs.field(factory=lambda: trio.Semaphore(1))
    """Admits one task at a time, in order of arrival."""
    turns: "list[Turn]" = attrs.field(factory=list)
    by_asker: "dict[int, list[Turn]]" = attrs.field(factory=dict)
    """The same turns by `Asker.key`: thousands of tasks may stand in line."""
    watching: trio.CancelScope | None = None

    async def watch(self, path: str, scope: trio.CancelScope) -> None:
        """Warn, once per holder, if a holder seems to wait for a task behind it."""
        with scope:
            while True:
                before = set(self.turns)
                await trio.sleep(standstill.PATIENCE_SECONDS)
                for holder, waiter in self._waits():
                    if waiter in before and not holder.is_named and holder.may_await(waiter):
                        holder.is_named = True
                        _warn_of_wait(path, holder.asker, waiter.asker)

    def _waits(self) -> "Iterator[tuple[Turn, Turn]]":
        """Yield each pair of a holder and a later turn that waits for it."""
        writers = [each for each in self.turns if each.is_alone]
        for holder in (each for each in self.turns if each.is_through):
            for waiter in self.turns if holder.is_alone else writers:
                if waiter.number > holder.number:
                    yield holder, waiter


@define(eq=False)
class Turn(AbstractContextManager["Turn"]):
    """One task's position in a line, until `leave` or the end of a `with` block."""

    _lines: dict[str, _Line]
    _path: str
    asker: Asker
    is_alone: bool
    number: int
    is_through: bool = False
    """Whether its wait in the line is over. A reader's is over at once."""
    is_named: bool = False
    """Whether the log has said that another task waits for it."""
    parents: tuple[int, ...] = attrs.field(factory=PARENTS.get, init=False)

    def may_await(self, waiter: "Turn") -> bool:
        """Whether this holder may depend on the waiter: it started it, or waits for a thread."""
        return id(self.asker.who) in waiter.parents or self.asker.waits_for_a_thread()

    def __exit__(self, *_exception: object) -> None:
        self.leave()

    def leave(self) -> None:
        """Leave the line, and admit the next task."""
        line = self._lines[self._path]
        if self.is_alone and self.is_through:
            line.gate.release()
        line.turns.remove(self)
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

    async def take(self, path: str, *, alone: bool, wait: bool) -> Turn:
        """Join the line for `path`. With `alone`, wait until earlier turns with `alone` have left.

        Raises RuntimeError when this task would wait for itself. Without `wait`, raises
        trio.WouldBlock instead of waiting.
        """
        asker = ASKER.get(None) or TrioAsker(trio.lowlevel.current_task())
        line = self._lines[path] = self._lines.get(path) or _Line()
        if wait and any(asker.stops(each.asker) for each in line.by_asker.get(asker.key, ())):
            raise RuntimeError(f"this task holds {path} and would wait for itself")
        if wait and line.turns and line.watching is None:
            line.watching = trio.CancelScope()
            trio.lowlevel.spawn_system_task(line.watch, path, line.watching)
        turn = Turn(self._lines, path, asker, alone, line.turns[-1].number + 1 if line.turns else 0)
        line.turns.append(turn)
        line.by_asker.setdefault(asker.key, []).append(turn)
        try:
            if alone and wait:
                await line.gate.acquire()
            elif alone and line.gate.value == 0:
                raise trio.WouldBlock("another task of this client holds it")  # noqa: TRY301
            elif alone:
                line.gate.acquire_nowait()
        except BaseException:
            turn.leave()
            raise
        turn.is_through = True
        note_parent(asker.who)
        return turn
