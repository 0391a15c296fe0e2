"""Hypothesis's strategies for the fields of messages."""

import attrs
from hypothesis import strategies as st

from coord.core.consensus.log import LogEntry
from coord.core.consensus.messages import LogPrefix, Message

numbers = st.integers(0, (1 << 63) - 1)
chains = st.integers(0, (1 << 64) - 1)
prefixes = st.builds(LogPrefix, index=numbers, chain=chains)
entries = st.builds(
    LogEntry,
    index=numbers,
    epoch=numbers,
    kind=st.integers(0, 2),
    chain=chains,
    payload=st.binary(max_size=50),
)
FIELDS = {
    "prefixes": st.lists(prefixes, max_size=4).map(tuple),
    "entries": st.lists(entries, max_size=4).map(tuple),
    "payload": st.binary(max_size=50),
    **dict.fromkeys(("before", "after", "until"), prefixes),
    **dict.fromkeys(("granted", "empty", "is_quorate", "are_all"), st.booleans()),
}


def built(cls: type[Message]) -> st.SearchStrategy[Message]:
    return st.builds(cls, **{a.name: FIELDS.get(a.name, numbers) for a in attrs.fields(cls)})
