"""What an operator reads of a replica's ensemble in its log: one line for each change.

The driver shows it the replica again and again; it compares what it sees with what it told last.

Rules:

1. It tells what has changed, as this replica sees it: who leads, and why an election began; which
   replicas came and went; that writes stop, and whom to start. Nothing for a request, a client or
   an attempt.
2. What may be over in a moment is told when it has lasted: that a quorum is missing, or a replica
   since the start. So it is no news that three replicas do not start in the same second.
3. No topic has more than a few lines, however often it changes: see `Topic`.
"""

from collections.abc import Iterator
from enum import IntEnum
from typing import Final

from coord import jute
from coord.consensus.configuration import Configuration, MemberRole
from coord.frozen import frozen
from coord.quorums.tolerance import RESCUE
from coord.replica.disk_reserve import ENSEMBLE
from coord.replica.replica import Replica
from coord.state.genesis import Settings
from coord.status.quorums import is_outside, missing, needed, votes

LINES_AT_ONCE: Final = 10
"""Of one topic; a replica that comes and goes takes two."""
LINE_AGAIN_MS: Final = 60_000
"""After this time there may be one more."""


class Level(IntEnum):
    """How grave a line is; the numbers are those of the standard library."""

    INFO = 20
    """What an operator wants to find afterwards."""
    WARNING = 30
    """Something is less safe than it was, or was interrupted: to be looked at in the morning."""
    ERROR = 40
    """Clients are not served as they should be: to be looked at now."""


@frozen
class Line:
    """One line of the log."""

    level: Level
    """How grave it is."""
    text: str
    """A sentence without a full stop; "": there is nothing to tell."""


NOTHING: Final = Line(Level.INFO, "")


class Topic:
    """One thing that changes, and what was told of it.

    What goes to and fro is told LINES_AT_ONCE times, and then once in LINE_AGAIN_MS with the number
    of changes that were left out: a link that flaps all night fills no disk. When it has come to
    rest, what was told last is what holds.
    """

    def __init__(self) -> None:
        self.told = NOTHING
        """The last line."""
        self._seen = NOTHING
        self._left_out = 0
        self._lines = LINES_AT_ONCE
        self._counted_ms = 0

    def see(self, line: Line, now_ms: int) -> Iterator[Line]:
        """Take what is to be said of it at present; give that line if it is news, and is due."""
        if not line.text or (line is self.told and line is self._seen):
            return
        is_changed, self._seen = line != self._seen, line
        if not self._may_tell(now_ms) or line == self.told:
            self._left_out += is_changed
            return
        self._lines -= 1
        self.told = line
        rest, self._left_out = self._left_out, 0
        yield Line(line.level, f"{line.text} ({rest} changes before it left out)") if rest else line

    def _may_tell(self, now_ms: int) -> bool:
        if self._lines == LINES_AT_ONCE:
            self._counted_ms = now_ms
        more = (now_ms - self._counted_ms) // LINE_AGAIN_MS
        self._lines = min(LINES_AT_ONCE, self._lines + more)
        self._counted_ms += more * LINE_AGAIN_MS
        return self._lines > 0


STARTING: Final = 5
"""Times the silence that begins an election: so long nobody is missed at the start."""
LASTING: Final = 1.5
"""The same for a quorum: a leader without one has given up by then, which is told before."""
LEADERLESS: Final = 10
"""The same until it is told that there is no leader though there could be one."""
HOPELESS_MS: Final = 60_000
"""So long without a quorum, and it may never come back."""
HOPELESS: Final = Line(
    Level.WARNING,
    "no quorum for a minute: if the others' data are lost for good, and only then, found a new"
    " ensemble with `coord rescue`",
)
TREE_BYTES_TOLD: Final = 64 << 20
"""A smaller tree is there within seconds."""
VOTELESS: Final = "its data folder is not the one with which it was admitted"


