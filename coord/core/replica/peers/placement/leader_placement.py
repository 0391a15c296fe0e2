"""Decides every automatic hand-over of the leadership.

For a voter that `leader_choice` prefers:

1. The voter must have been caught up, responsive and the better leader for STEADY_S. If the
   leader's links are slow, or lose packets under load, the voter must also be better while no
   writes fill them (`quiet_probes`). So load makes no voter better.
2. The leader starts nothing during a change of members, during the back-off (`placement_memory`),
   or if an operator has chosen it. A stopping replica counts as absent. A return to a preferred
   site also waits while a large entry is on its way: the successor would have to send it again.
3. The leader asks the successor first, and goes on writing. The successor pings the voters, and
   confirms once those that have answered are enough for a safe election.
4. Meanwhile the successor and enough other voters must store something, because an election among
   stalled disks would end every lease. In case they are idle, the leader makes a write that changes
   nothing. A voter whose disk stalls cannot follow a new leader, so its clients would have to move.
   A return to a preferred site therefore waits for every voter that answers, up to AWAIT_DISKS_S.
5. The leader then checks everything again, and resigns as it does for `coord leader move`.
"""

from collections.abc import Callable, Mapping
from itertools import combinations
from typing import Any, Final, Protocol

from coord.core.consensus.configuration import MemberRole
from coord.core.consensus.node import Node
from coord.core.consensus.role import Flow
from coord.core.operations.machine import StateMachine
from coord.core.replica.driver_interface import ReplicaSettings
from coord.core.replica.measurements import Measurements
from coord.core.replica.messages import (
    Ping,
    PlacementRecord,
    Pong,
    Probe,
    ProbeReply,
    TakeOverReply,
    TakeOverRequest,
    UsualRoundTrip,
    encode,
)
from coord.core.replica.peers.links import Links
from coord.core.replica.peers.pieces import DIRECT_BYTES
from coord.core.replica.peers.placement.leader_choice import (
    LARGE_MS,
    Advantage,
    Successor,
    can_risk_election,
    commit_times,
    site_rank,
    successors,
    with_clean_quorum,
    with_lossy_links,
)
from coord.core.replica.peers.placement.placement_memory import STEADY_S, PlacementMemory
from coord.core.replica.peers.placement.quiet_probes import QuietProbes
from coord.core.replica.peers.placement.round_trips import RoundTrips
from coord.core.state.genesis import SITES_LEVEL

EVALUATE_EVERY_S: Final = 2
FREQUENT_CHECKS_AFTER_S: Final = 12
"""Once a voter has been the better leader for this long, the leader checks it more often.

The voter must catch up between two checks, so this tightens the limit on its lag. That matters
because writes wait during a transfer until the successor has stored the whole log.
"""
AWAIT_DISKS_S: Final = STEADY_S + 60
"""Counts from when a better leader appears. A disk that hangs for good must not prevent a return,
because a dead replica would not."""
LOSS_LAG_MS: Final = 1400
"""How long TCP holds up a link if it loses the same packet three times."""
SURVEY_LINGER_MS: Final = 10_000
"""A survey outlasts its reason by this time, because loss often breaks the link to the leader."""
LEARN_EVERY_S: Final = 10
"""How often the leader updates the baseline round trips, once every pair of voters is measured."""


class PlacedReplica(Protocol):
    """The part of `Replica` that leader placement uses."""

    settings: ReplicaSettings
    node: Node
    links: Links
    machine: StateMachine
    measurements: Measurements
    now_ms: int

    @property
    def is_fit_to_lead(self) -> bool:
        """Whether the replica could serve as leader at once."""

    def probe_disks(self) -> None:
        """Make a write that changes nothing."""


