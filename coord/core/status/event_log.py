"""Turns changes in a replica's ensemble into log lines for its operator.

The server calls `EventLog.due_lines` periodically. Each such look compares the replica's state with
what was logged last.

Rules:
1. It logs changes as this replica sees them: who leads, why an election began, which replicas came
   and went, that writes stop, and whom to start. It logs no request, client or retry.
2. A missing quorum, or a replica not seen since the start, is logged only once it has lasted. So
   replicas that start a few seconds apart cause no warning.
3. The lines about each topic are rate-limited: see `Topic`.
"""

from collections import defaultdict
from collections.abc import Iterator
from enum import IntEnum
from typing import Final

from coord.base import jute
from coord.base.frozen import frozen
from coord.core.consensus.configuration import Configuration, MemberRole
from coord.core.quorums.tolerance import RESCUE
from coord.core.replica.disk_reserve import ENSEMBLE
from coord.core.replica.lag import CURRENT_MS
from coord.core.replica.replica import Replica
from coord.core.state.genesis import Settings
from coord.core.status.quorums import counted_voters, is_outside, missing, needed
from coord.core.status.status import NO_TREE, STALE, is_stale

LINES_AT_ONCE: Final = 10
LINE_AGAIN_MS: Final = 60_000


class Level(IntEnum):
    """The severity of a line, in the numbers of `logging`."""

    INFO = 20
    WARNING = 30
    """Safety is reduced, or service was interrupted. It can wait until the morning."""
    ERROR = 40
    """Clients are not served properly. It needs attention now."""


@frozen
class Line:
    """One line of the log."""

    level: Level
    text: str
    """A sentence without a full stop; "" if there is nothing to log."""


NOTHING: Final = Line(Level.INFO, "")


class Topic:
    """The state of one subject, such as a link, and the last line that was logged about it.

    A flapping topic gets LINES_AT_ONCE lines, then one per LINE_AGAIN_MS with the number of omitted
    changes. So a bad link fills no disk. Once the topic is stable, its last line is true.
    """

    def __init__(self) -> None:
        self.told = NOTHING
        self._seen = NOTHING
        self._left_out = 0
        self._lines = LINES_AT_ONCE
        self._counted_ms = 0

    def see(self, line: Line, now_ms: int) -> Iterator[Line]:
        """Take the topic's present state. Yield the line if it is new and the rate allows it."""
        if not line.text or (line is self.told and line is self._seen):
            return
        is_changed, self._seen = line != self._seen, line
        if not self._may_tell(now_ms) or line == self.told:
            self._left_out += is_changed
            return
        self._lines -= 1
        self.told = line
        rest, self._left_out = self._left_out, 0
        yield Line(line.level, f"{line.text} ({rest} earlier changes omitted)") if rest else line

    def end_episode(self) -> None:
        """Let the same line be logged again. The rate limit still applies."""
        self.told = self._seen = NOTHING

    def _may_tell(self, now_ms: int) -> bool:
        if self._lines == LINES_AT_ONCE:
            self._counted_ms = now_ms
        more = (now_ms - self._counted_ms) // LINE_AGAIN_MS
        self._lines = min(LINES_AT_ONCE, self._lines + more)
        self._counted_ms += more * LINE_AGAIN_MS
        return self._lines > 0


STARTING: Final = 5
"""No absent replica is logged for this many election timeouts after a start."""
LASTING: Final = 1.5
"""A lost quorum is logged after this many election timeouts, when the leader has stepped down."""
LEADERLESS: Final = 10
"""A quorum that elects nobody is logged after this many election timeouts."""
HOPELESS_MS: Final = 60_000
HOPELESS: Final = Line(
    Level.WARNING,
    "no quorum for a minute: start the other replicas. Only if their data are lost for good,"
    " found a new ensemble with `coord rescue`",
)
BEHIND: Final = Line(
    Level.WARNING,
    "this replica is behind its leader: do not restart it. If its lag keeps growing, check the"
    " bandwidth and the MTU of its link to the leader, then its disk and its processor",
)
CAUGHT_UP: Final = Line(Level.INFO, "this replica has caught up with its leader")
TREE_BYTES_TOLD: Final = 64 << 20
"""The progress of a smaller snapshot is not logged: it arrives within seconds."""
VOTELESS: Final = (
    "its data folder is not the one with which it joined the ensemble. Mount that folder at"
    " data_dir, or wait until the leader readmits the new one"
)


