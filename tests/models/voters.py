"""The instances of `voters.pml` that spin checks, to show that a fail-over loses no write."""

from pathlib import Path

import attrs

from tests.models.checker import Fault


@attrs.frozen
class VoterModel:
    elections: int
    writes: int
    variant: str = ""
    """Space-separated macros of `voters.pml`. Each enables a kind of event or plants a bug."""
    goal: str = ""
    """A Promela condition that some state must meet; "" for none. That state fails an assertion."""
    file = Path(__file__).with_name("voters.pml")

    @property
    def macros(self) -> dict[str, str]:
        macros = {"ELECTIONS": str(self.elections), "WRITES": str(self.writes)}
        if self.goal:
            macros["GOAL"] = f"'({self.goal})'"  # spin hands it to a shell
        return macros | dict.fromkeys(self.variant.split(), "")

    def __str__(self) -> str:
        return f"voters, {self.elections} elections, {self.writes} writes {self.variant}".rstrip()


CLEAN = (VoterModel(2, 2, "GAP"), VoterModel(2, 1, "FORCE"), VoterModel(2, 1, "CHANGE"))
"""Small instances of the correct model, in which all invariants must hold."""

CLEAN_AT_LENGTH = (
    VoterModel(4, 2),
    VoterModel(3, 2, "GAP"),
    VoterModel(3, 2, "FORCE"),
    VoterModel(2, 2, "GAP FORCE"),
    VoterModel(2, 2, "CHANGE"),
)
"""Larger instances of the correct model, which only `python -m tests.models` searches."""

REACHED = (VoterModel(1, 2, goal="copy[0].mark==2&&holder==1&&acknowledged_length==3"),)
"""A state that the correct model must reach: the old primary acknowledges its successor's write."""

BROKEN = (
    Fault("12: commits wait only after the mark", VoterModel(2, 1, "GAP WAITS_LATE"), 1),
    Fault("13: no mark is awaited", VoterModel(2, 2, "GAP ACKNOWLEDGES_EARLY"), 1),
    Fault("13: a timeline needs no mark", VoterModel(2, 2, "GAP ANY_TIMELINE"), 2),
    Fault("13: marks are not compared", VoterModel(3, 1, "ANY_MARKS"), 2),
    Fault("14: a voter keeps its source", VoterModel(1, 1, "NOT_DETACHED"), 1),
    Fault("14: a statement lands after the vote", VoterModel(1, 1, "LATE_STATEMENT"), 2),
    Fault("14: a vote before the replay's end", VoterModel(1, 1, "VOTES_EARLY"), 1),
    Fault("14: one vote elects", VoterModel(1, 1, "ONE_VOTE"), 1),
    Fault("14: only positions are compared", VoterModel(3, 2, "POSITIONS_ONLY"), 1),
    Fault("15: a copy from before a change is elected", VoterModel(2, 1, "CHANGE NO_SINCE"), 1),
    Fault("17: a copy votes during its rewind", VoterModel(2, 2, "VOTES_IN_A_REWIND"), 1),
)
"""Variants that break the rule with this number. spin must find each bug."""
