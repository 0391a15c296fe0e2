"""Decodes the changes in history files, and erases their values for `coord history forget`.

`coord.core.state.unwritten_changes` defines the encoding.
"""

from collections.abc import Sequence
from struct import Struct
from typing import Final, NamedTuple

import attrs

from coord.base.wire.numbers import OpCode
from coord.core.operations.sessions import Internal
from coord.core.state import record as znode
from coord.core.state.access import REPORTS
from coord.core.state.forget_marks import ForgetMark
from coord.core.state.record import KIND_AT, OPEN_ACL, NodeKind
from coord.core.state.unwritten_changes import ChangeBatch, spans_in, without_value
from coord.server.history.changes import Action, Author, ZnodeChange, ZnodeVersion

_HEAD: Final = Struct(">iqqqii")
_BEFORE: Final = 1
_AFTER: Final = 2
"""Bits of `StoredChange.has_values`: whether the data before and after the change is stored."""
_SESSION_ENDS: Final[dict[int, Action]] = {
    OpCode.CLOSE_SESSION: Action.SESSION_CLOSED,
    Internal.EXPIRE: Action.SESSION_EXPIRED,
    Internal.SWEEP: Action.SESSION_ENDED,
}


class StoredChange(NamedTuple):
    """The fields of an encoded change."""

    zxid: int
    time_ms: int
    session: int
    opcode: int
    has_values: int
    path: bytes
    identities: bytes
    acl_above: bytes
    before: bytes
    after: bytes

    @classmethod
    def at(cls, changes: bytes, start: int) -> StoredChange:
        """Decode the change at the byte offset `start`."""
        fields = list(_HEAD.unpack_from(changes, start)[1:])
        at = start + _HEAD.size
        for _ in range(5):
            end = at + 4 + int.from_bytes(changes[at : at + 4])
            fields.append(changes[at + 4 : end])
            at = end
        return cls(*fields)

    def encoded(self) -> bytes:
        """Encode the change in the format that `at` decodes."""
        rest = b"".join(len(each).to_bytes(4) + each for each in self[5:])
        return _HEAD.pack(_HEAD.size + len(rest), *self[:5]) + rest

    def forgetting(self, marks: Sequence[ForgetMark]) -> StoredChange:
        """Return a copy of the change, with the values erased that `forget` requests cover."""
        sides = []
        has_values = self.has_values
        for bit, record in ((_BEFORE, self.before), (_AFTER, self.after)):
            is_covered = record and any(each.covers(self.zxid, self.path, record) for each in marks)
            sides.append(without_value(record) if is_covered else record)
            has_values &= ~bit if is_covered else ~0
        return self._replace(has_values=has_values, before=sides[0], after=sides[1])

    def to_znode_change(self) -> ZnodeChange:
        """Convert the stored fields to the `ZnodeChange` that queries return."""
        sides = self._version(self.before, _BEFORE), self._version(self.after, _AFTER)
        path = self.path.decode()
        return ZnodeChange(path, self._action(), self.time_ms, self.zxid, *sides, self._author())

    def _version(self, record: bytes, bit: int) -> ZnodeVersion | None:
        if not record:
            return None
        version = ZnodeVersion.of(record)
        return version if self.has_values & bit else attrs.evolve(version, is_forgotten=True)

    def _action(self) -> Action:
        if not self.before:
            return Action.CREATED
        if self.after:
            return Action.ACL_SET if self.opcode == OpCode.SET_ACL else Action.SET
        if self.opcode == Internal.ELAPSE:
            return Action.TTL_OVER
        if self.opcode == Internal.REAP:
            return Action.TTL_OVER if self.before[KIND_AT] == NodeKind.TTL else Action.EMPTIED
        return _SESSION_ENDS.get(self.opcode, Action.DELETED)

    def _author(self) -> Author | None:
        if self.opcode in (0, Internal.REAP, Internal.ELAPSE):
            return None
        if self.opcode in (Internal.EXPIRE, Internal.SWEEP):
            return Author(znode.owner_of(self.before))
        acl = self.acl_above or (znode.acl_of(self.before) if self.before else OPEN_ACL)
        return Author.of(self.session, self.identities, acl)


def after_forgetting(changes: bytes, marks: Sequence[ForgetMark]) -> bytes:
    """Return the encoded changes, with the values erased that `forget` requests cover."""
    if REPORTS not in changes:
        marks = [each for each in marks if each.path in changes]
    if not marks:
        return changes
    return b"".join(
        StoredChange.at(changes, start).forgetting(marks).encoded()
        if REPORTS in path or any(each.names(path) for each in marks)
        else changes[start:end]
        for _zxid, path, start, end in spans_in(changes)
    )


def forget_before_writing(batch: ChangeBatch, marks: Sequence[ForgetMark]) -> None:
    """Erase the forgotten values of new changes, which a rewrite of the files has not met.

    The changes may have been in memory meanwhile. And any later change may replace an old report.
    """
    if REPORTS not in batch.changes:
        marks = [each for each in marks if each.zxid > batch.after]
    batch.changes = after_forgetting(batch.changes, marks)
