"""Backups that clients take of the tree while it is served: one at a time, piece by piece.

A client asks for each piece, so no more is read than it takes. Meanwhile the tree's file grows, for
LMDB reuses nothing that the backup may still read: see `snapshots` for how much and how long. Who
asks for nothing for a while gives the place up.

Who follows the ensemble goes on behind the backup in the log, of which much may have come while it
was taken. So that is kept, and then until half as much has come again: who has not read it by then
reads hardly faster than others write, and a log that is long takes room for good.
"""

import math
import sys
import time
from collections import deque
from collections.abc import Callable
from typing import Final

import attrs
import trio

from coord import jute
from coord.consensus.configuration import Configuration
from coord.frozen import define
from coord.operations.context import Backups, Caller
from coord.operations.ensemble import is_shown
from coord.state.record import ACL_LENGTH_AT, OPEN_ACL_PREFIXED, OPEN_BODY_AT, acl_of
from coord.storage.backups import Backup, without_key
from coord.storage.errors import DamagedEntry, TransferExpired
from coord.tasks.checkpointer import Checkpointer
from coord.wire.errors import BadArguments, NoAuth, OperationTimeout
from coord.wire.requests import BACKUP_PIECES, EntriesReply

IDLE_S: Final = 10.0
"""After so long without a request the next client has its turn."""
FLUSHED_WITHIN_S: Final = 120.0
"""After so long without a tree to hand out another replica is to be asked: the disk hangs, or the
tree is on its way here. A backup that waits for ever looks to cron as if all was well."""
LOOK_EVERY_S: Final = 1.0
ENTRIES_BYTES: Final = 256 << 10
"""So much of the log goes into one reply, or one entry that is longer."""


@define
class _Running:
    """The backup that is being taken."""

    session_id: int
    least_index: int
    begun_s: float
    asked_s: float
    backup: Backup | None = None
    number: int = -1
    """Of the last piece that was given."""
    pieces: deque[bytes] = attrs.field(factory=lambda: deque(maxlen=BACKUP_PIECES))
    """It and those before it, in case their replies were lost."""
    is_over: bool = False
    """It was the last one."""


class LiveBackups(Backups):
    """The backups of one replica."""

    def __init__(self, checkpointer: Checkpointer, clock: Callable[[], float] = time.time) -> None:
        self._checkpointer = checkpointer
        self._clock = clock
        self._running: _Running | None = None
        self.followed_until_s = 0
        """Up to when who follows has all that was written, since 1970; 0: nobody follows here."""
        self.rehearsed_s = 0
        """When a restore was last rehearsed, as a follower has told, since 1970; 0: none has."""
        self._followed_s = self._fed_s = -math.inf
        """When who follows asked last, and when that was told all there is, or some of it."""
        self._offered = 0, 0
        """The newest entry that there was for who follows, and when that was."""

    def piece(self, caller: Caller, number: int, *, is_super: bool) -> bytes | None:
        """Return the next piece for a client; None: another has its turn, or a flush is due.

        Raises BadArguments when this is not the backup that the client has begun, OperationTimeout
        when that cannot begin here.
        """
        running, now_s = self._running, trio.current_time()
        if running is not None and running.session_id != caller.session_id:
            if not running.is_over:
                return None
            running = self._running = None
        if running is None or (number == 0 and running.number > 0):
            if number != 0:
                raise BadArguments
            self.end()
            running = self._running = _Running(
                caller.session_id, self._checkpointer.applied_index, now_s, now_s
            )
        running.asked_s = now_s
        if running.backup is None:
            running.backup = self._begun(caller, running.least_index, is_super=is_super)
            if running.backup is None:
                self._wait_for_flush(running)
                return None
        if number == running.number + 1 and not running.is_over:
            self._read(running)
        back = running.number - number
        if not 0 <= back < len(running.pieces):
            raise BadArguments
        return running.pieces[-1 - back]

    def entries(self, after: int, rehearsed_s: int = 0) -> EntriesReply:
        """Return the next applied entries of the log; raises BadArguments when they are gone.

        And OperationTimeout when the disk does not take them: then another replica has them.
        """
        try:
            found = self._checkpointer.entries(after, ENTRIES_BYTES)
        except (IndexError, DamagedEntry):
            raise BadArguments from None
        before_s, self._followed_s = self._followed_s, trio.current_time()
        lacks_nothing = found or after >= self._checkpointer.applied_index
        if lacks_nothing or self._followed_s - before_s > IDLE_S:
            self._fed_s = self._followed_s
        elif self._followed_s - self._fed_s > FLUSHED_WITHIN_S:
            raise OperationTimeout
        self._note_follower(after)
        self.rehearsed_s = rehearsed_s or self.rehearsed_s
        configuration = self._checkpointer.configuration
        ensemble = Configuration.decode(configuration).ensemble if configuration else 0
        return EntriesReply(ensemble, tuple(jute.encode(without_key(entry)) for entry in found))

    def _note_follower(self, after: int) -> None:
        """Who asks for what comes after an entry has stored all up to there.

        That is not all where the disk hangs: then more was applied than can be read here.
        """
        offered, offered_s = self._offered
        newest = self._checkpointer.applied_index
        if offered <= after <= newest:
            self.followed_until_s = offered_s
            self._offered = newest, int(self._clock())

    def end(self) -> None:
        """Let go of the tree."""
        running, self._running = self._running, None
        if running is not None and running.backup is not None:
            running.backup.close()
            if not running.is_over:
                self._checkpointer.need_log(0, 0)

    def look(self) -> float:
        """End what nobody goes on with; a chore."""
        running = self._running
        if running is not None and trio.current_time() - running.asked_s > IDLE_S:
            self.end()
        return LOOK_EVERY_S

    def _begun(self, caller: Caller, least_index: int, *, is_super: bool) -> Backup | None:
        def look(record: bytes) -> None:
            if record[ACL_LENGTH_AT:OPEN_BODY_AT] == OPEN_ACL_PREFIXED:
                return
            if not is_shown(acl_of(record), caller.identities):
                raise NoAuth

        begun = self._checkpointer.backup(least_index, None if is_super else look)
        if begun is not None:
            self._checkpointer.need_log(least_index, sys.maxsize)
        return begun

    def _wait_for_flush(self, running: _Running) -> None:
        """Raise OperationTimeout when there should be a tree by now."""
        if self._checkpointer.is_scrubbing:  # a large one, just after a start
            running.begun_s = running.asked_s
        if running.asked_s - running.begun_s > FLUSHED_WITHIN_S:
            self.end()
            raise OperationTimeout

    def _read(self, running: _Running) -> None:
        assert running.backup is not None
        try:
            running.pieces.append(next(running.backup))
        except (StopIteration, TransferExpired) as error:
            if isinstance(error, TransferExpired):
                self._checkpointer.tell(f"a backup has ended: {error}")
            self.end()
            raise BadArguments from None
        except NoAuth:
            self.end()
            raise
        running.number += 1
        if running.backup.is_over:
            running.is_over = True
            running.backup.close()
            since, applied = running.least_index, self._checkpointer.applied_index
            self._checkpointer.need_log(since, applied + (applied - since) // 2)
