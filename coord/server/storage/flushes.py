"""Flushes that reach the device on every system.

On macOS, `fsync` leaves the bytes in the drive's cache, and only `F_FULLFSYNC` survives a power
cut. LMDB uses `F_FULLFSYNC` for a whole commit from 0.9.36 on, which the package lmdb contains.
"""

import errno
import os
from typing import Final

from coord.base.host import unix

_FULL_FLUSH: Final[int] = getattr(unix.fcntl, "F_FULLFSYNC", 0) if unix.IS_HERE else 0
_NOT_OFFERED: Final = frozenset({errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOTTY, errno.EINVAL})


def flush_file(descriptor: int) -> None:
    """Wait until a file or a folder is durable. Raises OSError."""
    if _FULL_FLUSH:
        try:
            unix.fcntl.fcntl(descriptor, _FULL_FLUSH)
        except OSError as error:
            if error.errno not in _NOT_OFFERED:  # falling back to fsync would hide the failure
                raise
        else:
            return
    os.fsync(descriptor)


def flush_data(descriptor: int) -> None:
    """Wait until the bytes of a file are durable; its times need not be. Raises OSError."""
    if not _FULL_FLUSH and hasattr(os, "fdatasync"):
        os.fdatasync(descriptor)
    else:
        flush_file(descriptor)


def drop_cached(descriptor: int) -> None:
    """Drop a file's cached pages, so that reads go to the device. Does nothing on macOS."""
    if (advice := getattr(os, "POSIX_FADV_DONTNEED", None)) and hasattr(os, "posix_fadvise"):
        os.posix_fadvise(descriptor, 0, 0, advice)


def read_ahead(descriptor: int, size: int) -> None:
    """Have the device begin to read a file's first bytes. Does nothing on macOS."""
    if (advice := getattr(os, "POSIX_FADV_WILLNEED", None)) and hasattr(os, "posix_fadvise"):
        os.posix_fadvise(descriptor, 0, size, advice)
