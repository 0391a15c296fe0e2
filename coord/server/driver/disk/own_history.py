"""Records a replica's history of znode changes, and answers `coord history` from it.

Rules
1. The state machine encodes each change, and a thread appends the changes to segment files a few
   times a second. Checkpoints wait briefly for that, so log replay restores the rest after a crash.
2. A compaction subprocess evicts changes and applies `forget` requests. No query runs meanwhile.
   To keep queries quick, it also runs after a start and then regularly, and merges small batches.
3. An error in the history never stops the replica. Recording pauses, and queries report why.
4. A subprocess answers each query, and the client fetches the answer in pieces. An abandoned query
   is dropped.
5. The replica's loop never touches the history's files, and shares no lock with a thread. If the
   disk hangs, one thread waits for the recording, and one for each of at most QUERIES_MAX queries.
   `UnwrittenChanges` bounds the backlog.
6. Recording pauses unless the whole backlog fits on the volume and leaves twice its reserve free.
"""

import json
import os
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from functools import lru_cache, partial
from itertools import chain
from pathlib import Path
from subprocess import PIPE, CalledProcessError
from typing import Any, Final

import attrs
import trio

from coord.base import jute
from coord.base.frozen import define
from coord.base.wire.errors import BadArguments
from coord.base.wire.records import Id
from coord.base.wire.requests import HistoryRequest
from coord.core.consensus.configuration import Configuration
from coord.core.operations.context import Caller
from coord.core.operations.slices import work_of
from coord.core.replica.replica import Replica
from coord.core.state import record as znode
from coord.core.state.forget_marks import ForgetMark
from coord.core.state.paths import is_path
from coord.core.state.unwritten_changes import ChangeBatch
from coord.server.driver.disk.checkpointer import Checkpointer
from coord.server.driver.disk.history_answers import PIECE_BYTES, HistoryAnswer
from coord.server.history.segments import (
    FLEETING,
    LASTING,
    Removed,
    ShareWriter,
    append,
    older_files_in,
    size_of,
)
from coord.server.history.stored_changes import forget_before_writing
from coord.server.history.tidying import Bounds

CHECK_EVERY_S: Final = 0.25
POLL_S: Final = 0.02
PAUSE_S: Final = 30.0
MERGE_EVERY: Final = 10_000
"""Compaction runs after this many batches: every 40 minutes under steady writes."""
MERGE_BYTES_MIN: Final = 512 << 10
"""A smaller history is read quickly, however small its batches are."""
LOOKUPS_AT_ONCE: Final = 200
QUERIES_MAX: Final = 8
JOBS_MAX: Final = 2
IDLE_S: Final = 10.0
"""A query is dropped if its client asks nothing for this long."""
WRITTEN_WITHIN_S: Final = 30.0
"""A query waits this long for the newest changes. Then it is answered without them."""


def _command(module: str) -> list[str]:
    return [sys.executable, "-P", "-m", f"coord.server.history.{module}"]


def _environment(folder: Path) -> dict[str, str]:
    return {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path), "TMPDIR": str(folder)}


def _texts(marks: list[ForgetMark]) -> list[str]:
    return [jute.encode(each).hex() for each in marks]


