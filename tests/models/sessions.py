"""What is searched of sessions: the events that may happen, and the rules that are left out."""

from pathlib import Path

import attrs

from tests.models.checker import Fault


@attrs.frozen
class SessionModel:
    variant: str
    """Macros of the model, with spaces between them."""
    timeout: int = 3
    """In leases."""
    delay: int = 2
    """The most leases that a report and its echo take together."""
    goal: str = ""
    """A condition; a decision of the leader while it holds counts as a fault."""
    file = Path(__file__).with_name("sessions.pml")

    @property
    def macros(self) -> dict[str, str]:
        macros = {"T": str(self.timeout), "DELAY": str(self.delay)}
        if self.goal:
            macros["GOAL"] = f"'({self.goal})'"  # spin hands it to a shell
        return macros | dict.fromkeys(self.variant.split(), "")

    def __str__(self) -> str:
        return f"sessions, T={self.timeout} DELAY={self.delay} {self.variant}".rstrip()


EVERYTHING = "MOVES TIMEOUTS WRITES LEADERS RESTARTS"

CLEAN = (
    SessionModel("LEADERS"),
    SessionModel("BEGINS LEADERS"),
    SessionModel("MOVES WRITES", delay=5),
    SessionModel("MOVES TIMEOUTS RESTARTS", delay=5),
)
"""Small ones, which hold."""

CLEAN_AT_LENGTH = (
    SessionModel(EVERYTHING, delay=2),
    SessionModel("MOVES LEADERS", delay=5),
    SessionModel("BEGINS MOVES LEADERS RESTARTS"),
    SessionModel("MOVES TIMEOUTS WRITES RESTARTS", timeout=4, delay=6),
)
"""Larger ones, which hold."""

REACHED = (SessionModel("MOVES LEADERS", goal="connection&&applied==own&&committed>own&&leads==2"),)
"""A deposed leader decides, while the client's replica lacks an abandoned ATTACH."""

_OLD = "HOMES WITHDRAWS NO_HANDSHAKE_CUT PAUSE_UNCOUNTED NO_CONTACT SHORTENS"


def _fault(name: str, variant: str) -> Fault:
    return Fault(name, SessionModel(variant), breaks=1)


BROKEN = (
    _fault("release 0.7, with pauses alone", _OLD),
    _fault("release 0.7, with everything", f"{_OLD} {EVERYTHING}"),
    _fault("its homes alone, with an abandoned ATTACH", "HOMES MOVES"),
    _fault("its homes alone, with a new leader", "HOMES LEADERS"),
    _fault("rule 1: a ping is answered without a lease", "NO_LEASE"),
    _fault("rule 2: an attachment is not reported", "ATTACH_UNLISTED"),
    _fault("rule 2: a lost report is not repeated", "LISTED_ONCE"),
    _fault("rule 2: a newer attachment withdraws a ping", "MOVES WITHDRAWS"),
    _fault("rule 2: a new leader hears of no connection", "LEADERS NO_RELISTING"),
    _fault("rule 3: a silent connection stays", "NO_SILENCE_CUT"),
    _fault("rule 3: a handshake waits for ever", "NO_HANDSHAKE_CUT"),
    _fault("rule 4: a pause is no time without a lease", "PAUSE_UNCOUNTED"),
    _fault("rule 5: a lagging replica has no claim", "MOVES LAGGING_IGNORED"),
    _fault("rule 5: a silent replica's lease is not awaited", "NO_LEASE_TO_WAIT"),
    _fault("rule 6: a missing attachment is no claim", "NO_LACKING"),
    _fault("rule 7: a new leader waits for one lease", "LEADERS SHORT_GRACE"),
    _fault("rule 7: an old link's claims are dropped", "RESTARTS LINK_FORGOTTEN"),
    _fault("rule 8: a deposed leader counts silence", "LEADERS NO_CONTACT"),
    _fault("rule 9: resuming shortens the timeout", "MOVES TIMEOUTS SHORTENS"),
    _fault("a write overtakes the reports", "WRITES OVERTAKES"),
)
"""Faults, all of which are found."""
