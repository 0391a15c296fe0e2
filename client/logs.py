"""The loggers of this library: `coord.client` and those below it.

Programs may configure them under the library's former name, `client`, too. So a line goes up two
branches of Python's logger tree, which meet at the root.

Rules

1. A line must pass the level of each branch that has one, else that of the root; and the filters of
   its own logger in both.
2. Each handler in either branch gets it once, under the name that the line has in that branch.
3. The root gets it if both branches propagate; under the former name until `coord` is configured.
4. `dictConfig` disables the loggers that it was not told of. A disabled branch silences the line
   unless the other one is configured.
5. A program with a module `client` of its own has the logger `client` to itself.
"""

import logging
import sys
from copy import copy
from itertools import takewhile

Branch = list[logging.Logger]
"""A logger and its ancestors, without the root."""


class LibraryLog(logging.Logger):
    """Stands for the logger of a part of the library, under both of its names."""

    def __init__(self, part: str = "") -> None:
        """`part` is what follows "coord.client." in the name."""
        former = f"client.{part}".rstrip(".")
        super().__init__(f"coord.{former}")
        self._own, self._former = logging.getLogger(self.name), logging.getLogger(former)

    def getEffectiveLevel(self) -> int:  # noqa: N802  (logging's name)
        """Return the least level of the lines that are written (rule 1)."""
        return max(map(_level_of, self._branches())) or logging.root.level

    def isEnabledFor(self, level: int) -> bool:  # noqa: N802  (logging's name)
        """Whether lines of a level are written."""
        return level > self.manager.disable and level >= self.getEffectiveLevel()

    def handle(self, record: logging.LogRecord) -> None:
        """Give a line to the handlers."""
        own, former = self._branches()
        if not (_is_configured(own) or _has_another_client()):
            if _is_configured(former) or not self._own.disabled:
                record.name = self._former.name
                self._former.handle(record)
        elif not _is_configured(former):
            self._own.handle(record)
        elif not (self._own.disabled and self._former.disabled):
            self._handle_in_both(record, own, former)

    def _branches(self) -> tuple[Branch, Branch]:
        former = _branch_of(self._former)
        if _has_another_client():
            former = [each for each in former if each.name != "client"]
        return _branch_of(self._own), former

    def _handle_in_both(self, record: logging.LogRecord, own: Branch, former: Branch) -> None:
        for logger in (self._own, self._former):
            record.name = logger.name
            if not (passed := logger.filter(record)):
                return
            record = passed if isinstance(passed, logging.LogRecord) else record
        renamed = copy(record)
        renamed.name = self.name
        lines = dict.fromkeys(_handlers_of(own), renamed)
        lines |= dict.fromkeys(_handlers_of(former), record)
        if all(each.propagate for each in (*own, *former)):
            lines |= {each: renamed for each in logging.root.handlers if each not in lines}
        if not lines and logging.lastResort is not None:
            lines[logging.lastResort] = renamed
        for handler, line in lines.items():
            if line.levelno >= handler.level:
                handler.handle(line)


def _has_another_client() -> bool:
    return getattr(sys.modules.get("client"), "__name__", "") == "client"  # ours is coord.client


def _branch_of(logger: logging.Logger) -> Branch:
    branch = []
    while logger.parent is not None:
        branch.append(logger)
        logger = logger.parent
    return branch


def _level_of(branch: Branch) -> int:
    for logger in branch:
        if logger.level:
            return logger.level
    return logging.NOTSET


def _is_configured(branch: Branch) -> bool:
    return any(each.level or each.handlers or each.filters or not each.propagate for each in branch)


def _handlers_of(branch: Branch) -> list[logging.Handler]:
    reached = len(list(takewhile(lambda each: each.propagate, branch))) + 1
    return [handler for each in branch[:reached] for handler in each.handlers]
