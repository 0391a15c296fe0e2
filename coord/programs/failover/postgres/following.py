"""Rule 13: connects a standby to the primary, if its lineage allows that.

A standby first connects under a name that no commit waits for. A voter gets its name for this term
only once it has replayed the term's mark.
"""

import math
from contextlib import AbstractContextManager, closing, suppress
from typing import Final

import trio

from coord.programs.failover.driver import Order, StepError, time_limit
from coord.programs.failover.postgres import facts, flaws, rewinding
from coord.programs.failover.postgres.copy import Copy
from coord.programs.failover.postgres.facts import State
from coord.programs.failover.postgres.folder import REWOUND
from coord.programs.failover.postgres.link import Link
from coord.programs.failover.postgres.polling import Polling
from coord.programs.failover.postgres.rewinding import HopelessError
from coord.programs.failover.postgres.server import Control
from coord.programs.failover.postgres.source import demand_for, voter_name
from coord.programs.failover.rules import lineage, timing
from coord.programs.failover.rules.actions import Cause
from coord.programs.failover.rules.lineage import Course, Lineage

_OLDEST_WAL: Final = """
select min(('x' || substr(name, 9, 8))::bit(32)::bigint * 4294967296
    + ('x' || substr(name, 17, 8))::bit(32)::bigint * bytes_per_wal_segment)
from pg_ls_waldir(), pg_control_init() where name ~ '^[0-9A-F]{24}$'"""


async def lead_to_another_voter(copy: Copy, order: Order) -> None:
    """Give a rewound copy a source while there is no primary. It cannot vote until it answers.

    It connects under a name that no commit waits for. The mark shows that the other voter has
    followed the primary from which the copy was rewound.
    """
    control, mark = await copy.server.control(), copy.folder.read(REWOUND)
    for name in order.voters.names if order.voters else ():
        if name == order.name:
            continue
        with suppress(StepError), trio.move_on_after(timing.SHORT_LIMIT * order.timeout):
            other = await facts.lineage_of_standby(name, copy.login)
            has_mark = any(b"%d" % each.token == mark for each in other.marks)
            if has_mark and _has_needed_wal(other, other.position, control):
                copy.store_source(name)
                return


def _has_needed_wal(source: Lineage, end: float, control: Control) -> bool:
    """Whether a source, whose last timeline has this end, can make a rewound copy consistent."""
    numbers = [each.number for each in source.history]
    ends = dict(zip(numbers, [*(each.begin for each in source.history[1:]), end], strict=True))
    return control.least_position <= ends.get(control.least_timeline, 0)


