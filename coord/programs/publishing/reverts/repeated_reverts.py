"""Keeps a plain `revert` from undoing a revert, which would bring the bad release back.

Users repeat a command after a lost connection or Ctrl-C, and two operators may answer one alert. So
a revert says in its note that it is one. Two cases need more:

1. The revert of a larger tree has its note in an ancestor.
2. A user who may not create a child of the root writes no note. That user's revert is refused if
   the last release has restored an earlier state.
"""

from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress

from coord.client import Client, NoAuth
from coord.client._base.znodes import parent_of
from coord.programs.publishing.notes import Note
from coord.programs.publishing.reverts.releases import Write, restores_earlier_state, writes_in
from coord.server.backups.replay import WantedState
from coord.server.history.reading import NoSuchVersion, ZnodeHistory


def require_no_revert(path: str, note: Note, before: int) -> None:
    """Raise NoSuchVersion if the last release, which follows the zxid `before`, is a revert."""
    if note.reverts_to is not None and note.has_more:
        raise NoSuchVersion(
            f"the last release of {path} is a revert that was interrupted; nothing was written. To"
            f" finish it, add --to {note.reverts_to:#x}"
        )
    if note.reverts_to is not None:
        raise NoSuchVersion(
            f"the last release of {path} is a revert already; nothing was written."
            f" {_to_undo(before)}"
        )


def suspicion(path: str, before: int) -> str:
    """Return the refusal of case 2."""
    return (
        f"the last release of {path} has restored an earlier state, so it may be a revert already;"
        f" nothing was written. {_to_undo(before)}"
    )


def _to_undo(before: int) -> str:
    return f"To bring back what it has undone, add --to {before:#x}"


def possible_revert(past: ZnodeHistory) -> Write | None:
    """Return the last transaction if it has no note, and looks like a revert."""
    writes = writes_in(past)
    return writes[-1] if restores_earlier_state(writes) and writes[-1].note == Note() else None


async def ancestors_touched(zk: Client, path: str, zxid: int) -> list[str]:
    """Return the ancestors whose children have changed since a zxid, as by a note (case 1)."""
    found = []
    with suppress(NoAuth):  # its history is closed too
        while path != "/":
            path = parent_of(path)
            if (stat := await zk.exists(path)) and stat.pzxid >= zxid:
                found.append(path)
    return found


async def note_above(
    ancestors: Iterable[str], zxid: int, read: Callable[..., Awaitable[ZnodeHistory]]
) -> Note:
    """Return a transaction's note. `read(path=, since=, until=)` returns a subtree's history."""
    bound = WantedState(zxid=zxid)
    with suppress(NoAuth):
        for path in ancestors:
            for write in writes_in(await read(path=path, since=bound, until=bound)):
                if write.note != Note():
                    return write.note
    return Note()
