"""Formats consensus messages briefly, for the steps that a state search prints."""

from typing import Any

import attrs

from coord.core.consensus.epochs import owner_of
from coord.core.consensus.log import LogEntry
from coord.core.consensus.messages import LogPrefix, Message

UNSAID = {"disk_id", "ensemble", "sent_ms", "is_quorate"}
"""The fields that a trace omits, because they say little about a step of the search."""


def words(message: Message) -> str:
    """Return a message's type and its fields in one short line."""
    fields = attrs.asdict(message, recurse=False).items()
    said = [f"{name}={_value(name, value)}" for name, value in fields if name not in UNSAID]
    return f"{type(message).__name__} {' '.join(said)}"


def epoch_words(epoch: int) -> str:
    """Format an epoch as its number and the id of the replica that owns it, such as "2.3"."""
    return f"{epoch >> 16}.{owner_of(epoch)}"


def _value(name: str, value: Any) -> str:
    match value:
        case LogPrefix():
            return str(value.index)
        case LogEntry():
            return f"{value.index}@{epoch_words(value.epoch)}"
        case tuple():
            return f"[{', '.join(_value('', item) for item in value)}]"
        case _:
            return epoch_words(value) if name.endswith("epoch") else str(value)
