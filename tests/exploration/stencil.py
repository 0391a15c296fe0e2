"""Pickles a replica: as a copy to restore (a *stencil*), and as a key that equal replicas share.

Pickle writes an object that it meets again as a reference to the first occurrence. Equal replicas
that share objects differently would therefore have different bytes, so the key is written without
references. Immutable records are interned here, and written as their numbers.
"""

import copyreg
import io
import pickle
from collections.abc import Callable, Hashable
from typing import Any

from coord.core.consensus.candidate import CandidateRole
from coord.core.consensus.configuration import Configuration
from coord.core.consensus.configuration_log import ConfigurationLog
from coord.core.consensus.effects import Effects, PendingPersist, Persist
from coord.core.consensus.entry_log import EntryLog
from coord.core.consensus.fast_leader import WindowKeeper
from coord.core.consensus.fast_path import FastPath
from coord.core.consensus.fast_voter import Voting
from coord.core.consensus.fast_votes import VoteLog
from coord.core.consensus.follower import FollowerRole
from coord.core.consensus.history import PartialHistory
from coord.core.consensus.journal import Journal
from coord.core.consensus.leader import LeaderRole
from coord.core.consensus.log import HardState, LogEntry, LogPosition, VoteState
from coord.core.consensus.membership import Membership
from coord.core.consensus.messages import MESSAGES, LogPrefix
from coord.core.consensus.node import Node
from coord.core.consensus.replication import Flow, Progress, Replication
from coord.core.consensus.role import NodeState
from coord.core.consensus.settings import Limits, NodeSettings
from tests.exploration.bounds import Bounds
from tests.exploration.replica import ExploredReplica
from tests.simulation.disk import SimulatedDisk

_records: list[Any] = []
_numbers: dict[Hashable, int] = {}
_numbers_by_id: dict[int, int] = {}
"""Finds an interned record's number by `id`, without hashing it. Records are never freed."""


def number_of(record: Any, key: Hashable | None = None) -> int:
    """Intern an immutable record, and return its number. Equal records get the same number.

    If `key` is given, it is compared in place of the record.
    """
    number = _numbers.setdefault(record if key is None else key, len(_records))
    if number == len(_records):
        _records.append(record)
        _numbers_by_id[id(record)] = number
    return number


def record(number: int) -> Any:
    """Return the interned record that has this number."""
    return _records[number]


def _written(value: Any) -> tuple[Callable[[int], Any], tuple[int]]:
    number = _numbers_by_id.get(id(value))
    return record, (number_of(value) if number is None else number,)


def _membership_written(value: Membership) -> tuple[Callable[[int], Any], tuple[int]]:
    if id(value) in _numbers_by_id:
        return record, (_numbers_by_id[id(value)],)
    return record, (number_of(value, (Membership, value.in_force, value.voters, value.others)),)


_RECORDS = (
    Configuration, NodeSettings, Limits, HardState, VoteState, LogEntry, LogPosition, LogPrefix,
    Persist, PendingPersist, Flow, Bounds, *MESSAGES.values(),
)  # fmt: skip
"""The immutable classes, whose instances are interned and pickled as numbers."""
_HUBS = (Node, NodeState, Journal, EntryLog, Effects, SimulatedDisk, Replication)
"""The classes of which a replica has one instance with many references to it.

A key omits those references, and `key_of` writes each instance's attributes once. It leaves out
`Replication` altogether, which holds only objects that its leader also holds.
"""
_PARTS = (
    FollowerRole, CandidateRole, LeaderRole,
    Progress, PartialHistory, ConfigurationLog, FastPath, VoteLog, Voting, WindowKeeper,
)  # fmt: skip
"""The classes that make up a replica's role. A key has their class names and attribute values."""

_TABLE: dict[type, Callable[[Any], Any]] = {
    **dict.fromkeys(_RECORDS, _written),
    Membership: _membership_written,
}


def _values(value: Any) -> tuple[Callable[..., Any], tuple[Any, ...]]:
    return record, (type(value).__name__, *vars(value).values())


_TABLE_OF_KEYS: dict[type, Callable[[Any], Any]] = {
    **_TABLE,
    **dict.fromkeys(_HUBS, lambda _: (record, ())),
    **dict.fromkeys(_PARTS, _values),
}

copyreg.add_extension(__name__, "record", 0x7F000001)  # shortens the pickled references to it


def stencil(replica: ExploredReplica) -> bytes:
    """Pickle a replica, so that `restored` can make an equal copy of it."""
    return _pickled(replica, _TABLE, fast=False)


def key_of(replica: ExploredReplica) -> bytes:
    """Return bytes that are equal for replicas in equal states, to recognize a visited state."""
    core = replica.node._state
    hubs = (replica, replica.node, core, core.journal, core.journal.log, core.effects, replica.disk)
    return _pickled([list(vars(hub).values()) for hub in hubs], _TABLE_OF_KEYS, fast=True)


def restored(data: bytes) -> ExploredReplica:
    """Return a new, independent replica from the bytes that `stencil` made."""
    replica: ExploredReplica = pickle.loads(data)
    return replica


def _pickled(value: object, table: dict[type, Any], *, fast: bool) -> bytes:
    buffer = io.BytesIO()
    pickler = pickle.Pickler(buffer, protocol=5)
    pickler.fast = fast
    pickler.dispatch_table = table
    pickler.dump(value)
    return buffer.getvalue()