class HistoryKeeper:
    """Writes one replica's history."""

    def __init__(
        self,
        folder: Path,
        bytes_max: int,
        checkpointer: Checkpointer,
        replica: Replica,
        complain: Callable[[str], None],
    ) -> None:
        self.folder = folder
        self.replica = replica
        self.jobs = trio.CapacityLimiter(JOBS_MAX)
        self._bounds = Bounds(bytes_max)
        self._checkpointer = checkpointer
        self._complain = complain
        self._fault = ""
        self._taken: list[tuple[ChangeBatch, ChangeBatch]] = []
        """The batches of changes that are being written. They are kept for a retry after an
        error."""
        self._written_index = self._forgotten_zxid = self._older_bytes = 0
        self._unmerged = MERGE_EVERY
        """How many batches were appended since the last compaction. Earlier runs of the replica may
        have left any number, so a compaction is due at the start."""
        self._wake = trio.Event()
        self._is_compacting = False
        self._is_stale = False
        """Whether a compaction has rewritten the files since their sizes were measured."""
        checkpointer.history_index = 0

    def wake_if_behind(self) -> float:
        """Wake the writer if new entries were applied. Return the seconds until the next check."""
        if self._checkpointer.applied_index != self._written_index:
            self._wake.set()
        return CHECK_EVERY_S

    def new_marks(self) -> list[ForgetMark]:
        """Return the `forget` requests that have not been applied to the history files yet."""
        marks = self.replica.machine.forget_marks.all
        return [each for each in marks if each.zxid > self._forgotten_zxid]

    async def wait_until_written(self) -> str:
        """Wait until the history files reflect all entries applied so far.

        Return "" on success, or the reason why the files are still behind.
        """
        index = self._checkpointer.applied_index
        marks = self.new_marks()
        self._wake.set()
        with trio.move_on_after(WRITTEN_WITHIN_S):
            while not self._fault and (  # noqa: ASYNC110 - only queries poll
                self._written_index < index or (marks and self._forgotten_zxid < marks[-1].zxid)
            ):
                await trio.sleep(POLL_S)
            return self._fault
        return "the replica has not written the newest changes to its history yet: try again"

    async def run(self) -> None:
        """Record changes until cancelled. After an error, pause and then retry."""
        while True:
            reason = ""
            try:
                shares = await trio.to_thread.run_sync(self._open)
                async with trio.open_nursery() as nursery:
                    await self._follow(nursery, *shares)
            except* Exception as group:  # noqa: BLE001 - must not stop the replica
                reason = str(group.exceptions[0])
            self._pause(reason)
            await trio.sleep(PAUSE_S)

    def _pause(self, reason: str) -> None:
        self._fault = (
            f"the replica has paused recording its history: {reason}. It resumes by itself once the"
            " cause is gone"
        )
        self._checkpointer.history_index = sys.maxsize
        self._complain(self._fault)

    def _open(self) -> tuple[ShareWriter, ShareWriter]:
        self.folder.mkdir(mode=0o700, exist_ok=True)
        self._older_bytes = size_of(older_files_in(self.folder))
        writer = partial(ShareWriter, self.folder, segment_bytes=self._bounds.segment)
        lasting = writer(LASTING)
        removed = Removed.read(self.folder)
        # Log replay may append a value again that a later `forget` has erased, so that `forget`
        # must be applied again too.
        if removed.forgotten_zxid > lasting.last:
            removed.forgotten_zxid = lasting.last
            removed.write(self.folder)
        self._forgotten_zxid = removed.forgotten_zxid
        return lasting, writer(FLEETING)

    async def _follow(
        self, nursery: trio.Nursery, lasting: ShareWriter, fleeting: ShareWriter
    ) -> None:
        bounds = self._bounds
        unwritten = self.replica.settings.history
        assert unwritten is not None

        def is_full() -> bool:
            return lasting.size + fleeting.size + self._older_bytes > bounds.all

        while True:
            self._wake = trio.Event()
            index = self._checkpointer.applied_index
            marks = self.new_marks()
            if not self._has_room_for(unwritten.size):
                self._pause("the disk is nearly full; free some space on its volume")
                await self._write([], lasting, fleeting)
            elif is_full():
                await self._write([], lasting, fleeting)
                if not is_full():
                    continue
            else:
                is_retry = bool(self._taken)
                self._taken = self._taken or unwritten.take()
                await self._write(self._taken, lasting, fleeting)
                self._unmerged += len(self._taken)
                self._taken = []
                if is_retry:
                    continue
                self._checkpointer.history_index = self._written_index = index
                self._fault = ""
            is_due = marks or self._needs_compaction(lasting, fleeting)
            if is_due and not (self._is_compacting or self._is_stale):
                self._is_compacting = True
                self._unmerged = 0
                sealed = {LASTING: lasting.seal(), FLEETING: fleeting.seal()}
                nursery.start_soon(self._compact, sealed, marks)
            await self._wake.wait()

    def _has_room_for(self, size: int) -> bool:
        """Whether `size` bytes may be written, after the changes that await a retry (rule 6)."""
        size += sum(len(each.changes) for each in chain(*self._taken))
        return self.replica.disk_reserve.data.fits_file(size, reserves=2)

    def _needs_compaction(self, lasting: ShareWriter, fleeting: ShareWriter) -> bool:
        bounds = self._bounds
        if lasting.size > min(bounds.lasting, bounds.lasting_with_older - self._older_bytes):
            return True
        if fleeting.size > bounds.fleeting(lasting.size, self._older_bytes):
            return True
        is_due = self._unmerged >= MERGE_EVERY and lasting.size + fleeting.size > MERGE_BYTES_MIN
        return is_due and self._has_room_for(bounds.segment)  # merging copies a segment

    async def _write(
        self,
        taken: list[tuple[ChangeBatch, ChangeBatch]],
        lasting: ShareWriter,
        fleeting: ShareWriter,
    ) -> None:
        """Append the changes. After a compaction, measure the files first."""
        configuration = self.replica.configuration
        marks = [*self.replica.machine.forget_marks.all]
        ensemble = _ensemble_of(configuration) if configuration else 0
        is_stale = self._is_stale
        self._is_stale = False

        def write() -> None:
            if is_stale:
                lasting.measure()
                fleeting.measure()
                self._older_bytes = size_of(older_files_in(self.folder))
            for each in chain(*taken):
                forget_before_writing(each, marks)
            if append(ensemble, taken, lasting, fleeting):
                self._forgotten_zxid = self._older_bytes = 0

        await trio.to_thread.run_sync(write)

    async def _compact(self, sealed: dict[str, int], marks: list[ForgetMark]) -> None:
        job = {"folder": str(self.folder), "bytes_max": self._bounds.all, "sealed": sealed}
        try:
            async with self._without_queries():
                await trio.run_process(
                    _command("tidying"),
                    stdin=json.dumps(job | {"marks": _texts(marks)}).encode(),
                    capture_stderr=True,
                    env=_environment(self.folder),
                )
        except CalledProcessError as error:
            last_line = error.stderr.decode(errors="replace").strip().rpartition("\n")[2]
            raise OSError(last_line or str(error)) from None
        finally:
            self._is_compacting = False
        self._forgotten_zxid = marks[-1].zxid if marks else self._forgotten_zxid
        self._is_stale = True
        self._wake.set()

    @asynccontextmanager
    async def _without_queries(self) -> AsyncIterator[None]:
        async with AsyncExitStack() as stack:
            for token in range(JOBS_MAX):
                await self.jobs.acquire_on_behalf_of(token)
                stack.callback(self.jobs.release_on_behalf_of, token)
            yield


