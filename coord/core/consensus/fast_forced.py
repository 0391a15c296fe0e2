"""Fast path: which entries a fast quorum may have decided, judging by the votes reported.

A voter's *final word* lists its votes, and promises that it casts no more. A voter that has given
none is *silent*: it may have voted for anything, or may yet. So an entry may be decided if its
voters and all silent voters form a fast quorum. Such an entry is *forced* into the log. An election
quorum shares a voter with any two fast quorums, so its words force at most one entry at each index.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from coord.base.frozen import frozen
from coord.core.consensus.journal import Journal
from coord.core.consensus.log import LogEntry, follows
from coord.core.consensus.membership import Disk, Electorate
from coord.core.consensus.messages import LogPrefix, Promise, VotersPromise
from coord.core.quorums.expression import mask_of

UNTOLD: Final = 0
"""Stands for the chain of an entry that no voter has reported."""


@frozen
class Word:
    """What one disk reports about its votes."""

    entries: Sequence[LogEntry] = ()
    """Consecutive entries that it has voted for."""
    are_all: bool = True
    """False if the disk has lost later votes."""


def may_be_decided(electorate: Electorate, voted: dict[Disk, int], silent: int) -> set[int]:
    """Return the chains (checksums) of the entries that the silent voters could help to decide.

    `voted` holds each disk's vote at one index. `silent` is a bit mask of voters; with 0 the result
    is what is decided already. The result includes UNTOLD if the silent voters alone are a fast
    quorum.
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
    """Return the entries that must follow a prefix; None if it takes more words to tell."""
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
