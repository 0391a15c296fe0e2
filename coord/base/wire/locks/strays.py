"""Recognises strays: the znodes that go-zookeeper's Lock ("Go") leaves in a queue when it fails.

Go returns an error if it cannot parse a name in the queue, and does not delete its own znode. It
can parse neither coord's contenders nor the *shield*, a persistent znode that clients up to 0.18
have left to keep Go out. `coord unlock` deletes strays.
"""

import math
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from coord.base.lazy import json
from coord.base.wire.locks.names import may_be_go, sort_names

SHIELD: Final = "go_is_kept_out.to_take_turns_give_coord_clients_layout_zk_and_delete_this"
"""Go's error message quotes this name. It begins with a letter, so Curator sorts it last."""


def failed_among(names: Iterable[str], shield_data: bytes | None) -> set[str]:
    """Return the znodes of Go clients whose Lock call has failed: they neither hold nor wait.

    shield_data: None if there is no shield, or it may not be read.
    """
    queue, foreign, _ = sort_names(names)
    theirs = set(foreign)
    first_of_coord = next((each.number for each in queue if each not in theirs), math.inf)
    first = min(first_of_coord, _first_kept_out(shield_data))
    return {each.name for each in foreign if each.number >= first and may_be_go(each.name)}


def _first_kept_out(shield_data: bytes | None) -> float:
    """Return the sequence number from which the shield has made each Lock call of Go fail."""
    # Any client may write the data.
    with suppress(ValueError, TypeError, KeyError, OverflowError, RecursionError):
        return int(json.loads(shield_data or b"")["first"])
    return math.inf
