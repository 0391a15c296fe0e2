"""The limit on open files."""

import contextlib

from coord.base.host import unix


def take_descriptors() -> None:
    """Raise the limit on open files as far as allowed. The usual 1024 is too few for clients."""
    soft, hard = unix.getrlimit(unix.RLIMIT_NOFILE)
    # macOS usually has no hard limit, but refuses more than kern.maxfilesperproc.
    lesser = (1 << bits for bits in range(20, 8, -1) if 0 <= soft < 1 << bits)
    for wanted in (hard, *lesser):
        with contextlib.suppress(ValueError, OSError):
            unix.setrlimit(unix.RLIMIT_NOFILE, (wanted, hard))
            return
