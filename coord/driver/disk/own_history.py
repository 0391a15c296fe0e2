"""Keeps a replica's own history, and answers `coord history` from it.

The history is a followed backup in the data folder: copies of the tree, and the log after each.

Rules

1. The loop only hands over entries and pieces of the tree, a few at a time. A thread writes them.
2. A *generation* is a copy with its log. Each of the two may take a quarter of the limit. Before a
   new generation begins, the oldest ones are removed until there is room for it.
3. The replica's log keeps the entries that the history lacks, up to a quarter of the limit. Beyond
   that the history has a gap, which the next copy ends.
4. A fault of the history never stops the replica. The history pauses, and tells its readers why.
5. A process of its own answers each query, into a file. The client fetches that file piece by
   piece, and a query that it abandons is dropped.
"""

import io
import json
import os
import sys
import tempfile
from collections.abc import Callable
from contextlib import closing
from itertools import islice
from pathlib import Path
from subprocess import CalledProcessError
from typing import IO, Final

import attrs
import trio

from coord import jute
from coord.backups.backup_file import Backup, without_key
from coord.backups.followed_backup import FollowedWriter, GapError, backups_in
from coord.consensus.configuration import Configuration
from coord.driver.disk.checkpointer import Checkpointer
from coord.frozen import define
from coord.operations.context import Caller
from coord.replica.disk_reserve import DiskReserve
from coord.storage.errors import DamagedEntry, DamagedTree, StorageError
from coord.wire.errors import BadArguments
from coord.wire.records import Id
from coord.wire.requests import HistoryRequest

LOOK_EVERY_S: Final = 0.25
CHECKPOINT_POLL_S: Final = 0.02
PAUSE_S: Final = 30.0
PIECE_BYTES: Final = 256 << 10
RESUMED_ENTRIES: Final = 200
"""A thread that computes holds the interpreter, so it reads this many entries at a time: 2 ms."""
RECORD_BYTES: Final = 160
"""What a record takes in a copy, beside its path and data."""
QUERIES_MAX: Final = 8
JOBS_MAX: Final = 2
IDLE_S: Final = 10.0
"""A query is dropped if its client asks nothing for this long."""
WRITTEN_WITHIN_S: Final = 30.0
"""A query waits this long for the newest entries. Then it is answered without them."""


class HistoryKeeper:
    """Writes one replica's history."""

    def __init__(
        self,
        folder: Path,
        bytes_max: int,
        checkpointer: Checkpointer,
        reserve: DiskReserve,
        complain: Callable[[str], None],
    ) -> None:
        self.folder = folder
        self._quarter = bytes_max // 4
        self._checkpointer, self._reserve = checkpointer, reserve
        self._complain = complain
        self._fault = ""
        self._written_index = 0
        """The last entry that the history has; 0 before it has any."""
        self._level_bytes = 0
        """The checkpointer's `applied_bytes` when the history last had all entries."""
        self._wake = trio.Event()

    def wake_if_behind(self) -> float:
        """Wake the task if there are new entries. Return the seconds until the next call."""
        checkpointer = self._checkpointer
        if checkpointer.applied_index != self._written_index:
            self._wake.set()
        is_near = checkpointer.applied_bytes - self._level_bytes < self._quarter
        holds = is_near and not self._fault
        checkpointer.history_index = self._written_index if holds else sys.maxsize
        return LOOK_EVERY_S

    async def lack(self) -> str:
        """Wait until the history has all that is applied now; return why it has not, or ""."""
        index = self._checkpointer.applied_index
        self._wake.set()
        with trio.move_on_after(WRITTEN_WITHIN_S):
            while self._written_index < index and not self._fault:  # noqa: ASYNC110 - it is rare
                await trio.sleep(CHECKPOINT_POLL_S)
            return self._fault
        return "the replica has not written the newest changes to its history yet: try again"

    async def run(self) -> None:
        """Run until cancelled. Only damage of the tree is raised: the replica must repair that."""
        while True:
            try:
                writer = await trio.to_thread.run_sync(self._open)
                with closing(writer):
                    await self._follow(writer)
            except DamagedTree:
                raise
            except (StorageError, OSError) as error:
                await self._pause(str(error))

    async def _pause(self, reason: str) -> None:
        self._fault = (
            f"the replica has paused recording its history: {reason}. It resumes by itself once the"
            " cause is gone"
        )
        self._complain(self._fault)
        await trio.sleep(PAUSE_S)

    def _open(self) -> FollowedWriter:
        return FollowedWriter(self.folder, is_resumed=False)

    async def _follow(self, writer: FollowedWriter) -> None:
        steps = writer.resume()
        while await trio.to_thread.run_sync(lambda: list(islice(steps, RESUMED_ENTRIES))):
            pass
        if writer.newest is None:
            await self._copy_tree(writer, 1)  # the oldest state at hand
            await trio.to_thread.run_sync(writer.go_on_after_newest)
        while True:
            self._wake = trio.Event()
            index, size = self._checkpointer.applied_index, self._checkpointer.applied_bytes
            try:
                await self._append_until(writer, index)
            except (GapError, IndexError, DamagedEntry):
                await self._copy_tree(writer, index)
                await trio.to_thread.run_sync(writer.go_on_after_newest)
            self._written_index, self._level_bytes, self._fault = writer.position.index, size, ""
            await self._wake.wait()

    async def _append_until(self, writer: FollowedWriter, index: int) -> None:
        while True:
            await self._await_room()
            if writer.log_bytes > self._quarter:
                await self._copy_tree(writer, writer.position.index)
            found = self._checkpointer.entries(writer.position.index, PIECE_BYTES)
            configuration = self._checkpointer.configuration
            ensemble = Configuration.decode(configuration).ensemble if configuration else 0
            entries = [jute.encode(without_key(each)) for each in found]
            await trio.to_thread.run_sync(writer.append, ensemble, entries)
            self._written_index = writer.position.index
            if not found or writer.position.index >= index:
                return

    async def _await_room(self) -> None:
        while self._reserve.is_filling:
            await self._pause("the disk is nearly full; free some space")

    async def _copy_tree(self, writer: FollowedWriter, least_index: int) -> None:
        while True:
            await self._await_room()
            backup = self._checkpointer.backup(least_index, None)
            if backup is None:
                await trio.sleep(CHECKPOINT_POLL_S)
                continue
            with closing(backup):
                size = backup.summary.data_bytes + backup.summary.records * RECORD_BYTES
                if size <= self._quarter:
                    await trio.to_thread.run_sync(self._write_copy, writer, backup, size)
                    return
            await self._pause(
                "the tree is larger than a quarter of history_bytes_max; raise history_bytes_max"
            )
            least_index = self._checkpointer.applied_index

    def _write_copy(self, writer: FollowedWriter, backup: Backup, size: int) -> None:
        """Runs in a thread. The tree is read in the loop's thread."""
        kept_max = 3 * self._quarter - size - PIECE_BYTES
        while (count := len(backups_in(self.folder))) > 1 and self._size() > kept_max:
            writer.keep(count - 1)
        with writer.backup() as file:
            while piece := trio.from_thread.run_sync(next, backup, b""):
                file.write(piece)
                trio.from_thread.check_cancelled()

    def _size(self) -> int:
        return sum(each.stat().st_size for each in self.folder.glob("[0-9]*"))