class Follower:
    """Follows the primary of one term."""

    def __init__(self, copy: Copy, order: Order) -> None:
        self._copy, self.order, self.token = copy, order, order.token or 0
        self._is_voter = order.voters is not None and order.name in order.voters.names
        self._primary: Lineage | None = None
        self._admitted = ""
        """The start of the server that was judged at rest, and allowed to connect."""
        self._has_restarted = False

    async def follow(self, state: State) -> None:
        """Return once the standby streams, and belongs to the primary's history."""
        self._copy.sources.keep_name(state.source)
        if self._is_done(state):
            return
        await self._admit(state)
        with trio.move_on_after(timing.SHORT_LIMIT * self.order.timeout):
            await self._catch_up()
            return
        state = await self._copy.state()
        with self._limit_for_primary():
            raise await self._hindrance(state)

    async def lead_rewound_copy(self) -> None:
        """Give this primary to a copy that takes no connections until it has caught up.

        The primary from which it was rewound may have lost its term.
        """
        copy, name = self._copy, self.order.primary
        control = await copy.server.control()
        with self._limit_for_primary():
            primary = await facts.lineage_of_primary(name, copy.login)
        if not _has_needed_wal(primary, math.inf, control):
            raise HopelessError(copy, name, f"after its rewind it needs WAL that {name} lacks")
        copy.store_source(name)

    def _limit_for_primary(self) -> AbstractContextManager[None]:
        silence = f"PostgreSQL at {self.order.primary} has not answered"
        return time_limit(timing.SHORT_LIMIT * self.order.timeout, silence)

    def _wanted(self, state: State) -> tuple[str, str]:
        """Return the source and the demand of a standby in this state."""
        order, name = self.order, ""
        if order.voters and self._is_voter and state.mark == self.token:
            name = voter_name(order.voters, order.name, self.token)
        # A demand that is first made in a promotion could come too late for the first commits.
        demand = demand_for(order.voters, order.name, self.token, state.demand)
        return self._copy.sources.text(order.primary, name), demand

    def _is_done(self, state: State) -> bool:
        if not (state.streamed_timeline and state.is_receiver_steady):
            return False
        if (state.source, state.demand) != self._wanted(state):
            return False
        if state.mark == self.token:
            return True
        # 0.19's script stores no mark in its promotions.
        if (primary := self._primary) is None or primary.newest_mark.token == self.token:
            return False
        return self._admitted == state.started and state.streamed_timeline == primary.timeline

    async def _admit(self, state: State) -> None:
        """Raise StepError unless the standby may connect."""
        copy, order = self._copy, self.order
        is_new = self._admitted != state.started
        if must_rest := is_new and self._is_voter and state.mark != self.token:
            with time_limit(timing.LAG_MAX * order.timeout, "it still replays its own WAL"):
                await copy.come_to_rest()
        own = await facts.lineage_of_standby(order.name, copy.login)
        with self._limit_for_primary():
            self._primary = primary = await facts.lineage_of_primary(order.primary, copy.login)
        if order.voters and primary.newest_mark.token != self.token:
            raise StepError(f"{order.primary} lacks the mark of its term, and is not followed")
        # A standby that catches up passes the beginning of each timeline before its mark.
        voters = order.voters if must_rest else None
        if lineage.divergence(own, primary, voters):
            self._admitted = ""
            await copy.disconnect()
            raise await self._verdict(own, primary)
        if copy.is_aside or (is_new and self._drop_foreign_timelines(own, primary)):
            self._has_restarted = True
            await copy.server.stop(timing.LAG_MAX * order.timeout, 0)
            await copy.start()
            raise StepError("it restarts, to learn the primary's timeline", Cause.STARTING)
        self._admitted = state.started

    async def _verdict(self, own: Lineage, primary: Lineage) -> StepError:
        copy, order = self._copy, self.order
        why = f"it has diverged: {lineage.divergence(own, primary, order.voters)}"
        course = lineage.course(own, primary, self.token, order.voters)
        if course is Course.REBUILD:
            return HopelessError(copy, order.primary, f"{why}. A rewind would not find the fork")
        await rewinding.refuse_if_unfit(copy, order.primary, why)
        if course is Course.REWIND:
            return StepError(why, Cause.REWINDABLE)
        return StepError(
            f"{why}. To discard that, run `postgres.sh rewind {order.primary}` on its host"
        )

    def _drop_foreign_timelines(self, own: Lineage, primary: Lineage) -> bool:
        """A standby that has only heard of a lost timeline would wait for that one for ever."""
        folder = self._copy.folder
        files = sorted(folder.path.glob("pg_wal/????????.history"))
        later = [each for each in files if int(each.stem, 16) > own.timeline]
        if not later or self._has_restarted:
            return False
        text = folder.read(later[-1]).decode(errors="replace")
        history = facts.history_in(text, int(later[-1].stem, 16))
        if history == primary.history[: len(history)]:
            return False
        folder.remove(*later)
        return True

    async def _catch_up(self) -> None:
        copy = self._copy
        has_woken = False
        async for _ in Polling():
            if (state := await copy.state()).started != self._admitted:
                raise StepError("PostgreSQL has restarted")
            if self._is_done(state):
                return
            source, demand = self._wanted(state)
            if (state.source, state.demand) != (source, demand):
                await copy.configure(state, source=source, demand=demand)
            elif state.is_out_of_wal and not has_woken:
                has_woken = True
                await copy.wake_replay()
            elif self._is_voter or not state.streamed_timeline:  # commits may wait for it
                await copy.end_hindering_queries()

    async def _hindrance(self, state: State) -> StepError:
        """Find out why the standby does not follow. PostgreSQL says that only in its log."""
        copy, primary = self._copy, self.order.primary
        with closing(Link(primary, copy.login)) as link:
            [[oldest]] = await link.ask(_OLDEST_WAL)
        if state.position < int(oldest):
            why = f"{primary} no longer has the WAL that it needs (raise wal_keep_size)"
            if state.has_archive:
                return StepError(f"{why}. It must get that from its restore_command")
            return HopelessError(copy, primary, why)
        if state.streamed_timeline:
            return StepError(f"it has yet to replay the promotion of {primary}")
        if refusal := await flaws.refusal_of_replication(copy, primary):
            return StepError(refusal)
        return StepError(f"it does not stream from {primary}. If that lasts, see PostgreSQL's log")