class EventLog:
    """Watches one replica, with a `Topic` for each subject."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._election_ms = replica.settings.node.election_ms
        self._now_ms = self._started_ms = self._well_ms = -1
        """The times of the last look, the first look, and the last look at which writes went on."""
        self._was_well = False
        self._paused_ms = replica.paused_ms
        self._met: set[int] = set()
        """The replicas that have been connected since the start."""
        self._unheard: dict[int, int] = {}
        """When each connected but silent replica was last heard."""
        self._led_by = (0, 0)
        """The leader and epoch at the last look; zeros if there was none."""
        self._level = _level_in_log(replica)
        """The highest format level seen, including the one in the log at the start; 0: none."""
        self._leader = self._rules = self._members = NOTHING
        self._configuration = replica.node.configuration
        self._disks: dict[str, Line] = {}
        """The latest change of each disk."""
        self._topics: defaultdict[object, Topic] = defaultdict(Topic)

    def due_lines(self) -> list[Line]:
        """Return the lines that are due."""
        now_ms = self._replica.now_ms
        if self._started_ms < 0:
            self._now_ms = self._started_ms = self._well_ms = now_ms
        before_ms, self._now_ms = self._now_ms, now_ms
        # An idle replica looks rarely. Do not count the gap since its last look as an outage.
        if self._well_ms == before_ms:
            self._well_ms = max(before_ms, now_ms - self._election_ms // 4)
        if paused_ms := self._replica.paused_ms - self._paused_ms:
            # Messages from the pause may still be unread, so judge nothing before the next look.
            self._paused_ms += paused_ms
            self._well_ms = min(now_ms, self._well_ms + paused_ms)
            self._topics["pause"].end_episode()
            return [*self._tell("pause", _pause(paused_ms))]
        up, voteless = counted_voters(self._replica)
        lines: list[Line] = []
        for peer in self._replica.node.membership.others:
            lines += self._tell(peer, self._presence(peer, up, voteless))
        if self._replica.id in voteless:
            text = f"this replica has no vote: {VOTELESS}"
            lines += self._tell("vote", Line(Level.WARNING, text))
        for line in self._leaders():
            lines += self._tell("leader", line)
        lines += self._tell("writes", self._writes(up))
        lines += self._tell("hope", self._hope())
        lines += self._tell("lag", self._lag())
        lines += self._room()
        if is_stale(self._replica):
            lines += self._tell("stale", Line(Level.ERROR, STALE))
        lines += self._tell("rules", self._newer_rules())
        lines += self._tell("members", self._changed_members())
        lines += self._tell("tree", self._incoming())
        for peer, index in self._replica.transfers.delivered.items():
            text = f"replica {peer} has received a snapshot: the state after entry {index}"
            lines += self._tell(("snapshot", peer), Line(Level.INFO, text))
        return lines

    @property
    def summary(self) -> str:
        """The replica's state in one sentence, for the service manager."""
        for subject in ("writes", "lag"):
            if (trouble := self._topics[subject].told).level > Level.INFO:
                return trouble.text
        return self._leader.text or "no leader is known yet"

    def _tell(self, subject: object, line: Line) -> Iterator[Line]:
        return self._topics[subject].see(line, self._now_ms)

    def _presence(self, peer: int, up: frozenset[int], voteless: frozenset[int]) -> Line:
        link = self._replica.links.ready.get(peer)
        if link is None:
            self._unheard.pop(peer, None)
            if peer in self._met:
                return Line(
                    Level.WARNING,
                    f"the connection to replica {peer} is lost. If you did not stop that replica,"
                    " check that it runs, and the network to it",
                )
            is_early = self._now_ms - self._started_ms < STARTING * self._election_ms
            is_refusal = peer in self._replica.links.refusals or peer in self._replica.links.too_old
            if is_early or is_refusal or is_outside(self._replica):
                return NOTHING
            return Line(
                Level.WARNING,
                f"replica {peer} was not reached since the start. Start it; if it runs, check its"
                " `peer` address and the network",
            )
        self._met.add(peer)
        if peer in voteless:
            return Line(Level.WARNING, f"replica {peer} has no vote: {VOTELESS}")
        if peer in self._replica.node.membership.voters and peer not in up:
            self._unheard[peer] = link.heard_ms
        # Warn until the peer is heard again, even if this replica no longer pings it.
        if self._unheard.get(peer) == link.heard_ms:
            return Line(
                Level.WARNING,
                f"replica {peer} is connected, but does not answer. Check whether its process"
                " hangs, and the network to it",
            )
        return Line(Level.INFO, f"replica {peer} is connected")

    def _incoming(self) -> Line:
        """Describe an incoming snapshot each time that its size doubles."""
        sender, size = self._replica.transfers.incoming
        if size < TREE_BYTES_TOLD:
            self._topics["tree"].end_episode()
            return NOTHING
        mebibytes = 1 << (size.bit_length() - 21)
        text = (
            f"replica {sender} is sending this replica a snapshot of the tree: {mebibytes} MiB so"
            " far"
        )
        return Line(Level.INFO, text)

    def _leaders(self) -> Iterator[Line]:
        node, before = self._replica.node, self._led_by
        leader = (node.leader or 0) if node.established else 0
        self._led_by = leader, node.epoch if leader else 0
        if self._led_by != before:
            if before[0] not in (0, leader):
                self._leader = self._end_of(*before)
                yield self._leader
            if leader:
                text = f"{self._name(leader)} leads (epoch {node.epoch >> 16})"
                is_alone = not node.membership.others
                if leader == self._replica.id and self._leader == NOTHING and not is_alone:
                    text += ": there was no leader at the start"
                self._leader = Line(Level.INFO, text)
        yield self._leader

    def _end_of(self, leader: int, epoch: int) -> Line:
        node, name = self._replica.node, self._name(leader)
        if node.handed_over == epoch:
            return Line(
                Level.INFO, f"an election begins: {name} hands the leadership over on purpose"
            )
        if leader == self._replica.id and node.leader == leader:
            return Line(
                Level.WARNING,
                "this replica leads no more: too few replicas answer it. Check that the others"
                " run, and the network to them",
            )
        link = self._replica.links.ready.get(leader)
        if link is None and leader != self._replica.id:
            why = f"the connection to the leader, {name}, is lost"
        elif node.leader == leader:
            why = f"too few replicas answer the leader, {name}"
        elif link is not None and self._now_ms - link.heard_ms >= self._election_ms:
            why = f"the leader, {name}, does not answer"  # its successor is elected already
        elif node.established or leader == self._replica.id:
            why = f"other replicas lost contact with the leader, {name}"
        else:
            why = f"the leader, {name}, does not answer"
        return Line(
            Level.WARNING,
            f"an election begins: {why}. If you stopped no replica, check the disks and the"
            " network",
        )

    def _name(self, replica: int) -> str:
        return "this replica" if replica == self._replica.id else f"replica {replica}"

    def _writes(self, up: frozenset[int]) -> Line:
        """Describe a missing quorum once that has lasted (rule 2), and its return."""
        node, told, lack = self._replica.node, self._topics["writes"].told, missing(self._replica)
        if node.established and not lack:
            self._well_ms, self._was_well = self._now_ms, True
            self._topics["hope"].end_episode()
            is_news = told != NOTHING
            return Line(Level.INFO, "a quorum is available: writes go on") if is_news else NOTHING
        # A leader is sending a snapshot or its history, so no quorum is missing.
        is_catching_up = self._replica.lag.is_behind and not node.established
        if self._replica.transfers.is_receiving or is_catching_up:
            self._well_ms = self._now_ms
            return told
        lasted_ms = self._now_ms - self._well_ms
        if lasted_ms < self._election_ms * (LASTING if self._was_well else STARTING):
            return told
        if lack:
            commits = node.established and needed(node.membership).is_replication_quorum(up)
            is_calm = commits or node.membership.is_founding
            return Line(Level.WARNING if is_calm else Level.ERROR, lack)
        if lasted_ms < LEADERLESS * self._election_ms or is_outside(self._replica):
            return told
        if self._replica.reload.is_needed:
            return Line(Level.ERROR, NO_TREE)
        return Line(
            Level.ERROR,
            "writes stop: enough replicas are connected, but none is elected. Read the other"
            " replicas' logs, and check their disks and the network between them",
        )

    def _lag(self) -> Line:
        """Say that the replica is behind, unless it has only just started, and when that ends."""
        lag, told = self._replica.lag, self._topics["lag"].told
        if lag.is_behind:
            return BEHIND if lag.ms >= CURRENT_MS else told
        return CAUGHT_UP if told == BEHIND and self._replica.serves else told

    def _hope(self) -> Line:
        told, writes = self._topics["hope"].told, self._topics["writes"].told
        is_without = writes.level == Level.ERROR and self._now_ms - self._well_ms > HOPELESS_MS
        links = self._replica.links
        # Peers that refuse this replica, are too old for it, or hang, still have their data.
        are_there = bool(links.refusals or links.too_old or links.mute)
        return HOPELESS if is_without and not are_there and RESCUE not in writes.text else told

    def _newer_rules(self) -> Line:
        """Announce that the format level, the version of the rules for entries, has risen."""
        before, self._level = self._level, max(self._level, self._replica.links.level)
        if 0 < before < self._level:
            self._rules = Line(
                Level.INFO,
                "all members know the rules of a newer release, which are in force from now on: no"
                " replica can go back to a release without them",
            )
        return self._rules

    def _changed_members(self) -> Line:
        node, before = self._replica.node, self._configuration
        now = node.configuration
        if now is not None and now is not before and now.index <= node.commit_index:
            self._configuration = now
            if before is not None and _roster(now) != _roster(before):
                self._members = Line(Level.INFO, f"the members have changed: {_roster(now)}")
        return self._members

    def _room(self) -> Iterator[Line]:
        """Describe the disks, with the figures from the moment of each change."""
        for change in self._replica.disk_reserve.take_changes():
            trouble = Level.ERROR if change.disk == ENSEMBLE else Level.WARNING
            line = Line(trouble if change.is_short else Level.INFO, change.sentence)
            self._disks[change.disk] = line
            yield from self._tell(change.disk, line)
        for disk, line in self._disks.items():
            yield from self._tell(disk, line)


def _level_in_log(replica: Replica) -> int:
    configuration = replica.node.configuration
    if configuration is None:
        return 0
    return jute.decode_all(Settings, configuration.settings).format_level


def _roster(configuration: Configuration) -> str:
    ids: dict[MemberRole, list[str]] = {}
    for member in configuration.members:
        ids.setdefault(MemberRole(member.role), []).append(str(member.id))
    roles = (f"{role.name.lower()}s {', '.join(ids[role])}" for role in sorted(ids))
    return f"{'; '.join(roles)}; quorums {configuration.quorums}"


def _pause(gap_ms: int) -> Line:
    cause = "its process, machine or disk was paused. Check the host's load and disk"
    return Line(Level.WARNING, f"this replica stood still for {gap_ms / 1000:.1f} s: {cause}")
