"""Deliberate bugs of the fast path, patched into the real code for walks or tests to find.

Each bug replaces text in the source of one or more functions. If that text is gone, the bug
must be rewritten. Fast quorums that are too small are not among the bugs, because a leader would
just wait for more voters to report their votes.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from inspect import getsource
from textwrap import dedent
from types import FunctionType, NoneType
from typing import Any

import pytest

from coord.core.consensus.candidate import CandidateRole
from coord.core.consensus.fast_forced import forced_entries
from coord.core.consensus.fast_leader import WindowKeeper
from coord.core.consensus.fast_path import FastPath
from coord.core.consensus.fast_voter import Voting
from coord.core.consensus.fast_votes import VoteLog
from coord.core.consensus.follower import FollowerRole
from coord.core.consensus.invariants import BrokenInvariant
from coord.core.consensus.log import chain_after
from coord.core.consensus.messages import Vote
from coord.core.consensus.node import Node
from tests.exploration.walks import NO_PROGRESS, SYSTEMS, Walk
from tests.simulation.invariants import Invariants, Violation

ALL_ABOARD, ALL_ELECT, FOUR = SYSTEMS[:3]
SILENT = "silent = mask_of(set(electorate.voters) - electorate.among(told))"
FORCED = "forced = forced_entries(membership.electorates[-1], best.tip, words)"
RELABELLED = f"""from coord.core.consensus.log import LogPosition, make_entry, position_after
    place, forced = LogPosition(best.tip.index, 0, best.tip.chain), []
    for entry in {FORCED.removeprefix("forced = ")} or ():
        forced.append(make_entry(place, self.epoch, entry.kind, entry.payload))
        place = position_after(forced[-1])"""
IS_OLD = "if message.epoch != node.journal.promised or not voting.has_epoch:"
ANSWERED = f"""{IS_OLD}
        if isinstance(message, CloseWindow) and node.journal.current_epoch > message.epoch:
            none = FinalWord(message.epoch, message.window, node.disk[1], (), are_all=True)
            node.send(sender, none)"""


class WindowFault:
    """A deliberate bug: its description, and the edits of the source that cause it.

    An edit is (function or property, correct text in its source, wrong text to put there).
    """

    def __init__(
        self, what: str, seed: int | None, *edits: tuple[Any, str, str], **weather: Any
    ) -> None:
        self.what = what
        self.seed = seed
        """A seed from which walks soon find the bug.

        It is None if no walk is expected to find the bug. Scripted tests in `tests/consensus` find
        most of those.
        """
        self.edits = edits
        self.weather = weather
        """The values of `WEATHER` that make walks likely to find the bug."""


FAULTS = {
    "chains_of_one": WindowFault(
        "equal batches count as equal votes, whatever is before them",
        7, (chain_after, "_pack_link(chain,", "_pack_link(0,"),
    ),
    "names_without_digest": WindowFault(
        "a vote names a batch, and not what is in it",
        1, (chain_after, "link.update(payload)", "pass"),
    ),
    "joins_anywhere": WindowFault(
        "a window is joined behind its end, or with a log that is not the leader's",
        None, (Voting.join, " or self._log.end != message.after", ""),
    ),
    "joins_earlier": WindowFault(
        "who hears of an earlier window takes back its votes",
        None, (Voting.join, "number < votes.window or", ""),
    ),
    "across_windows": WindowFault(
        "votes of two windows count together",
        None, (Voting._listen, "self.heard = {}", "pass"),
    ),
    "across_epochs": WindowFault(
        "a vote does not name its epoch, and those of two epochs count together",
        55,
        (chain_after, "_pack_link(chain, index, epoch,", "_pack_link(chain, index, 0,"),
        (FastPath.receive, IS_OLD, "if not voting.has_epoch:"),
        (Voting.begin_epoch, "self.heard = {}", "pass"),
        spite=0.4,
    ),
    "votes_told_early": WindowFault(
        "a vote is told before it is durable",
        8, (Voting.flush, "send_when_durable(", "send("), moment=Vote, mischief=0.4, disks=0.03,
    ),
    "own_votes_counted_early": WindowFault(
        "one's own vote counts before it is durable",
        131, (Voting.stored, "<= self._journal.stored_number", ""),
    ),
    "votes_forgotten": WindowFault(
        "votes are forgotten in a crash",
        5, (VoteLog.__init__, "index else None", "index else None; self.drop()"),
    ),
    "lost_votes_are_none": WindowFault(
        "who cannot read its votes thinks that it has given none",
        15, (VoteLog.__init__, "_lost = hard.reach", "_lost = None"),
        rot=0.9, crashes=0.01,
    ),
    "votes_after_a_promise": WindowFault(
        "one that has promised a later epoch goes on voting in the one that it has",
        None,
        (FastPath.receive, IS_OLD, "if message.epoch != node.journal.current_epoch:"),
        (Voting.begin_epoch, "self._journal.promised", "self._journal.current_epoch"),
        (Voting.has_epoch, "self._journal.promised", "self._journal.current_epoch"),
    ),
    "appends_before_adoption": WindowFault(
        "one appends entries of a promised epoch whose history it has not", 0,
        (FollowerRole._take_proposal, "self._is_adopted:", "self._log.holds(message.before):"),
    ),
    "proposes_while_open": WindowFault(
        "the leader proposes in an open window",
        1, (WindowKeeper.is_open, "self._opened is not None", "False"),
    ),
    "changes_while_open": WindowFault(
        "a change of members does not wait for the end of a window",
        2,
        (WindowKeeper.yield_log, "return not self.is_open", "return True"),
        (Node.change, "self._proposer()", "self._role"),
        changes=0.02,
    ),
    "learned_is_none": WindowFault(
        "who has settled its vote answers none",
        8, (Voting._behind, "return found + votes", "return () if found else votes"),
    ),
    "answers_later": WindowFault(
        "one that has adopted a later epoch still answers the leader before: it has no votes",
        None, (FastPath.receive, IS_OLD, ANSWERED),
    ),
    "closes_in_memory": WindowFault(
        "a final word is forgotten in a crash",
        None, (VoteLog.__init__, "hard.votes.closed", "0"),
    ),
    "one_vote_is_all": WindowFault(
        "who voted for something behind another log is thought to vote no more",
        None, (Voting.next_votes,
        "known[chain].chain for disk, known in self.heard.items() if chain in known",
        "vote.chain for disk, known in self.heard.items() for vote in known.values()"
        " if vote.index == self._journal.log.last.index + 1"),
    ),
    "reads_while_open": WindowFault(
        "a read is confirmed while a window is open",
        7, (WindowKeeper._is_done, "self._opened is None and", ""),
    ),
    "silent_is_no": WindowFault(
        "who is silent counts as one without a vote", 5, (forced_entries, SILENT, "silent = 0"),
        spite=0.4,
    ),
    "one_word_too_few": WindowFault(
        "one final word less is waited for; or, the same, one vote more is asked for",
        5, (forced_entries, SILENT, f"{SILENT}; silent &= silent - 1"), spite=0.4,
    ),
    "votes_ignored": WindowFault(
        "a new leader ignores votes", 5, (CandidateRole._lead, FORCED, "forced = []"), spite=0.4
    ),
    "late_promises": WindowFault(
        "a promise that comes after the history was chosen counts for the votes alone",
        414, (CandidateRole._evaluate, "if highest >", "if self._history is None and highest >"),
        system=ALL_ABOARD, late=NoneType, loss=0.1, stir=30, crashes=0.002, spite=0.4,
    ),
    "relabelled": WindowFault(
        "what is forced gets the new epoch",
        5, (CandidateRole._lead, FORCED, RELABELLED), spite=0.4,
    ),
    "counts_beyond_the_leader": WindowFault(
        "a follower commits what the leader's disk was not said to have",
        None, (FollowerRole._count, "min(reached, index)", "reached"),
    ),
    "stored_in_another_epoch": WindowFault(
        "a follower counts what another one has stored in an earlier epoch",
        None, (Node.receive, "case Ack() |", "case Ack():\n"
        "            self._role.receive(sender, message)\n        case"),
    ),
}  # fmt: skip


@contextmanager
def with_fault(name: str) -> Iterator[None]:
    """Patch in the bug `name`, and turn off the check of sent messages against the disk.

    The bug must then be found by its consequences.
    """
    with pytest.MonkeyPatch.context() as patch:
        for where, right, wrong in FAULTS[name].edits:
            function: FunctionType = where.fget if isinstance(where, property) else where
            source = dedent(getsource(function))
            source = source[source.index("def ") :]
            assert right in source, f"{name}: {function.__qualname__} says {right!r} no more"
            made: dict[str, Any] = {}
            exec(source.replace(right, wrong), function.__globals__, made)
            patch.setattr(function, "__code__", made[function.__name__].__code__)
        patch.setattr(Invariants, "said", lambda *_: None)
        yield


def first_find(name: str, seeds: range) -> str:
    """Return the first seed whose walk finds the bug `name`, with the broken rule; or "".

    A walk that only fails to make progress does not count as finding the bug.
    """
    with with_fault(name):
        for seed in seeds:
            try:
                Walk(seed, **FAULTS[name].weather).run(5)
            except (Violation, BrokenInvariant) as error:
                if str(error) != NO_PROGRESS:
                    return f"seed {seed}: {error}"
    return ""
