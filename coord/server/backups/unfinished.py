"""Measures for how long a job of `coord backup --follow` has not succeeded, across restarts.

A service that dies in each attempt would otherwise always report a few seconds, and raise no alert.
The figure is the time between two empty files, `.JOB.began` and `.JOB.tried`. An empty file usually
fits on a full volume. Their names never change, so they do not pile up in a copy of the folder.
"""

import os
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

SAVE_EVERY_S: Final = 60.0
PAUSE_COUNTS_S: Final = 600.0
"""At most this much of a pause counts, so a healthy service that was stopped during a job raises no
alert when it returns. Kubernetes restarts a failing container sooner, and a longer pause raises
CoordBackupBehind."""


class Unfinished:
    """The time since a job's first attempt after its last success. `now_s` is monotonic."""

    def __init__(self, folder: Path, job: str, now_s: float) -> None:
        self._files = folder / f".{job}.began", folder / f".{job}.tried"
        self._since_s: float | None = None
        self._saved_s = now_s
        with suppress(OSError):
            began, tried = (each.stat().st_mtime for each in self._files)
            pause_s = min(max(0, time.time() - tried), PAUSE_COUNTS_S)
            self._since_s = now_s - max(0, tried - began) - pause_s
        if sys.platform == "linux":
            with suppress(OSError):  # 0.18 set this attribute, on which `rsync -aX` can fail
                os.removexattr(folder, f"user.coord.{job}")

    @property
    def is_pending(self) -> bool:
        """Whether an attempt has begun since the last success."""
        return self._since_s is not None

    def begin(self, now_s: float) -> None:
        """Record an attempt."""
        if self._since_s is None:
            self._since_s = now_s
        self._save(now_s)

    def end(self) -> None:
        """Record a success."""
        self._since_s = None
        for each in self._files:
            with suppress(OSError):
                each.unlink()

    def report(self, now_s: float) -> int:
        """Return the seconds without a success, and save them now and then."""
        if self._since_s is None:
            return 0
        if now_s - self._saved_s >= SAVE_EVERY_S:
            self._save(now_s)
        return int(now_s - self._since_s)

    def _save(self, now_s: float) -> None:
        assert self._since_s is not None
        self._saved_s = now_s
        tried = round(time.time())
        began = tried - round(now_s - self._since_s)
        with suppress(OSError):  # without these files, a restart begins the count anew
            for each, time_s in zip(self._files, (began, tried), strict=True):
                each.touch(0o600)
                os.utime(each, (time_s, time_s))
