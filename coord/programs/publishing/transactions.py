"""Writes the edits of `apply` or `revert` as one transaction, or in parts if the user allows that.

A *guard* is a further edit that makes the transaction fail if somebody else has published
meanwhile: see `coord.programs.publishing.applying`. Guards get the room that the edits leave.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, Self

import attrs

from coord.base.frozen import define, frozen
from coord.base.wire.frames import FRAME_BYTES_MAX
from coord.base.wire.numbers import REQUEST_LIMIT
from coord.client import Client, NoAuth, NoNode, OutcomeUnknown, QuotaExceeded, ZooKeeperError
from coord.programs.publishing.advertised import advertised
from coord.programs.publishing.edits import (
    ChangedMeanwhile,
    PublishError,
    RevertedAlready,
    ZnodeEdit,
    commit,
)
from coord.programs.publishing.notes import Note, edit_for, room_for

EDITS_MAX: Final = 19_998
"""The servers take 20,000 operations in a long multi, and a note needs two."""
RAISED_BYTES_MAX: Final = 16 << 20
"""The greatest `request_bytes_max`."""


@define
class Headway:
    """How many edits of a release are written. A command that ends early tells its user."""

    advice: str
    """What to do if the release may be written only in part, or not at all."""
    total: int = 0
    done: int = 0
    in_doubt: int = 0
    """The edits of the transaction whose reply has not come."""

    def __str__(self) -> str:
        if not self.done and not self.in_doubt:
            return "nothing was written"
        if self.done == self.total:
            return "all changes were written"
        if self.in_doubt == self.total:
            return f"the changes may have been written, all or none; {self.advice}"
        first = f"the first {self.done or self.in_doubt:,} of {self.total:,} changes"
        if not self.done:
            return f"{first} may have been written; {self.advice}"
        more = f", and {self.in_doubt:,} more may have been" if self.in_doubt else ""
        return f"{first} were written{more}; {self.advice}"


@frozen
class Transactions:
    """The edits of one release of the subtree at `root`, and the room that they have."""

    root: str
    edits: Sequence[ZnodeEdit]
    note: Note = attrs.field(factory=Note)
    chroot_bytes: int = 0
    """The client prefixes each path with the chroot, which enlarges the request."""
    limit: int = FRAME_BYTES_MAX
    """The bytes that the server takes in one request."""
    why_noted: str = ""
    """If set, the refusal for the case that the note cannot be written."""
    is_compared: bool = False
    """Whether the caller verifies all znodes right before `write`, as `commit` otherwise does."""

    async def with_limit_of(self, zk: Client) -> Self:
        """Ask the server for its limit, if the default one is too low."""
        if self._bytes_needed <= FRAME_BYTES_MAX:
            return self
        return attrs.evolve(self, limit=int(await advertised(zk, REQUEST_LIMIT) or FRAME_BYTES_MAX))

    def _size_of(self, edits: Sequence[ZnodeEdit]) -> int:
        return sum(e.request_bytes + self.chroot_bytes * (1 + e.is_history_only) for e in edits)

    @property
    def _note_bytes(self) -> int:
        return room_for(self.note.message) + 2 * self.chroot_bytes

    @property
    def _bytes_needed(self) -> int:
        return self._size_of(self.edits) + self._note_bytes * (self.note != Note())

    def parts(self) -> list[Sequence[ZnodeEdit]]:
        """Split the edits into as few transactions as possible."""
        edits = self.edits
        if self._bytes_needed <= self.limit and len(edits) <= EDITS_MAX:
            return [edits]
        parts = []
        first, size = 0, self._note_bytes
        for number, edit in enumerate(edits):
            size += self._size_of([edit])
            if number > first and (size > self.limit or number - first == EDITS_MAX):
                parts.append(edits[first:number])
                first, size = number, self._note_bytes + self._size_of([edit])
        return [*parts, edits[first:]]

    def objection(self) -> str:
        """Return why the edits do not fit into one transaction, and what to do; else ""."""
        if len(self.parts()) == 1:
            return ""
        count, size = len(self.edits), self._bytes_needed
        fact = f"the release needs about {size:,} bytes, but a transaction holds {self.limit:,}"
        way = (
            "If the servers are coord 0.19 or later, set `request_bytes_max ="
            f" {min(2 * size, RAISED_BYTES_MAX)}` in each replica's file, and restart the replicas"
            " one by one"
        )
        if count > EDITS_MAX:
            fact = f"the release has {count:,} changes, but a transaction holds {EDITS_MAX:,}"
            way = "Change fewer znodes at once"
        elif size > RAISED_BYTES_MAX:
            way = "Change less at once, because request_bytes_max can be 16 MiB at most"
        return f"{fact}. {way}; or add --in-parts, if readers may take a part of the release"

    def require_one(self) -> None:
        """Raise PublishError unless the edits fit into one transaction."""
        if objection := self.objection():
            raise PublishError(f"nothing was written: {objection}")

    async def write(
        self,
        zk: Client,
        guards: Sequence[ZnodeEdit],
        headway: Headway,
        advance: Callable[[int, int], None] = lambda _done, _total: None,
    ) -> bool:
        """Commit the parts; raises as `commit` does. Return whether the guards covered them all.

        After each transaction, `advance` gets the number of edits done and their total.
        """
        parts = self.parts()
        headway.total = len(self.edits)
        sent = self._fitting(guards, parts[0])
        for number, part in enumerate(parts, 1):
            note = attrs.evolve(self.note, part=number, has_more=number < len(parts))
            headway.in_doubt = len(part)
            try:
                if number == 1:
                    sent = await self._commit_guarded(zk, sent, part, note)
                else:
                    await self._commit(zk, part, note)
            except (ZooKeeperError, ChangedMeanwhile) as error:
                if not isinstance(error, OutcomeUnknown):
                    headway.in_doubt = 0
                error.add_note(str(headway))
                raise
            headway.done, headway.in_doubt = headway.done + len(part), 0
            advance(headway.done, headway.total)
        return len(parts) == 1 and sent == [*guards]

    def _fitting(self, guards: Sequence[ZnodeEdit], edits: Sequence[ZnodeEdit]) -> list[ZnodeEdit]:
        """Return the guards for which a transaction of these edits has room."""
        is_noted = self.note != Note() or len(edits) < len(self.edits)
        room = self.limit - self._size_of(edits) - self._note_bytes * is_noted
        found = []
        for guard in guards:
            if (size := self._size_of([guard])) <= room:
                room -= size
                found.append(guard)
        return found[: EDITS_MAX - len(edits)]

    async def _commit_guarded(
        self, zk: Client, guards: list[ZnodeEdit], edits: Sequence[ZnodeEdit], note: Note
    ) -> list[ZnodeEdit]:
        """Return the guards as they were sent. A user may lack the right to rewrite a parent."""
        try:
            await self._commit(zk, [*guards, *edits], note)
        except NoAuth:
            if all(each.only_checks for each in guards):
                raise
            guards = [attrs.evolve(each, only_checks=True) for each in guards]
            await self._commit(zk, [*guards, *edits], note)
        return guards

    async def _commit(self, zk: Client, edits: Sequence[ZnodeEdit], note: Note) -> None:
        """Commit edits with their note. A note without a message is left out if need be."""
        send = partial(commit, zk, is_compared=self.is_compared and note.part == 1)
        if note != Note():
            noted: list[ZnodeEdit] = []
            try:
                noted = [*edits, await edit_for(zk, note, self.root, edits)]
                if self._size_of(noted) <= self.limit:
                    await send(noted, is_long=self._is_long(noted))
                    return
            except (NoAuth, NoNode, QuotaExceeded) as error:
                if isinstance(error, NoAuth) and any(e.path in error.args for e in noted[:-1]):
                    raise  # the note is not the cause
                if note.message:
                    error.add_note(
                        f"--message needs the rights to create and delete a child of {self.root}"
                    )
                    raise
            if note.message and note.part == 1:
                raise PublishError(
                    "the first transaction has no room for the message: leave out --message"
                )
            if self.why_noted and note.part == 1:
                raise RevertedAlready(self.why_noted)
        await send(edits, is_long=self._is_long(edits))

    def _is_long(self, edits: Sequence[ZnodeEdit]) -> bool:
        return FRAME_BYTES_MAX < self._size_of(edits) <= self.limit
