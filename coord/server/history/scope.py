"""Which writes of a log must be replayed to know what happened to some znodes.

The log holds requests, not results, so only the state machine can tell whether a write succeeded. A
scope is a set of znodes whose writes are all applied. Other writes are skipped to save time, which
leaves their znodes out of date. So the scope must contain all that an applied write depends on:

1. A write depends on its znode and that znode's ancestors; a multi on those of all its parts.
2. A delete depends on the subtree below its znode, which must be empty.
3. A sequential create depends on the subtree of the parent, which decides the number. Any znode
   whose name ends in ten digits may come from such a create.
4. A write below a hard quota depends on the subtree that the quota counts.
5. A write of a reader's report depends on that reader's other reports, which may be anywhere.

The scope grows during the replay. If it takes in a znode that a skipped write may have changed, the
scope is *stale*, and the log must be replayed again with the larger scope.
"""

import re
from collections.abc import Iterator
from typing import Final

from coord.base.wire.numbers import CreateFlag, OpCode
from coord.core.operations.quotas import LIMITS
from coord.core.operations.request_fields import Fields
from coord.core.operations.sessions import Internal
from coord.core.state.access import REPORTS
from coord.core.state.genesis import QUOTA_PATH
from coord.core.state.paths import ROOT, child_of

SUBTREES_MAX: Final = 64
"""Each write is compared with every subtree. With more of them the scope is the whole tree."""
CREATES: Final = frozenset(
    (OpCode.CREATE, OpCode.CREATE2, OpCode.CREATE_CONTAINER, OpCode.CREATE_TTL)
)
_SEQUENTIAL: Final = (
    CreateFlag.PERSISTENT_SEQUENTIAL,
    CreateFlag.EPHEMERAL_SEQUENTIAL,
    CreateFlag.PERSISTENT_SEQUENTIAL_WITH_TTL,
)
_has_hard_limit: Final = re.compile(rb"HardLimit=-?0|HardLimit=\d").search

Part = tuple[int, Fields]
"""Op code and fields of a write, or of one part of a multi. The first field is the path."""


class ReplayScope:
    """The znodes whose writes are applied."""

    def __init__(self, path: bytes, *, is_recursive: bool) -> None:
        """The history of `path` is asked for, and if `is_recursive` that of its subtree."""
        self.path = path
        self.is_recursive = is_recursive
        self._below = (child_of(path, b""),) if is_recursive else ()
        self.is_whole = False
        """Whether no write may be skipped."""
        self.is_stale = False
        """Whether a znode of the scope has missed a write since `rewind`."""
        self._znodes: set[bytes] = set()
        self._subtrees: tuple[bytes, ...] = ()  # each with a slash at its end
        self._hard_quotas: set[bytes] = set()
        self._skipped_below: set[bytes] = set()  # the parents of skipped paths; b"" is the root
        self._add_subtree(QUOTA_PATH)
        if is_recursive:
            self._add_subtree(path)
        else:
            self._add_znode(path)
        if path.startswith(QUOTA_PATH) or (is_recursive and path == b"/zookeeper"):
            self.take_all()  # these znodes record the usage of quotas, which any write may change

    def rewind(self) -> None:
        """Begin another pass over the log."""
        self.is_stale = False
        self._skipped_below.clear()

    def take_all(self) -> None:
        """Skip no write in the next pass."""
        self.is_stale |= not self.is_whole
        self.is_whole = True

    def is_asked(self, path: bytes) -> bool:
        """Whether the changes of this path belong to the history."""
        return path == self.path or path.startswith(self._below)

    def has(self, path: bytes) -> bool:
        """Whether writes to this path are applied."""
        return path in self._znodes or path.startswith(self._subtrees)

    def skips(self, path: bytes) -> bool:
        """Whether a write to this path is skipped; if so, remember that."""
        if path in self._znodes or path.startswith(self._subtrees):
            return False
        self._skipped_below.add(path.rpartition(b"/")[0])
        return True

    def note_quota(self, path: bytes, data: bytes) -> None:
        """Remember a hard quota, if this znode defines one."""
        if path.startswith(QUOTA_PATH) and path.endswith(LIMITS) and _has_hard_limit(data):
            self._hard_quotas.add(path[len(QUOTA_PATH) : -len(LIMITS)])

    def cover(self, parts: list[Part]) -> None:
        """Extend the scope by all that the outcome of a write depends on."""
        for opcode, fields in parts:
            path = fields[0]
            self._add_znode(path)
            if REPORTS in path:
                self.take_all()
            if opcode in (OpCode.DELETE, Internal.REAP):
                self._add_subtree(path)
            elif opcode in CREATES or opcode == OpCode.SET_DATA:
                self.note_quota(path, fields[1])
                for limited in self._hard_quotas.intersection(_upwards(path)):
                    self._add_subtree(limited)
                if opcode in CREATES and fields[3] in _SEQUENTIAL:
                    self._add_subtree(path.rpartition(b"/")[0])

    def _add_znode(self, path: bytes) -> None:
        for each in (*_upwards(path), ROOT):
            if self.has(each):
                return
            parent = each.rpartition(b"/")[0]
            self._znodes.add(each)
            self.is_stale |= parent in self._skipped_below
            if len(each) > 10 and each[-10:].isdigit():
                self._add_subtree(parent)

    def _add_subtree(self, path: bytes) -> None:
        prefix = path + b"/"
        if path in (b"", ROOT) or len(self._subtrees) > SUBTREES_MAX:
            self.take_all()
        elif not prefix.startswith(self._subtrees):
            self._add_znode(path)
            self._subtrees += (prefix,)
            self.is_stale |= any((each + b"/").startswith(prefix) for each in self._skipped_below)


def _upwards(path: bytes) -> Iterator[bytes]:
    while path:
        yield path
        path = path.rpartition(b"/")[0]
