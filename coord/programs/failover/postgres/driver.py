"""The steps of a fail-over for PostgreSQL. A demotion restarts the server as a standby."""

import math
from contextlib import AbstractContextManager, closing, suppress
from typing import Final

import trio

from coord.programs.failover.driver import Duty, Order, StepError, time_limit
from coord.programs.failover.postgres import facts, flaws, rewinding
from coord.programs.failover.postgres.copy import Copy
from coord.programs.failover.postgres.facts import State
from coord.programs.failover.postgres.folder import PROMOTING, REWOUND, STANDBY
from coord.programs.failover.postgres.following import Follower, lead_to_another_voter
from coord.programs.failover.postgres.link import Link, listens
from coord.programs.failover.postgres.polling import Polling
from coord.programs.failover.postgres.rewinding import HopelessError
from coord.programs.failover.postgres.source import demand_for
from coord.programs.failover.rules import timing
from coord.programs.failover.rules.actions import Cause, Probe

# Shares of T. A demotion's two stops together stay below T/3.
FAST_STOP: Final = 0.2
IMMEDIATE_STOP: Final = 0.1
START_LIMIT: Final = 0.2
FENCE_LIMIT: Final = 0.1
LEAST_FENCE: Final = 0.01
EXAMINATION: Final = 0.5
REVIVAL: Final = 0.5
REWIND_PAUSE_MAX: Final = 64

REWINDS_MAX: Final = 3
"""After so many failed dry runs in a term, `status` also says how to rebuild the copy."""

_FENCE: Final = f"""copy (select where false) to program
'test -e {STANDBY} || {{ touch {STANDBY}; kill -s QUIT $(head -n 1 postmaster.pid); }}'"""
_TEST_COMMIT: Final = """
set local synchronous_commit = on; select pg_logical_emit_message(true, 'coord', '')"""


