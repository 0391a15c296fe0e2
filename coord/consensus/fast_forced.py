"""What votes force: entries that a fast quorum may have decided, by the final words of some voters.

Whoever has given no final word may have voted for anything, or will. So an entry may be decided if
those who voted for it, and all who were silent, are a fast quorum. Every election quorum meets any
two fast quorums in one voter: so its words leave at most one entry a slot that may be.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from coord.consensus.journal import Journal
from coord.consensus.log import LogEntry, follows
from coord.consensus.membership import Disk, Electorate
from coord.consensus.messages import LogPrefix, Promise, VotersPromise
from coord.frozen import frozen
from coord.quorums.expression import mask_of

UNTOLD: Final = 0
"""Stands for the chain of an entry that no voter has reported."""


@frozen
class Word:
    """What one disk says of its votes."""

    entries: Sequence[LogEntry] = ()
    """Consecutive entries that it has voted for."""
    are_all: bool = True
    """It has lost none that followed them."""


def may_be_decided(electorate: Electorate, voted: dict[Disk, int], silent: int) -> set[int]:
    """Return the chains for which a fast quorum has voted, if the silent voted likewise.

    `voted`: for what each disk has voted in one place of the log. `silent`: the mask of the voters
    of whom that is not known; 0 where it matters what is decided already. UNTOLD is among the
    chains where the silent may have decided something by themselves.
    """
    fast = electorate.system.replicates_fast
    masks = {UNTOLD: silent}
    for disk, chain in voted.items():
        masks[chain] = masks.get(chain, silent) | mask_of(electorate.among((disk,)))
    return {chain for chain, mask in masks.items() if fast is not None and fast.holds(mask)}


def promised_words(
    disk: Disk, journal: Journal, promises: Mapping[int, Promise], epoch: int
) -> dict[Disk, Word]:
    """Return what a candidate and its promisers have voted for in the best history's epoch (W6)."""
    words = {disk: Word()}
    if journal.current_epoch == epoch and journal.votes is not None:
        words[disk] = Word(journal.votes.entries, journal.votes.are_all)
    for peer, promise in promises.items():
        if promise.is_whole:
            words[peer, promise.disk_id] = Word()
            if promise.current_epoch == epoch and isinstance(promise, VotersPromise):
                words[peer, promise.disk_id] = Word(promise.entries, promise.are_all)
    return words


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
        possible = may_be_decided(electorate, voted, silent)
        if not possible:
            return forced
        if len(possible) > 1 or UNTOLD in possible:
            return None
        chain = possible.pop()
        forced.append(entries[chain])
