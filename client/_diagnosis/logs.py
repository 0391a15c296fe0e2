"""The loggers of this library: `coord.client` and those below it.

Programs may also configure them under the library's former name, `client`. So a log line goes up
two *branches* of Python's logger tree, such as `coord.client.x` and `client.x` with their
ancestors. The branches meet at the root logger.

1. A line must reach the level of each branch that sets one; if neither does, that of the root. It
   must also pass the filters of the lowest logger in both branches.
2. Each handler in either branch gets the line once, under that branch's logger name.
3. The root gets the line if both branches propagate. The line then has the former name, unless the
   program has configured a logger of the `coord` branch.
4. `dictConfig` disables the loggers that it was not told of. A disabled branch silences the line
   unless the other branch is configured.
5. If the program has a module `client` of its own, the logger `client` is not part of a branch.
"""

import logging
import sys
from copy import copy
from itertools import takewhile

Branch = list[logging.Logger]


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
    # our alias is named coord.client
    return getattr(sys.modules.get("client"), "__name__", "") == "client"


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
