"""What votes force: entries that a fast quorum may have decided, by the final words of some voters.

Whoever has given no final word may have voted for anything, or will. So an entry may be decided if
those who voted for it, and all who were silent, are a fast quorum. Every election quorum meets any
two fast quorums in one voter: so its words leave at most one entry a slot that may be.
"""

from collections.abc import Mapping, Sequence

from coord.consensus import checks
from coord.consensus.log import LogEntry, follows
from coord.consensus.membership import Disk, Electorate
from coord.consensus.messages import LogPrefix
from coord.frozen import frozen
from coord.quorums.expression import mask_of


@frozen
class Word:
    """What one disk says of its votes."""

    entries: Sequence[LogEntry] = ()
    """Consecutive entries that it has voted for."""
    are_all: bool = True
    """It has lost none that followed them."""


def forced_entries(
    electorate: Electorate, after: LogPrefix, words: Mapping[Disk, Word]
) -> list[LogEntry] | None:
    """Return what must follow a place; None where more words are needed to tell."""
    forced: list[LogEntry] = []
    index, chain = after.index, after.chain
    while True:
        index += 1
        told = [
            disk
            for disk, word in words.items()
            if word.are_all or (word.entries and index <= word.entries[-1].index)
        ]
        silent = mask_of(set(electorate.voters) - electorate.among(told))
        voted: dict[Disk, int] = {}
        entries: dict[int, LogEntry] = {}
        for disk, word in words.items():
            place = index - word.entries[0].index if word.entries else -1
            if 0 <= place < len(word.entries) and follows(chain, word.entries[place]):
                entry = word.entries[place]
                voted[disk] = entry.chain
                entries[entry.chain] = entry
        possible = checks.may_be_decided(electorate, voted, silent)
        if not possible:
            return forced
        if len(possible) > 1 or checks.UNTOLD in possible:
            return None
        chain = possible.pop()
        forced.append(entries[chain])