@lru_cache(1)
def _ensemble_of(configuration: bytes) -> int:
    return Configuration.decode(configuration).ensemble


@define(eq=False)
class _Query:
    asked: tuple[HistoryRequest, tuple[Id, ...]]
    """The request for the first piece, and the caller's identities."""
    scope: trio.CancelScope
    answer: HistoryAnswer | None = None
    has_begun: bool = False
    """Whether the client has received a piece."""


class HistoryQueries:
    """Answers `coord history`: runs each query in a subprocess, and serves the result in chunks."""

    def __init__(self, keeper: HistoryKeeper, nursery: trio.Nursery) -> None:
        self._keeper = keeper
        self._nursery = nursery
        self._queries: dict[int, _Query] = {}
        """Session id -> the session's running query."""

    def piece(self, caller: Caller, request: HistoryRequest) -> bytes | None:
        """Return a piece of the answer, b"" at its end, or None if it is not ready yet."""
        query = self._queries.get(caller.session_id)
        asked = attrs.evolve(request, offset=0), caller.identities
        if not is_path(request.path.encode()):
            raise BadArguments
        if request.offset < 0 or (query is None and request.offset):
            raise BadArguments
        if query is None:
            if len(self._queries) < QUERIES_MAX:
                scope = trio.CancelScope(deadline=trio.current_time() + IDLE_S)
                query = self._queries[caller.session_id] = _Query(asked, scope)
                self._nursery.start_soon(self._serve, caller.session_id, query)
            return None
        if query.scope.cancel_called and not request.offset:
            return None  # the session's previous query is still closing its file
        if query.asked != asked:
            raise BadArguments
        query.scope.deadline = trio.current_time() + IDLE_S
        if query.answer is None:
            return None
        piece = query.answer.piece(request.offset)
        if piece:
            query.has_begun = True
        elif piece is not None:
            query.scope.cancel()
        return piece

    async def _serve(self, session_id: int, query: _Query) -> None:
        try:
            with query.scope:
                job = self._job(query)
                job["lack"] = why_behind = await self._keeper.wait_until_written()
                try:
                    async with self._new_answer(query) as answer:
                        await self._run_job(job, answer)
                        await answer.serve()
                except (OSError, CalledProcessError) as error:
                    if query.has_begun:
                        return  # the client's next request fails, so it uses no partial answer
                    failure = why_behind or (
                        f"the replica cannot read its history: {error}. Try again; if it fails"
                        " again, check the replica's disk and log"
                    )
                    async with self._new_answer(query) as answer:
                        await answer.append(json.dumps({"error": failure}).encode())
                        await answer.serve()
        finally:
            del self._queries[session_id]

    def _new_answer(self, query: _Query) -> HistoryAnswer:
        query.answer = HistoryAnswer(self._keeper.folder, self._keeper.replica.disk_reserve.data)
        return query.answer

    def _job(self, query: _Query) -> dict[str, Any]:
        request, identities = query.asked
        machine = self._keeper.replica.machine
        return {
            "folder": str(self._keeper.folder),
            "request": attrs.asdict(request),
            "who": [(each.scheme, each.id) for each in identities],
            "zxid": machine.zxid,
            "record": (machine.store.get(request.path.encode()) or b"").hex(),
        }

    async def _run_job(self, job: dict[str, Any], answer: HistoryAnswer) -> None:
        environment = _environment(self._keeper.folder)
        async with self._keeper.jobs:
            job["marks"] = _texts(self._keeper.new_marks())
            process = await trio.lowlevel.open_process(
                _command("queries"), stdin=PIPE, stdout=PIPE, env=environment
            )
            assert process.stdio is not None
            try:
                await self._converse(process.stdio, job, answer)
                await process.wait()
            except trio.BrokenResourceError:
                pass  # the subprocess has died; its exit status is checked below
            finally:
                with trio.CancelScope(shield=True):
                    process.terminate()
                    await process.stdio.aclose()
                    await process.wait()
        if process.returncode:
            raise CalledProcessError(process.returncode, "coord.server.history.queries")

    async def _converse(
        self, job: trio.abc.Stream, asked: dict[str, Any], answer: HistoryAnswer
    ) -> None:
        await job.send_all(json.dumps(asked).encode() + b"\n")
        piece = bytearray(await job.receive_some())
        if piece.startswith(b"["):
            while not piece.endswith(b"\n") and (more := await job.receive_some()):
                piece += more
            paths = json.loads(piece) if piece.endswith(b"\n") else []
            await job.send_all(json.dumps(await self._live_acls(paths)).encode() + b"\n")
            piece.clear()
        await answer.append(piece)
        while more := await job.receive_some(PIECE_BYTES):
            await answer.append(more)

    async def _live_acls(self, paths: list[str]) -> tuple[list[str], list[tuple[int, int, int]]]:
        """Look up the current ACLs of the paths, for the query subprocess.

        Return the distinct ACLs, and for each existing znode: (index in `paths`, czxid, index of
        its ACL).
        """
        acls: dict[bytes, int] = {}
        found = []
        work = 0
        for number, path in enumerate(paths):
            if self._keeper.replica.reload.is_needed:
                raise OSError("it is fetching its state from the leader")
            record = self._keeper.replica.machine.store.get(path.encode()) or b""
            if record:
                acl = acls.setdefault(znode.acl_of(record), len(acls))
                found.append((number, znode.czxid_of(record), acl))
            work += work_of(len(record))
            if work >= LOOKUPS_AT_ONCE:
                work = 0
                await trio.lowlevel.checkpoint()
        return [each.hex() for each in acls], found
