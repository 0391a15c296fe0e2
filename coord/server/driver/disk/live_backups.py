"""Serves backups of the live tree to clients: one backup at a time, piece by piece.

The client requests each piece, so the replica never reads ahead. The tree's file grows meanwhile,
because LMDB reuses no page that the backup may still read; `snapshots` limits that growth.

The client of a followed backup (`coord backup --follow`) copies the tree, then keeps reading log
entries. If N entries were written during the copy, the replica keeps them until it has applied N/2
more, and no longer, because the log's file never shrinks. A client that needs more time is barely
faster than the writers.
"""

import math
import sys
import time
from collections import deque
from collections.abc import Callable
from typing import Final

import attrs
import trio

from coord.base import jute
from coord.base.frozen import define
from coord.base.wire.errors import BadArguments, NoAuth, OperationTimeout
from coord.base.wire.requests import BACKUP_PIECES, EntriesReply, HistoryRequest
from coord.core.consensus.configuration import Configuration
from coord.core.operations.context import Backups, Caller
from coord.core.operations.ensemble import is_shown
from coord.core.state.record import ACL_LENGTH_AT, OPEN_ACL_PREFIXED, OPEN_BODY_AT, acl_of
from coord.server.backups.backup_file import Backup, without_key
from coord.server.driver.disk.checkpointer import Checkpointer
from coord.server.storage.errors import DamagedEntry, TransferExpired

IDLE_S: Final = 10.0
"""A backup is closed if its client requests nothing for this long."""
DATA_WITHIN_S: Final = 120.0
"""After this long without data to serve, the client must try another replica: the disk hangs, or a
snapshot is still arriving. Cron would never report a backup that waits for ever."""
UNCOPIED_STANDS_S: Final = 2.0
"""For this long, a few polls, a report of a failing hook stands against lower ones. Otherwise a
second followed backup with a working hook would hide it."""
LOOK_EVERY_S: Final = 1.0
ENTRIES_BYTES: Final = 256 << 10
"""The most log bytes in one reply, unless a single entry is longer."""


@define
class _Running:
    session_id: int
    least_index: int
    begun_s: float
    asked_s: float
    backup: Backup | None = None
    number: int = -1
    """The number of the last piece that was read."""
    pieces: deque[bytes] = attrs.field(factory=lambda: deque(maxlen=BACKUP_PIECES))
    """The newest pieces, kept in case their replies were lost."""
    is_over: bool = False


