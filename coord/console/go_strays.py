"""Recognises the znodes that go-zookeeper's Lock leaves when it fails beside coord's layout.

`coord.client.recipes._locking.go_strays` explains them, and has the same rule for clients.
"""

import json
import math
import re
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from coord.state import record as znode
from coord.state.paths import child_of
from coord.state.store import Store

SHIELD: Final = b"go_is_kept_out.to_take_turns_give_coord_clients_layout_zk_and_delete_this"
_SHIELD_BYTES_MAX: Final = 2000
may_be_go: Final = re.compile(rb"_c_(?!c002d000)[0-9a-f]{32}-lock-\d{10,19}").fullmatch
_may_be_ours: Final = re.compile(rb"_c_[0-9a-f]{12}4[0-9a-f]{3}[89ab]").match


def failed_among(
    store: Store, parent: bytes, queue: Iterable[tuple[int, bytes]], first_ours: float = math.inf
) -> frozenset[bytes]:
    """Return the names of those contenders, given as number and name, whose Lock has failed.

    first_ours: the number of the first contender in coord's own layout.
    """

    def owner(name: bytes) -> int:
        record = store.get(child_of(parent, name))
        return 0 if record is None else znode.stat_of(record).ephemeral_owner

    gos = [(number, name) for number, name in queue if may_be_go(name)]
    first, sessions = first_ours, set[int]()
    if gos and (record := store.get(child_of(parent, SHIELD))):
        with suppress(ValueError, OverflowError, LookupError, TypeError, RecursionError):
            shield = json.loads(znode.data_of(record, _SHIELD_BYTES_MAX))  # any client may write it
            first, sessions = min(first, int(shield["first"])), {*shield.get("sessions", ())}
    late = [name for number, name in gos if number >= first]
    sessions |= {owner(name) for name in late if not _may_be_ours(name)}
    return frozenset(name for name in late if not _may_be_ours(name) or owner(name) in sessions)