class LeaderPlacement:
    """A replica's part in leader placement: as the leader, as a successor, and in measuring."""

    def __init__(self, replica: PlacedReplica, tell: Callable[[str], None]) -> None:
        self._replica = replica
        self._node = replica.node
        self._links = replica.links
        self._own_id = replica.settings.node.id
        self.round_trips = RoundTrips(self._own_id, self._links, replica.measurements)
        self._round_trip = self.round_trips.between
        self._tell = tell
        self._second_ms = replica.settings.placement_second_ms
        self._patience_ms = 2 * replica.settings.node.election_ms
        self._frequent_check_ms = max(self._second_ms, replica.settings.node.election_ms) // 2
        self.memory = PlacementMemory(self._node, self._links, self._second_ms)
        self._quiet_probes = QuietProbes(
            self._links, self.round_trips.busy_ms, self._patience_ms, self._second_ms
        )
        self._due_ms = self._evaluated_ms = self._learn_ms = self._survey_until_ms = 0
        self._committed = 0
        """The commit index at the last evaluation. A voter that has stored it is caught up."""
        self._better_ms: dict[int, int] = {}
        """For each voter, how long it has continuously been a better leader than this replica."""
        self._interrupted_ms: dict[int, int] = {}
        """What new links have taken out of `_better_ms` since it was last counted."""
        self._had_successor = False
        """Whether the last evaluation found a better leader."""
        self._best_until_ms = 0
        """When this replica was last the best leader, or began to lead."""
        self._asked: tuple[int, int] | None = None
        """On the leader: the receiver and the send time of the pending TakeOverRequest."""
        self._is_confirmed = False
        self._stored_when_asked: dict[int, int] = {}
        self._request: TakeOverRequest | None = None
        """On the successor: the leader's request, until enough voters have answered a ping."""
        self._reached: set[int] = set()
        self.receivers: dict[type, Callable[[int, Any], None]] = {
            PlacementRecord: lambda _peer, record: self.memory.received(record, replica.now_ms),
            Probe: self._probed,
            ProbeReply: self._probe_answered,
            TakeOverRequest: self._requested,
            Pong: self._ponged,
            TakeOverReply: self._confirmed,
        }

    @property
    def _leads(self) -> bool:
        return self._node.established and self._node.leader == self._own_id

    @property
    def is_suspended(self) -> bool:
        """Whether automatic transfers are off because `coord leader move` chose this leader."""
        return self._leads and self.memory.is_suspended

    def led_by(self, leader: int) -> None:
        """Reset the transfer state after a leader change. `leader` is 0 if there is none."""
        now_ms = self._replica.now_ms
        self._better_ms.clear()
        self._interrupted_ms.clear()
        self._best_until_ms = now_ms
        self._asked = self._request = None
        self._quiet_probes.led_by()
        self._due_ms = now_ms + self._second_ms  # leave time for the followers' PlacementRecords
        if leader not in (0, self._own_id):
            self.memory.follow(leader, now_ms)

    def peer_linked(self, peer: int) -> None:
        """Handle a new link. The peer may have restarted, so it must qualify as successor again."""
        if peer in self._better_ms:
            self._interrupted_ms[peer] = self._better_ms.pop(peer)
        if self._leads:
            self.memory.send(peer, self._replica.now_ms)

    def note_manual_move(self, successor: int) -> None:
        """Note that an operator has chosen a leader."""
        if self._leads:
            self.memory.note_manual_move(successor, self._replica.now_ms)

    def note_stop(self) -> None:
        """Record a planned shutdown, so that it does not count as a failed leader transfer."""
        if self._leads:
            self.memory.note_stop(self._replica.now_ms)

    def tick(self, now_ms: int, *, is_idle: bool) -> None:
        """Measure the links."""
        self.round_trips.tick(now_ms, is_idle=is_idle)
        if self.round_trips.may_need_survey:
            self._survey(now_ms)

    def _survey(self, now_ms: int) -> None:
        """While the leader's links lose packets, find out which links between voters are clean."""
        voters = self._node.membership.voters
        if self._own_id in voters and self._is_leader_lossy():
            self._survey_until_ms = now_ms + SURVEY_LINGER_MS
        self.round_trips.survey(set(voters) if now_ms < self._survey_until_ms else set())

    def _is_leader_lossy(self) -> bool:
        """Whether faulty links leave the leader no replication quorum, and that may move it."""
        leader = self._node.leader
        if leader is None or not self._replica.machine.settings.leader_by_links:
            return False
        links = self.round_trips
        membership = self._node.membership
        faulty = {voter for voter in membership.voters if links.is_faulty(leader, voter)}
        if not faulty:
            return False
        reached = {
            voter
            for voter in membership.voters
            if voter == self._own_id or links.hears(voter)
            if voter not in faulty and not links.is_unlinked(leader, voter)
        }
        return not membership.system.is_replication_quorum({leader} | reached)

    def tick_as_leader(self, now_ms: int) -> None:
        """Look for a successor."""
        if self._asked is not None and self._is_confirmed:
            self._hand_over_if_stored(*self._asked, now_ms)
        if now_ms >= self._due_ms:
            self._evaluate(now_ms)

    def _evaluate(self, now_ms: int) -> None:
        """Ask a voter whether it can take over, if it has long been the better leader."""
        interval_ms = EVALUATE_EVERY_S * self._second_ms
        passed_ms = min(now_ms - self._evaluated_ms, 2 * interval_ms)  # limit the effect of a stall
        self._evaluated_ms = now_ms
        self._due_ms = now_ms + interval_ms
        is_supported = self._replica.machine.settings.format_level >= SITES_LEVEL
        if not is_supported or not self._leads or self._node.is_resigning:
            return
        self._update_memory(now_ms)
        if self._asked is not None and now_ms - self._asked[1] > self._patience_ms:
            self._better_ms.pop(self._asked[0], None)  # timed out: let another voter be asked
            self._asked = None
        better = self._successors({})
        if not better:
            self._best_until_ms = now_ms
        self._count_steady_time(better, passed_ms)
        if max(self._better_ms.values(), default=0) >= FREQUENT_CHECKS_AFTER_S * self._second_ms:
            self._due_ms = min(self._due_ms, now_ms + self._lag_ms_max(better))
        self._ask_successor(better, now_ms)
        if self._asked is None:
            self._committed = self._node.commit_index

    def _count_steady_time(self, better: list[Successor], passed_ms: int) -> None:
        """A lossy leader overlooks a single gap, because its own links make the voters lag.

        Loss also keeps breaking those links. A voter that is still known to have clean links has
        not restarted, because a new survey takes longer than one gap. So it keeps its time.
        """
        is_gap = self._had_successor and not better
        self._had_successor = bool(better)
        if is_gap and self._is_leader_lossy():
            return
        for each in better:
            if each.advantage is Advantage.CLEAN_LINKS and each.id in self._interrupted_ms:
                self._better_ms[each.id] = self._interrupted_ms[each.id]
        self._interrupted_ms.clear()
        self._better_ms = {
            each.id: self._better_ms[each.id] + passed_ms if each.id in self._better_ms else 0
            for each in better
        }

    def _lag_ms_max(self, better: list[Successor]) -> int:
        """Return how far a successor may lag. Bad links make it lag, and must not rule it out."""
        slow = [
            self._round_trip(self._own_id, each.id) or 0 for each in better if each.is_for_links
        ]
        loss_ms = LOSS_LAG_MS if self._is_leader_lossy() else 0
        return self._frequent_check_ms + int(3 * max(slow, default=0)) + loss_ms

    def _ask_successor(self, better: list[Successor], now_ms: int) -> None:
        """Ask the best steady voter to take over, once load is ruled out as the reason."""
        quiet_ms = self._quiet_probes.take_result(now_ms)
        if quiet_ms is not None:
            better = self._successors(quiet_ms)
        best = next((each for each in better if self._is_steady(each.id)), None)
        if best is None or self._asked is not None or not self._may_start(best):
            return
        if best.may_be_load and quiet_ms is None:
            self._probe_quietly(best.id, now_ms)
            return
        self._asked = best.id, now_ms
        self._is_confirmed = False
        self._stored_when_asked = self._stored()
        self._replica.probe_disks()
        request = TakeOverRequest(now_ms, tuple(sorted(self._present())))
        self._links.send(best.id, encode(request))

    def _probe_quietly(self, successor: int, now_ms: int) -> None:
        """Pause the writes and measure, unless a replica that catches up keeps a link full."""
        heard = [each for each in self._node.peers if now_ms - each.contact_ms <= self._patience_ms]
        is_filled = any(
            each.flow is Flow.SNAPSHOT
            or (each.stored < self._committed and self._links.is_busy(each.peer))
            for each in heard
        )
        probes = self._quiet_probes
        if now_ms >= probes.wait_until_ms and not is_filled:
            probes.start([each.peer for each in heard], now_ms)
            if self._is_leader_lossy():
                self._seek_loss()
            self._tell(
                f"writes pause for up to {self._patience_ms / 1000:g} s: replica {successor} seems"
                " to be a better leader, and this one measures its links without load. If it stays"
                f" the leader, it makes no such pause for {probes.wait_s} s. If this recurs, check"
                " the delay and the bandwidth of this host's network"
            )

    def _seek_loss(self) -> None:
        for voter in self._node.membership.other_voters:
            if self.round_trips.is_faulty(self._own_id, voter):
                self._quiet_probes.seek_loss(voter, self._round_trip(self._own_id, voter))

    def _probed(self, peer: int, probe: Probe) -> None:
        if not probe.pause_ms:
            self.round_trips.probed(peer, probe, self._replica.now_ms)
        elif peer == self._node.leader:
            self._quiet_probes.probed(peer, probe, self._replica.now_ms)

    def _probe_answered(self, peer: int, reply: ProbeReply) -> None:
        self.round_trips.answered(peer, reply, self._replica.now_ms)
        self._quiet_probes.answered(peer, reply, self._replica.now_ms)

    def _update_memory(self, now_ms: int) -> None:
        memory = self.memory
        memory.begin_term(now_ms)
        if successor := memory.record.successor:
            memory.end_attempt(now_ms)
            self._better_ms.pop(successor, None)
            self._tell(f"replica {successor} has not taken over: this replica still leads")
        memory.age(now_ms)
        if now_ms >= self._learn_ms:
            self._learn_usual_round_trips(now_ms)

    def _learn_usual_round_trips(self, now_ms: int) -> None:
        """Update each voter pair's shortest round trip. A new address or site resets it."""
        settings = self._replica.machine.settings
        members = self._node.membership.in_force[-1].members if settings.leader_sites else ()
        sites = settings.site_of
        places = {m.id: f"{m.peer_address} {sites.get(m.id, '')}" for m in members}
        known = {(row.one, row.other, row.places): row.ms for row in self.memory.record.usual}
        pairs = list(combinations(sorted(places.keys() & self._node.membership.voters), 2))
        usual = []
        for one, other in pairs:
            key = one, other, f"{places[one]} {places[other]}"
            times = [ms for ms in (known.get(key), self._round_trip(one, other)) if ms is not None]
            if times:
                usual.append(UsualRoundTrip(*key, int(min(times))))
        if usual != list(self.memory.record.usual):
            self.memory.change(now_ms, usual=tuple(usual))
        if len(usual) == len(pairs):
            self._learn_ms = now_ms + LEARN_EVERY_S * self._second_ms

    def _successors(self, quiet_ms: Mapping[int, int]) -> list[Successor]:
        """Return the better leaders. `quiet_ms` replaces this replica's round trips, by peer."""
        settings = self._replica.machine.settings
        membership = self._node.membership
        has_slow_link = any(
            (self._round_trip(self._own_id, peer) or 0) > LARGE_MS
            for peer in membership.other_voters
        )
        is_lossy = self._is_leader_lossy()
        may_be_worse = has_slow_link or is_lossy or site_rank(settings, self._own_id)
        if self.memory.is_suspended or not may_be_worse:
            return []
        present = self._present()
        shortest = {frozenset((row.one, row.other)): row.ms for row in self.memory.record.usual}

        def usual_ms(one: int, other: int) -> float | None:
            return shortest.get(frozenset((one, other)))

        def present_ms(one: int, other: int) -> float | None:
            peer = other if one == self._own_id else one
            if self._own_id in (one, other) and peer in quiet_ms:
                return quiet_ms[peer]
            ms = self._round_trip(one, other)  # None while a replica is very busy
            return usual_ms(one, other) if ms is None else ms

        times = commit_times(membership.system, present, present_ms)
        usual = commit_times(membership.system, present, usual_ms)
        barred = with_lossy_links(membership.system, present, self.round_trips.is_lossy)
        cleaner: set[int] = set()
        is_unproven = self._may_load_explain_loss()
        if is_lossy and not (quiet_ms and is_unproven):
            cleaner = with_clean_quorum(membership.system, present, self.round_trips.is_clean)
        better = successors(
            self._own_id,
            settings,
            times,
            usual,
            cleaner - {self._own_id},
            may_load_explain_loss=is_unproven,
        )
        return [each for each in better if each.id not in barred]

    def _may_load_explain_loss(self) -> bool:
        now_ms = self._replica.now_ms
        return self._quiet_probes.lossy_until_ms <= now_ms < self.round_trips.loaded_until_ms

    def _present(self) -> set[int]:
        """Return the leader, and the voters that answer, are caught up and are not stopping."""
        since_ms = self._replica.now_ms - self._patience_ms
        return {self._own_id} | {
            peer.peer
            for peer in self._node.peers
            if peer.counts and peer.flow is Flow.ENTRIES and peer.contact_ms >= since_ms
            if max(peer.stored, peer.voted) >= self._committed
            if peer.peer not in self._node.stopping
        }

    def _is_steady(self, voter: int) -> bool:
        return self._better_ms.get(voter, 0) >= STEADY_S * self._second_ms

    def _may_start(self, successor: Successor) -> bool:
        """Return whether a transfer may start. A connected learner implies a coming reconfig."""
        node = self._node
        has_learner = any(
            member.role == MemberRole.LEARNER and member.id in self._links.ready
            for member in node.membership.in_force[-1].members
        )
        return (
            node.may_change
            and not has_learner
            and self._own_id not in node.stopping
            and self._replica.now_ms >= self.memory.wait_until_ms
            and can_risk_election(node.membership.system, self._present())
            and (successor.is_for_links or not self._has_backlog())
        )

    def _has_backlog(self) -> bool:
        return any(self._links.is_busy(voter, DIRECT_BYTES) for voter in self._present())

    def _requested(self, peer: int, request: TakeOverRequest) -> None:
        if peer == self._node.leader:
            self._request = request
            self._reached = {self._own_id}
            for voter in request.voters:
                self._links.send(voter, encode(Ping()))

    def _ponged(self, peer: int, _pong: Pong) -> None:
        request = self._request
        if request is None or peer not in request.voters:
            return
        self._reached.add(peer)
        if can_risk_election(self._node.membership.system, self._reached):
            self._request = None
            if self._node.leader is not None and self._replica.is_fit_to_lead:
                self._links.send(self._node.leader, encode(TakeOverReply(request.sent_ms)))

    def _confirmed(self, peer: int, reply: TakeOverReply) -> None:
        now_ms = self._replica.now_ms
        if self._asked != (peer, reply.sent_ms) or now_ms - reply.sent_ms > self._patience_ms:
            return
        self._is_confirmed = True
        self._hand_over_if_stored(peer, reply.sent_ms, now_ms)

    def _stored(self) -> dict[int, int]:
        """Return the last index that each voter is known to have stored."""
        node = self._node
        others = {each.peer: max(each.stored, each.voted) for each in node.peers if each.counts}
        return {**others, self._own_id: node.durable_index}

    def _hand_over_if_stored(self, peer: int, asked_ms: int, now_ms: int) -> None:
        """Apply rules 4 and 5."""
        stored = self._stored()
        before = self._stored_when_asked
        working = {voter for voter in before if stored.get(voter, -1) > before[voter]}
        if now_ms - asked_ms > self._patience_ms or peer not in working:
            return
        if not can_risk_election(self._node.membership.system, working):
            return
        successor = next((each for each in self._successors({}) if each.id == peer), None)
        if successor is not None and not successor.is_for_links and self._awaits_disk(working):
            return
        self._asked = None
        if successor is not None and self._is_steady(peer) and self._may_start(successor):
            self._hand_over(successor, now_ms)

    def _awaits_disk(self, working: set[int]) -> bool:
        """Whether to wait for a voter that has stored nothing, although its link is free."""
        now_ms = self._replica.now_ms
        if now_ms - self._best_until_ms > AWAIT_DISKS_S * self._second_ms:
            return False
        return self._own_id not in working or any(
            each.counts and each.flow is Flow.ENTRIES and each.peer not in working
            for each in self._node.peers
            if each.contact_ms >= now_ms - self._patience_ms and not self._links.is_busy(each.peer)
        )

    def _hand_over(self, successor: Successor, now_ms: int) -> None:
        is_on_trial = self.memory.record.is_on_trial and successor.is_for_links
        self.memory.change(now_ms, successor=successor.id, is_manual=False, is_on_trial=is_on_trial)
        self._tell(f"replica {successor.id} will take over as leader: {successor.reason}")
        self._node.resign(successor.id)
