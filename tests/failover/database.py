"""A fake database with PostgreSQL's traps, and the steps of a `VotingDriver` for it.

Replication and rewinds compare only the timelines' numbers. Two promotions can thus choose one
timeline, and a diverged standby acknowledges writes that it lacks. `lineage` must prevent that.

A step is a generator that yields between its statements, so its caller can cut it off anywhere.
"""

from contextlib import suppress
from itertools import count, groupby, takewhile
from typing import NamedTuple

from coord.programs.failover.driver import Duty, StepError
from coord.programs.failover.rules import lineage
from coord.programs.failover.rules.actions import Cause, Probe
from coord.programs.failover.rules.lineage import Course, Lineage, Mark, Timeline

REPLAYED_AGAIN = 5
"""How many entries a standby replays once more after a restart."""
_serials = count()


class Entry(NamedTuple):
    """One record of the log. It equals only its own replicas."""

    serial: int
    timeline: int
    mark: int = 0


class Database:
    """One copy. Its position is a count of entries."""

    def __init__(self, name, copies):
        self.name, self.copies = name, copies
        self.log, self.replayed = (Entry(-1, 1),), 1
        self.is_running, self.is_primary, self.is_replaying = True, False, True
        self.is_half_rewound = False
        self.cut_from = set()
        """The names of the copies that it cannot reach."""
        self.source, self.connected_in, self.acknowledges_in = None, None, None
        self.term, self.voters = 0, None
        """As a primary: a write waits for one of these voters, in this term."""
        self.course = None
        """What its last attempt to follow has found."""
        self.late_step = None
        """A step that was cut off, and whose next statement may still take effect."""

    # The server

    def write(self, mark=0):
        """Append an entry, and return the log up to it."""
        self.log += (Entry(next(_serials), self.log[-1].timeline, mark),)
        self.replayed = len(self.log)
        return self.log

    def is_acknowledged(self, written):
        """Whether a client is told that the last entry of `written` is committed."""
        if not (self.is_running and self.is_primary and self.log[: len(written)] == written):
            return False
        return self.voters is None or any(len(x.log) >= len(written) for x in self.acknowledgers)

    @property
    def acknowledgers(self):
        voters = [self.copies[name] for name in self.voters.names if name in self.copies]
        named = [each for each in voters if each.acknowledges_in == self.term]
        return [each for each in named if each.source is self and each.is_streaming]

    def reaches(self, other):
        is_cut = other.name in self.cut_from or self.name in other.cut_from
        return self.is_running and other.is_running and not is_cut

    @property
    def is_streaming(self):
        source, at = self.source, len(self.log)
        if self.is_primary or source is None or not self.reaches(source):
            return False
        return at <= len(source.log) and source.log[at - 1].timeline == self.log[-1].timeline

    def replicate(self, entries=1000):
        if self.is_streaming:
            self.log += self.source.log[len(self.log) : len(self.log) + entries]
        if self.is_running and self.is_replaying:
            self.replayed = min(len(self.log), self.replayed + entries)

    def crash(self):
        self.is_running, self.late_step = False, None

    def boot(self):
        """Start as a standby, with the source that it had."""
        if not self.is_half_rewound:
            self.is_running, self.is_primary = True, False
            self.replayed = max(1, min(self.replayed, len(self.log) - REPLAYED_AGAIN))

    def rebuild(self, primary):
        self.log, self.replayed, self.course = primary.log, len(primary.log), None
        self.is_running, self.is_primary, self.is_half_rewound = True, False, False
        self._point_at(None)

    def run_late_statement(self):
        step, self.late_step = self.late_step, None
        with suppress(StepError):
            next(step or iter(()), None)

    @property
    def lineage(self):
        log = self.log[: self.replayed]
        runs = groupby(range(len(log)), lambda at: log[at].timeline)
        return Lineage(
            marks=frozenset(Mark(each.mark, each.timeline) for each in log if each.mark),
            history=tuple(Timeline(number, next(run)) for number, run in runs),
            position=self.replayed,
        )

    @property
    def mark(self):
        return next((each.mark for each in reversed(self.log[: self.replayed]) if each.mark), 0)

    @property
    def is_at_rest(self):
        return self.source is None and self.replayed == len(self.log)

    # The driver

    def probe(self, order):
        yield from self._statement()
        if order.duty is Duty.PRIMARY and not self.is_primary:
            raise StepError("it is no primary", Cause.GONE)
        is_stalled = self.is_primary and self.voters is not None and not self.acknowledgers
        return Probe(
            self.replayed, mark=self.mark, is_at_rest=self.is_at_rest, is_stalled=is_stalled
        )

    def promote(self, order):
        yield from self.detach(order)
        self.term, self.voters = order.token, order.voters
        yield from self._statement()
        if not self.is_primary:
            self.log += (Entry(next(_serials), self.log[-1].timeline + 1),)
            self.is_primary, self.replayed = True, len(self.log)
        yield from self._statement()
        self.write(mark=order.token)

    def demote(self, _order):
        self.late_step = None
        yield
        self.is_primary = False

    def detach(self, _order):
        self.late_step = None
        yield from self._statement()
        self._point_at(None)
        while not self.is_at_rest:
            yield from self._statement()

    def follow(self, order):
        self.late_step, primary = None, self.copies[order.primary]
        if self.connected_in != order.token:
            yield from self.detach(order)
            self._judge(primary, order)
            yield from self._statement()
            self._point_at(primary, order.token)
        while self.mark != order.token:
            yield from self._statement()
        self._judge(primary, order)
        yield from self._statement()
        if self.course is Course.ACKNOWLEDGE:
            self.acknowledges_in = order.token

    def stay(self, _order):
        yield from self._statement()
        if not self.is_primary:
            raise StepError("it is no primary")
        written = self.write()
        while not self.is_acknowledged(written):
            yield from self._statement()

    def rewind(self, order):
        primary = self.copies[order.primary]
        yield from self._statement()
        self._read(primary, order)  # the dry run
        ours, theirs = self.lineage.history, primary.lineage.history
        shared = len(list(takewhile(lambda x: x[0] == x[1], zip(ours, theirs, strict=False))))
        fork = min(each[shared].begin for each in (ours, theirs) if each[shared:])
        log = self.log[:fork] + primary.log[fork:]
        assert log == primary.log, "a rewind has mixed two histories"
        self.is_half_rewound, self.is_running = True, False
        yield
        self.log, self.replayed = log, len(log)
        self.is_half_rewound, self.is_running = False, True

    def _statement(self):
        yield
        if self.is_half_rewound:
            raise StepError("a rewind was cut off, so rebuild it")
        if not self.is_running:
            raise StepError("it does not run", Cause.GONE)

    def _point_at(self, source, token=None):
        self.source, self.connected_in, self.acknowledges_in = source, token, None

    def _read(self, primary, order):
        if not (self.reaches(primary) and primary.is_primary and primary.mark == order.token):
            raise StepError(f"{primary.name} does not answer as the primary of this term")
        return primary.lineage

    def _judge(self, primary, order):
        ours, theirs = self.lineage, self._read(primary, order)
        self.course = lineage.course(ours, theirs, order.token, order.voters)
        if why := lineage.divergence(ours, theirs, order.voters):
            cause = Cause.REWINDABLE if self.course is Course.REWIND else Cause.OTHER
            raise StepError(f"it has diverged: {why}", cause)