class PostgresDriver:
    """A `VotingDriver` for the PostgreSQL on the sidecar's host."""

    def __init__(self, copy: Copy, voters: tuple[str, ...]) -> None:
        """`voters` are the sidecar's own options, which may not be the term's yet."""
        self._copy, self._may_become_voter = copy, copy.name in voters
        self._follower: Follower | None = None
        self._flaws, self._examined_at = list[str](), -math.inf
        self._is_unit_fit = not copy.server.installation.unit
        self._recovered = self._replicated = ""
        """The last start of the server after which it has replayed its own WAL, or replicated."""
        self._acknowledged, self._acknowledged_at = 0, 0.0
        self._has_started = False
        """Whether this driver has started the server, which has not answered since."""
        self._dead_since = math.inf
        self._failed_rewinds, self._rewind_at = 0, -math.inf

    def close(self) -> None:
        """Close the connection."""
        self._copy.link.close()

    async def probe(self, order: Order) -> Probe:
        """Check the role and the settings, and read the position."""
        copy = self._copy
        rewinding.refuse_if_rewinding(copy, order.primary)
        is_due = trio.current_time() >= self._examined_at + EXAMINATION * order.timeout
        if is_due:  # an old connection hides a server that takes no new ones
            copy.link.close()
        with self._limit(timing.SHORT_LIMIT, order):
            state = await self._state()
            self._demand_duty(order, state)
            if is_due or self._flaws:
                await self._examine(order)
        self._demand_recovered(order, state)
        found = self._flaws
        if order.voters and order.duty is Duty.PRIMARY and not _has_demand(order, state):
            found = [*found, "synchronous_standby_names was changed: switch to another voter"]
        return Probe(
            state.position,
            is_cold=self._replicated != state.started,
            flaws="; ".join(found),
            mark=state.mark,
            is_at_rest=_can_vote(order, state),
            is_stalled=self._is_stalled(order, state),
        )

    async def promote(self, order: Order) -> None:
        """Stop the unfenced copies if they answer, and make this one the primary."""
        self._copy.server.demand_whole_folder()
        fence_by = trio.current_time() + LEAST_FENCE * order.timeout
        failure = None
        with self._limit(timing.LONG_LIMIT, order, "has not ended its promotion"):
            if not order.voters:
                with trio.move_on_after(FENCE_LIMIT * order.timeout):
                    await self._fence(order)
                await self._promote(order)
                return
            # With voters, a fence only spares clients a wait, so the promotion does not await it.
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._fence, order)
                try:
                    await self._promote(order)
                except StepError as error:
                    failure = error
                nursery.cancel_scope.deadline = fence_by
        if failure:
            raise failure

    async def demote(self, order: Order) -> None:
        """Restart a primary as a standby, which can tell its position and send its last WAL."""
        copy, seconds = self._copy, order.timeout
        with self._limit(timing.LONG_LIMIT, order, "was killed, but has not ended"):
            if await self._runs_as_standby(order):
                return
            copy.link.close()
            is_orderly = await copy.server.stop(FAST_STOP * seconds, IMMEDIATE_STOP * seconds)
        with trio.move_on_after(FENCE_LIMIT * seconds):
            if await listens(copy.name):
                raise StepError(
                    f"a server listens at {copy.name}, but none runs in {copy.folder.path}."
                    " Stop it, or set PGDATA"
                )
        # A copy that cannot start takes no writes either, and must not hold up the election.
        with suppress(StepError), trio.move_on_after(START_LIMIT * seconds):
            await self._start()
            if is_orderly:  # a switch waits for its position
                await copy.server.until_ready()

    async def follow(self, order: Order) -> None:
        """Replicate from the primary, unless the copy has diverged."""
        copy = self._copy
        rewinding.refuse_if_rewinding(copy, order.primary)
        if self._follower is None or self._follower.token != order.token:
            self._follower = Follower(copy, order)
            self._failed_rewinds, self._rewind_at = 0, -math.inf
        self._follower.order = order  # T may have changed
        with self._limit(timing.LONG_LIMIT, order):
            await self._revive(order)
            try:
                state = await self._state()
            except StepError:
                if copy.folder.has(REWOUND):
                    await self._follower.lead_rewound_copy()
                raise
            self._demand_duty(order, state)
            try:
                await self._follower.follow(state)
            except StepError as error:
                if error.cause is Cause.REWINDABLE and trio.current_time() < self._rewind_at:
                    raise StepError(str(error)) from None
                raise

    async def detach(self, order: Order) -> None:
        """Leave the source. A voter also replays all that it has received."""
        copy = self._copy
        copy.server.demand_whole_folder()
        with self._limit(timing.LONG_LIMIT, order, "still replays its WAL, or is silent"):
            if copy.is_aside:
                await copy.server.stop(timing.LAG_MAX * order.timeout, 0)
                await self._start()
            await self._revive(order)
            try:
                await self._state()
            except StepError:
                if copy.folder.has(REWOUND):
                    await lead_to_another_voter(copy, order)
                raise
            await (copy.come_to_rest() if _is_voter(order) else copy.disconnect())

    async def stay(self, order: Order) -> None:
        """Rule 16: make a commit that waits for another voter."""
        state = await self._state()
        if state.is_standby or not _has_demand(order, state):
            raise StepError("PostgreSQL is no longer the primary of its term")
        await self._copy.link.ask(_TEST_COMMIT)

    async def rewind(self, order: Order) -> None:
        """Rule 17: rewind the copy. Each attempt stops it, so the pauses between them grow."""
        self._failed_rewinds += 1
        try:
            await rewinding.rewind(self._copy, order.primary)
        except StepError as error:
            if self._failed_rewinds < REWINDS_MAX or isinstance(error, HopelessError):
                raise
            raise HopelessError(self._copy, order.primary, f"{error}. This lasts") from None
        finally:
            pause = min(2 ** (self._failed_rewinds - 1), REWIND_PAUSE_MAX) * order.timeout
            self._rewind_at, self._has_started = trio.current_time() + pause, True
            with trio.move_on_after(START_LIMIT * order.timeout):
                await self._copy.server.until_ready()

    def _limit(
        self, share: float, order: Order, overdue: str = "has not answered"
    ) -> AbstractContextManager[None]:
        return time_limit(share * order.timeout, f"PostgreSQL at {order.name} {overdue}")

    async def _state(self) -> State:
        state = await self._copy.state()
        self._has_started = False
        if self._copy.folder.has(REWOUND):
            self._copy.folder.remove(REWOUND)
        if state.streamed_timeline or not state.is_standby:
            self._replicated = state.started
        return state

    def _demand_duty(self, order: Order, state: State) -> None:
        if order.duty is Duty.PRIMARY and state.is_standby:
            raise StepError("PostgreSQL is a standby, as after a restart", Cause.GONE)
        if order.duty is Duty.STANDBY and not state.is_standby:
            raise StepError("PostgreSQL is a primary without a term: restart its sidecar")

    def _demand_recovered(self, order: Order, state: State) -> None:
        """Rule 3: a restarted standby's position is too low until it has replayed its own WAL."""
        is_held = state.replay_wait in ("RecoveryApplyDelay", "RecoveryPause")
        if not state.is_standby or state.received or state.is_out_of_wal or is_held:
            self._recovered = state.started
        is_electing = not (order.voters or order.primary or order.duty is Duty.EITHER)
        if is_electing and self._recovered != state.started:
            raise StepError("PostgreSQL starts, and replays its WAL", Cause.STARTING)

    async def _examine(self, order: Order) -> None:
        is_voter = self._may_become_voter or _is_voter(order)
        found = await flaws.flaws_of(self._copy, is_voter=is_voter)
        if order.duty is Duty.EITHER:  # or the first primary's commits might wait for ever
            with trio.move_on_after(FENCE_LIMIT * order.timeout):
                found += filter(None, [await flaws.flaw_of_logins(self._copy)])
        if not self._is_unit_fit:
            flaw = await flaws.flaw_of_unit(self._copy.server.installation.unit)
            found += filter(None, [flaw])
            self._is_unit_fit = not flaw
        self._flaws, self._examined_at = found, trio.current_time()

    def _is_stalled(self, order: Order, state: State) -> bool:
        """A dead host's connection stays for a minute, so it counts only while it keeps up."""
        if state.is_standby or not order.voters:
            return False
        if state.acknowledged is None:
            return True
        now = trio.current_time()
        if state.acknowledged != self._acknowledged or state.acknowledged >= state.position:
            self._acknowledged, self._acknowledged_at = state.acknowledged, now
        return now > self._acknowledged_at + timing.SHORT_LIMIT * order.timeout

    async def _promote(self, order: Order) -> None:
        """Rule 12: commits wait before the first can be made, and the mark precedes the return."""
        copy, token = self._copy, order.token or 0
        await copy.end_earlier_steps()
        state = await self._state()
        if copy.is_aside:
            raise StepError("it was started without its newer timelines: restart its sidecar")
        demand = demand_for(order.voters, order.name, token, state.demand)
        await copy.configure(state, demand=demand)
        if state.is_standby:
            copy.folder.write(PROMOTING)
            await copy.link.ask("select case when pg_is_in_recovery() then pg_promote(false) end")
            async for _ in Polling():
                if not (state := await copy.state()).is_standby:
                    break
                await copy.end_hindering_queries()
        if (state := await copy.state()).mark > token:
            raise StepError(f"it has the mark of the later term {state.mark}")
        await copy.configure(state, source="")
        await copy.link.ask(
            f"""select pg_replication_origin_create('coord/{token}/' || {facts.TIMELINE})
            where not exists (select from {facts.MARKS} where token = {token})"""
        )
        copy.folder.remove(PROMOTING)

    async def _fence(self, order: Order) -> None:
        """A primary whose sidecar has died may still run. If it is silent, it is taken for dead."""

        async def fence(name: str) -> None:
            with suppress(StepError, ValueError), closing(Link(name, self._copy.login)) as link:
                await link.ask(_FENCE)

        async with trio.open_nursery() as nursery:
            for name in order.unfenced:
                nursery.start_soon(fence, name)

    async def _runs_as_standby(self, order: Order) -> bool:
        """The files tell, so a standby that is slow or refuses the login is left alone too."""
        server, folder = self._copy.server, self._copy.folder
        if not (status := server.status()) or not folder.has(STANDBY) or folder.has(PROMOTING):
            return False
        with trio.move_on_after(FENCE_LIMIT * order.timeout):
            return status == "starting" or (await server.control()).state.endswith("recovery")
        return False

    async def _start(self, *, is_aside: bool = False) -> None:
        self._has_started, self._dead_since = True, math.inf
        await self._copy.start(is_aside=is_aside)

    async def _revive(self, order: Order) -> None:
        """Start a standby that has crashed, which Debian's unit does not. A stopped one stays."""
        server, now = self._copy.server, trio.current_time()
        self._dead_since = math.inf if server.postmaster() else min(self._dead_since, now)
        is_due = now > self._dead_since + REVIVAL * order.timeout
        if is_due and (self._has_started or (await server.control()).state.startswith("in ")):
            # A rewound copy has not diverged. It is silent until it has got WAL from a source.
            may_have_refused = self._has_started and not self._copy.folder.has(REWOUND)
            await self._start(is_aside=may_have_refused and bool(order.primary))


def _is_voter(order: Order) -> bool:
    return order.voters is not None and order.name in order.voters.names


def _can_vote(order: Order, state: State) -> bool:
    """Rule 14: whether a voter acknowledges nothing, and its position covers all that it has."""
    if not _is_voter(order):
        return not state.has_source
    return state.is_at_rest and state.takes_new_timelines


def _has_demand(order: Order, state: State) -> bool:
    return state.demand == demand_for(order.voters, order.name, order.token or 0, state.demand)