class LiveBackups(Backups):
    """Serves a replica's backups, and the log entries for followed backups."""

    def __init__(self, checkpointer: Checkpointer, clock: Callable[[], float] = time.time) -> None:
        self._checkpointer = checkpointer
        self._clock = clock
        self._running: _Running | None = None
        self.history_piece: Callable[[Caller, HistoryRequest], bytes | None] = super().history
        """Replaced if the replica keeps a history."""
        self.followed_until_s = 0
        """The Unix time up to which the followed backup is complete; 0: none reads from here."""
        self.rehearsed_s = 0
        """The Unix time of that backup's last trial restore; 0: none was reported."""
        self._uncopied = 0, -math.inf
        """How long a followed backup's hook or full backups had failed, and when it said so."""
        self._followed_s = self._fed_s = -math.inf
        """When the followed backup last asked, and when it last got entries or lacked none."""
        self._offered = 0, 0
        """The index that the followed backup must reach next, and the Unix time at which that index
        was the newest."""

    @property
    def uncopied_s(self) -> int:
        """How long the followed backup's hook or full backups have failed; 0 once it has left."""
        seconds, reported_s = self._uncopied
        return seconds if seconds and trio.current_time() - reported_s <= IDLE_S else 0

    def piece(self, caller: Caller, number: int, *, is_super: bool) -> bytes | None:
        """Return a piece; None while another client's backup runs or a checkpoint is awaited.

        Raises BadArguments if the piece belongs to no running backup of this client, and
        OperationTimeout if no backup can begin here.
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
                self._await_checkpoint(running)
                return None
        if number == running.number + 1 and not running.is_over:
            self._read(running)
        back = running.number - number
        if not 0 <= back < len(running.pieces):
            raise BadArguments
        return running.pieces[-1 - back]

    def entries(self, after: int, rehearsed_s: int = 0, uncopied_s: int = 0) -> EntriesReply:
        """Return the next applied entries; raises BadArguments if they are trimmed or damaged.

        Raises OperationTimeout if the disk does not store them, so the client tries another
        replica.
        """
        self._note_hook(uncopied_s)  # first, because a backup that lags may get only errors
        try:
            found = self._checkpointer.entries(after, ENTRIES_BYTES)
        except IndexError, DamagedEntry:
            raise BadArguments from None
        before_s, self._followed_s = self._followed_s, trio.current_time()
        lacks_nothing = found or after >= self._checkpointer.applied_index
        if lacks_nothing or self._followed_s - before_s > IDLE_S:
            self._fed_s = self._followed_s
        elif self._followed_s - self._fed_s > DATA_WITHIN_S:
            raise OperationTimeout
        self._note_follower(after)
        self.rehearsed_s = rehearsed_s or self.rehearsed_s
        configuration = self._checkpointer.configuration
        ensemble = Configuration.decode(configuration).ensemble if configuration else 0
        return EntriesReply(ensemble, tuple(jute.encode(without_key(entry)) for entry in found))

    def history(self, caller: Caller, request: HistoryRequest) -> bytes | None:
        """Return a piece of the replica's own history; raises Unimplemented if it keeps none."""
        return self.history_piece(caller, request)

    def _note_hook(self, uncopied_s: int) -> None:
        seconds, reported_s = self._uncopied
        now_s = trio.current_time()
        if uncopied_s >= seconds or now_s - reported_s > UNCOPIED_STANDS_S:
            self._uncopied = uncopied_s, now_s

    def _note_follower(self, after: int) -> None:
        """Record the followed backup's progress: it has stored all entries up to `after`.

        Its next target is the applied index, not the log's end, which lags if the disk hangs.
        """
        offered, offered_s = self._offered
        newest = self._checkpointer.applied_index
        if offered <= after <= newest:
            self.followed_until_s = offered_s
            self._offered = newest, int(self._clock())

    def end(self) -> None:
        """Close the running backup, if any."""
        running, self._running = self._running, None
        if running is not None and running.backup is not None:
            running.backup.close()
            if not running.is_over:
                self._checkpointer.need_log(0, 0)

    def close_abandoned(self) -> float:
        """Close a backup that its client has abandoned. Return the seconds until the next call."""
        running = self._running
        if running is not None and trio.current_time() - running.asked_s > IDLE_S:
            self.end()
        return LOOK_EVERY_S

    def _begun(self, caller: Caller, least_index: int, *, is_super: bool) -> Backup | None:
        def check_record(record: bytes) -> None:
            if record[ACL_LENGTH_AT:OPEN_BODY_AT] == OPEN_ACL_PREFIXED:
                return
            if not is_shown(acl_of(record), caller.identities):
                raise NoAuth

        begun = self._checkpointer.backup(least_index, None if is_super else check_record)
        if begun is not None:
            self._checkpointer.need_log(least_index, sys.maxsize)
        return begun

    def _await_checkpoint(self, running: _Running) -> None:
        if self._checkpointer.is_scrubbing:  # the tree's check after a start delays checkpoints
            running.begun_s = running.asked_s
        if running.asked_s - running.begun_s > DATA_WITHIN_S:
            self.end()
            raise OperationTimeout

    def _read(self, running: _Running) -> None:
        assert running.backup is not None
        try:
            running.pieces.append(next(running.backup))
        except (StopIteration, TransferExpired) as error:
            if isinstance(error, TransferExpired):
                self._checkpointer.tell(
                    f"a backup from this replica was aborted: {error}. Take it again"
                )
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
