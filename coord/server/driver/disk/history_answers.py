"""Holds the answer to a history query while its client fetches it in pieces.

Rules
1. The replica's loop serves pieces only from a buffer in memory. A thread does all that can touch
   the disk, one step at a time, so a disk that hangs holds up only the query.
2. An answer that exceeds the buffer goes into a temporary file, but never into the disk's reserve.
"""

from pathlib import Path
from tempfile import SpooledTemporaryFile
from typing import Final

import trio

from coord.core.replica.disk_reserve import Volume

PIECE_BYTES: Final = 256 << 10
BUFFER_BYTES: Final = 8 * PIECE_BYTES


class HistoryAnswer(trio.abc.AsyncResource):
    """One answer. It is first appended to, and then served."""

    def __init__(self, folder: Path, volume: Volume) -> None:
        self._file = SpooledTemporaryFile(BUFFER_BYTES, dir=str(folder))  # noqa: SIM115 - `aclose`
        self._volume = volume
        self._size = 0
        self._buffer: bytes | None = None
        self._buffer_offset = self._asked_offset = 0
        self._needs_refill = trio.Event()

    async def append(self, data: bytes | bytearray) -> None:
        """Add to the answer; raises OSError."""
        self._size += len(data)
        if self._size > BUFFER_BYTES and not self._volume.fits_file(self._size, reserves=1):
            raise OSError("the disk is nearly full, and has no room for so long an answer")
        await trio.to_thread.run_sync(self._file.write, data)

    async def serve(self) -> None:
        """Keep the buffer ahead of the client, until cancelled; raises OSError."""
        while True:
            offset = self._asked_offset
            self._buffer = await trio.to_thread.run_sync(self._read, offset)
            self._buffer_offset = offset
            await self._needs_refill.wait()
            self._needs_refill = trio.Event()

    def _read(self, offset: int) -> bytes:
        self._file.seek(offset)
        return self._file.read(BUFFER_BYTES)

    def piece(self, offset: int) -> bytes | None:
        """Return the piece at an offset, b"" at the end, or None if it is not in memory yet."""
        if self._buffer is None:
            return None
        if offset >= self._size:
            return b""
        start = offset - self._buffer_offset
        if not 0 <= start < BUFFER_BYTES // 2:
            self._asked_offset = offset
            self._needs_refill.set()
        return self._buffer[start : start + PIECE_BYTES] if 0 <= start < len(self._buffer) else None

    async def aclose(self) -> None:
        """Delete the temporary file, if there is one; raises OSError."""
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(self._file.close)