class EventLog:
    """What is told of one replica's ensemble."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._now_ms = self._started_ms = self._well_ms = -1
        """The last look, the first one, and the last one at which writes went on."""
        self._was_well = False
        self._paused_ms = replica.paused_ms
        self._met: set[int] = set()
        """Replicas that have been connected since the start."""
        self._unheard: dict[int, int] = {}
        """Those that are connected and say nothing: when they were heard last."""
        self._led_by = (0, 0)
        """Leader and epoch at the last look; zeros: there was none."""
        self._level = _level_in_log(replica)
        """The newest rules that were in force, which a start comes to again; 0: none are known."""
        self._leader = self._rules = self._members = NOTHING
        self._configuration = replica.node.configuration
        self._disks: dict[str, Line] = {}
        """What changed last at each."""
        self._topics: dict[object, Topic] = {}

    def look(self) -> list[Line]:
        """Return the lines that are due."""
        now_ms = self._replica.now_ms
        if self._started_ms < 0:
            self._now_ms = self._started_ms = self._well_ms = now_ms
        before_ms, self._now_ms = self._now_ms, now_ms
        if self._well_ms == before_ms:  # an idle replica looks seldom, and at once when that ends
            self._well_ms = max(before_ms, now_ms - self._patience_ms // 4)
        if paused_ms := self._replica.paused_ms - self._paused_ms:
            # What came meanwhile may not have been read yet: no conclusions before the next look.
            self._paused_ms += paused_ms
            self._well_ms = min(now_ms, self._well_ms + paused_ms)
            return [*self._tell("pause", _pause(paused_ms))]
        up, voteless = votes(self._replica)
        lines: list[Line] = []
        for peer in self._replica.node.membership.others:
            lines += self._tell(peer, self._presence(peer, up, voteless))
        if self._replica.id in voteless:
            lines += self._tell(
                "vote", Line(Level.WARNING, f"this replica has no vote: {VOTELESS}")
            )
        for line in self._leaders():
            lines += self._tell("leader", line)
        lines += self._tell("writes", self._writes(up))
        lines += self._tell("hope", self._hope())
        lines += self._room()
        lines += self._tell("rules", self._newer_rules())
        lines += self._tell("members", self._changed_members())
        lines += self._tell("tree", self._incoming())
        for peer, index in self._replica.transfers.delivered.items():
            text = f"replica {peer} has received a snapshot: the state after entry {index}"
            lines += self._tell(("snapshot", peer), Line(Level.INFO, text))
        return lines

    @property
    def summary(self) -> str:
        """How things are now, in one sentence."""
        trouble = self._told("writes")
        if trouble.level > Level.INFO:
            return trouble.text
        return self._leader.text or "no leader is known yet"

    def _tell(self, subject: object, line: Line) -> Iterator[Line]:
        return self._topics.setdefault(subject, Topic()).see(line, self._now_ms)

    def _told(self, subject: object) -> Line:
        return self._topics[subject].told if subject in self._topics else NOTHING

    @property
    def _patience_ms(self) -> int:
        """The silence that begins an election."""
        return self._replica.settings.node.election_ms

    def _presence(self, peer: int, up: frozenset[int], voteless: frozenset[int]) -> Line:
        """What is to be said of another replica."""
        link = self._replica.links.ready.get(peer)
        if link is None:
            self._unheard.pop(peer, None)
            if peer in self._met:
                return Line(Level.WARNING, f"the connection to replica {peer} is lost")
            is_early = self._now_ms - self._started_ms < STARTING * self._patience_ms
            is_explained = peer in self._replica.links.refusals or is_outside(self._replica)
            if is_early or is_explained:
                return NOTHING
            return Line(Level.WARNING, f"replica {peer} was not reached since the start")
        self._met.add(peer)
        if peer in voteless:
            return Line(Level.WARNING, f"replica {peer} has no vote: {VOTELESS}")
        if peer in self._replica.node.membership.voters and peer not in up:
            self._unheard[peer] = link.heard_ms
        if self._unheard.get(peer) == link.heard_ms:  # also when nobody asks it any more
            return Line(Level.WARNING, f"replica {peer} is connected, but says nothing")
        return Line(Level.INFO, f"replica {peer} is connected")

    def _incoming(self) -> Line:
        """How much of a large tree has come: a line each time that it is twice as much."""
        sender, size = self._replica.transfers.incoming
        if size < TREE_BYTES_TOLD:
            return NOTHING
        mebibytes = 1 << (size.bit_length() - 21)
        text = f"replica {sender} sends this one the whole tree: {mebibytes} MiB so far"
        return Line(Level.INFO, text)

    # --------------------------------------------------------------------------- who leads

    def _leaders(self) -> Iterator[Line]:
        """What is to be said of the leaders since the last look, in order."""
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
        """Why a leader leads no more, as far as this replica can know."""
        node, name = self._replica.node, self._name(leader)
        if node.handed_over == epoch:
            return Line(Level.INFO, f"an election begins: {name} hands the lead over")
        if leader == self._replica.id and node.leader == leader:
            return Line(Level.WARNING, "this replica leads no more: too few replicas answer it")
        link = self._replica.links.ready.get(leader)
        if link is None and leader != self._replica.id:
            why = f"the connection to {name}, which led, is lost"
        elif node.leader == leader:
            why = f"too few replicas answer {name}, which led"
        elif link is not None and self._now_ms - link.heard_ms >= self._patience_ms:
            why = f"{name}, which led, says nothing"  # and its successor is elected already
        elif node.established or leader == self._replica.id:
            why = f"others did not hear {name}, which led"
        else:
            why = f"{name}, which led, says nothing"
        return Line(Level.WARNING, f"an election begins: {why}")

    def _name(self, replica: int) -> str:
        return "this replica" if replica == self._replica.id else f"replica {replica}"

    # ------------------------------------------------------------------- whether writes go on

    def _writes(self, up: frozenset[int]) -> Line:
        """What is to be said of the quorums, once it has lasted (rule 2)."""
        node, told, lack = self._replica.node, self._told("writes"), missing(self._replica)
        if node.established and not lack:
            self._well_ms, self._was_well = self._now_ms, True
            is_news = told != NOTHING
            return Line(Level.INFO, "a quorum is there: writes go on") if is_news else NOTHING
        if self._replica.transfers.is_receiving:  # from whoever leads: it follows when it has all
            self._well_ms = self._now_ms
            return told
        lasted_ms = self._now_ms - self._well_ms
        if lasted_ms < self._patience_ms * (LASTING if self._was_well else STARTING):
            return told
        if lack:
            commits = node.established and needed(node.membership).is_replication_quorum(up)
            is_calm = commits or node.membership.is_founding
            return Line(Level.WARNING if is_calm else Level.ERROR, lack)
        if lasted_ms < LEADERLESS * self._patience_ms or is_outside(self._replica):
            return told
        return Line(Level.ERROR, "writes stop: enough replicas are connected, but none is elected")

    def _hope(self) -> Line:
        """What is left when no quorum comes back; told once."""
        told, writes = self._told("hope"), self._told("writes")
        is_without = writes.level == Level.ERROR and self._now_ms - self._well_ms > HOPELESS_MS
        links = self._replica.links
        are_there = bool(links.refusals or links.mute)  # the others, and so are their data
        return HOPELESS if is_without and not are_there and RESCUE not in writes.text else told

    def _newer_rules(self) -> Line:
        """What an upgrade ends with: see `Changes.raise_level` in `coord.replica.changes`."""
        before, self._level = self._level, max(self._level, self._replica.links.level)
        if 0 < before < self._level:
            self._rules = Line(
                Level.INFO,
                "all members know the rules of a newer release, which are in force from now on: no"
                " replica can go back to a release without them",
            )
        return self._rules

    def _changed_members(self) -> Line:
        """Name the members once a committed configuration has changed them or their quorums."""
        node, before = self._replica.node, self._configuration
        now = node.configuration
        if now is not None and now is not before and now.index <= node.commit_index:
            self._configuration = now
            if before is not None and _roster(now) != _roster(before):
                self._members = Line(Level.INFO, f"the members have changed: {_roster(now)}")
        return self._members

    def _room(self) -> Iterator[Line]:
        """What is to be said of the disks; their figures are those of the moment of the change."""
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
    seconds = f"{gap_ms / 1000:.1f} s"
    return Line(
        Level.WARNING, f"this replica stood still for {seconds}: its process, machine or disk did"
    )