@define(eq=False)
class _Query:
    asked: tuple[HistoryRequest, tuple[Id, ...]]
    """The request for the first piece, and the caller's identities."""
    scope: trio.CancelScope
    answer: IO[bytes] | None = None


class HistoryQueries:
    """Answers the requests of `coord history` at one replica (rule 5)."""

    def __init__(self, keeper: HistoryKeeper, nursery: trio.Nursery) -> None:
        self._keeper, self._nursery = keeper, nursery
        self._queries: dict[int, _Query] = {}
        """By session."""
        self._jobs = trio.CapacityLimiter(JOBS_MAX)

    def piece(self, caller: Caller, request: HistoryRequest) -> bytes | None:
        """Return a piece of the answer, b"" at its end, or None if it is not ready yet."""
        query = self._queries.get(caller.session_id)
        asked = attrs.evolve(request, offset=0), caller.identities
        if request.offset < 0 or (query is None and request.offset):
            raise BadArguments
        if query is None:
            if len(self._queries) < QUERIES_MAX:
                scope = trio.CancelScope(deadline=trio.current_time() + IDLE_S)
                query = self._queries[caller.session_id] = _Query(asked, scope)
                self._nursery.start_soon(self._serve, caller.session_id, query)
            return None
        if query.asked != asked:
            raise BadArguments
        query.scope.deadline = trio.current_time() + IDLE_S
        if query.answer is None:
            return None
        query.answer.seek(min(request.offset, query.answer.seek(0, os.SEEK_END)))
        piece = query.answer.read(PIECE_BYTES)
        if not piece:
            query.scope.cancel()
        return piece

    async def _serve(self, session_id: int, query: _Query) -> None:
        try:
            with query.scope:
                lack = await self._keeper.lack()
                try:
                    with tempfile.TemporaryFile(dir=self._keeper.folder) as file:
                        await self._run_job(query, lack, file)
                        query.answer = file
                        await trio.sleep_forever()
                except (OSError, CalledProcessError) as error:
                    told = {
                        "error": lack
                        or (
                            f"the replica cannot read its history: {error}. Try again; if it fails"
                            " again, check the replica's disk and log"
                        )
                    }
                    query.answer = io.BytesIO(json.dumps(told).encode())
                    await trio.sleep_forever()
        finally:
            del self._queries[session_id]

    async def _run_job(self, query: _Query, lack: str, file: IO[bytes]) -> None:
        (request, identities), folder = query.asked, str(self._keeper.folder)
        who = [(each.scheme, each.id) for each in identities]
        job = {"folder": folder, "request": attrs.asdict(request), "who": who, "lack": lack}
        async with self._jobs:
            await trio.run_process(
                [sys.executable, "-P", "-m", "coord.history.queries"],
                stdin=json.dumps(job).encode(),
                stdout=file,
                env={**os.environ, "PYTHONPATH": os.pathsep.join(sys.path), "TMPDIR": folder},
            )
