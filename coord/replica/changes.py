"""Changing who belongs to the ensemble: what clients ask for, and what the leader does by itself.

The leader itself, one change at a time:

1. lets a learner vote that has caught up;
2. lets a voter that lost its disk vote again with the new one, once that has caught up and nothing
   was heard of the old one for a while: two processes with one id would take turns. The disks that
   are whole must be enough to commit that; `Node.change` sees to it. One that came while the old
   one was there has lost nothing, as a file copied to another host: it waits for longer than the
   other process takes to start again.

3. lets the configuration tell where a replica is reached that has moved: each says so whenever it
   begins to follow. Of one whose own file tells only where it listens, the files of the others do:
   `_missing_addresses`.

All are safe whenever they are proposed. They are not done while a replica of the first release is
a member, or is away and may be one: it does not know such entries. Who is away can be removed.
"""

import contextlib
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Final

import attrs

from coord import jute
from coord.consensus.configuration import Configuration, EnsembleMember, MemberRole
from coord.consensus.leader import BEHIND_MAX, ChangeRefusedError
from coord.consensus.node import Backlogged, Node, NotLeading
from coord.consensus.role import Flow
from coord.lazy import lazy_pattern
from coord.operations.ensemble import is_for_listening, server_line
from coord.operations.machine import StateMachine
from coord.operations.reconfiguration import (
    WrongChangeError,
    moved,
    next_configuration,
    promoted,
    readmitted,
)
from coord.quorums import parse
from coord.replica.driver import ReplicaSettings
from coord.replica.links import Links
from coord.replica.messages import ChangeReply, ChangeRequest, MemberAddresses
from coord.state.genesis import FORMAT_LEVEL, SEVENTH_RULES, Settings
from coord.wire.errors import (
    BadArguments,
    BadVersion,
    ConnectionLoss,
    NewConfigNoQuorum,
    ReconfigDisabled,
    ReconfigInProgress,
    ZooKeeperError,
)
from coord.wire.opcodes import OpCode
from coord.wire.requests import (
    AlterReply,
    AlterRequest,
    EnsembleTold,
    MemberTold,
    ReconfigRequest,
)

LOOK_EVERY_MS: Final = 100
STEADY_MS: Final = 2000
"""A disk counts as the one that a replica has now when no other was heard for so long."""
RIVAL_STEADY_MS: Final = 20_000
"""The same for one that came beside another."""


_HEIR: Final = lazy_pattern(r"leader=(\d{1,3})")
"""Who is to lead: no configuration, but asked for in the same way."""
_ROLES: Final = {
    MemberRole.VOTER: "votes",
    MemberRole.OBSERVER: "observes",
    MemberRole.LEARNER: "is to vote when it has caught up",
}
_NOTHING: Final = ReconfigRequest(None, None, None, -1)


class _RefusedError(Exception):
    """A change that cannot be made now: ZooKeeper's error, and one sentence."""

    def __init__(self, error: type[ZooKeeperError], reason: str) -> None:
        super().__init__(reason)
        self.error = error


class Changes:
    """The changes of one replica's ensemble."""

    def __init__(
        self, node: Node, links: Links, settings: ReplicaSettings, tell: Callable[[str], None]
    ) -> None:
        self._node = node
        self._links = links
        self._settings = settings
        self._silence_ms = settings.node.election_ms
        """A member that has not answered for this long is away."""
        self._tell = tell
        self._heard: dict[int, tuple[int, int]] = {}
        """The disk of each member that answers, and since when."""
        self._looked_ms = 0
        self._placed: dict[int, MemberAddresses] = {}
        """Where replicas have said that they are, until the configuration says so."""
        self._asked: deque[tuple[int, ChangeRequest, int]] = deque()
        """At which replica, what, and when."""

    def ask(self, replica: int, request: ChangeRequest, now_ms: int) -> None:
        """A client of a replica asks for something."""
        self._asked.append((replica, request, now_ms))

    def answers(
        self, machine: StateMachine, applied_index: int, now_ms: int
    ) -> Iterator[tuple[int, ChangeReply]]:
        """Answer one after the other, each with the replica that it goes to.

        A change waits a while for the end of the one before it, which its client may have been told
        of already, or which nobody asked for. If that has removed this leader, the next one is to
        be asked.
        """
        newest = self._node.configuration
        if newest is not None and applied_index < newest.index <= self._node.commit_index:
            return  # a request's version is checked against the state, which lacks this one
        version, levels = machine.configuration_version, {}
        if machine.settings.format_level < SEVENTH_RULES:
            levels = {n: level for n, level in self._levels().items() if level < SEVENTH_RULES}
        while self._asked:
            replica, request, since_ms = self._asked[0]
            if self._is_removed and request.opcode == OpCode.RECONFIG:
                self._asked.popleft()
                yield replica, ChangeReply(request.token, 0, ConnectionLoss.code, b"")
                continue
            is_patient = request.opcode == OpCode.RECONFIG and now_ms - since_ms < self._silence_ms
            if is_patient and not self._node.may_change:
                return
            if _is_change(request) and not self._node.want_log():
                return
            self._asked.popleft()
            yield replica, self._answer(request, now_ms, version, levels)

    @property
    def _is_removed(self) -> bool:
        """Whether this leader only waits for somebody who takes over."""
        return self._node.is_settled and not self._node.membership.is_voter

    def _answer(
        self, request: ChangeRequest, now_ms: int, version: int, levels: Mapping[int, int]
    ) -> ChangeReply:
        """Carry out what a client asked for; `version` is that of the configuration's znode."""
        self._note_disks(now_ms)
        if request.opcode == OpCode.ALTER:
            return self._alter(request, version, levels)
        wanted, _ = jute.decode(ReconfigRequest, request.request)
        try:
            index = self._propose(self._judge(wanted, version, levels, forgives=True))
        except _RefusedError as refused:
            self._tell(f"refused a change of the ensemble: {refused}")
            return ChangeReply(request.token, 0, refused.error.code, b"")
        return ChangeReply(request.token, index, 0, b"")

    def _alter(
        self, request: ChangeRequest, version: int, levels: Mapping[int, int]
    ) -> ChangeReply:
        """The same for coord's own clients, who are told why not, or what would be."""
        asked, _ = jute.decode(AlterRequest, request.request)
        before = self._node.configuration
        assert before is not None, "a leader has a configuration"
        after = before
        index, refusal, is_busy = 0, "", False
        try:
            if heir := _HEIR.fullmatch(asked.wanted.joining or ""):
                self._hand_over(int(heir[1]), is_trial=asked.is_trial)
            elif asked.wanted != _NOTHING:
                after = self._judge(asked.wanted, version, levels, forgives=False)
                index = 0 if asked.is_trial else self._propose(after)
        except _RefusedError as refused:
            refusal, is_busy = str(refused), refused.error is ReconfigInProgress
            after = before
        algorithm = ",".join(jute.decode_all(Settings, after.settings).digest_algorithms).encode()
        told = AlterReply(
            refusal, is_busy, self._node.disk[0], self._told(before), self._told(after), algorithm
        )
        return ChangeReply(request.token, index, 0, jute.encode(told))

    def _judge(
        self, wanted: ReconfigRequest, version: int, levels: Mapping[int, int], *, forgives: bool
    ) -> Configuration:
        """Return what can be proposed now; raises _RefusedError."""
        now = self._node.configuration
        assert now is not None, "a leader has a configuration"
        if any(levels.values()):
            raise _RefusedError(ReconfigDisabled, "a member still runs the first release")
        if wanted.config_id not in (-1, version):
            raise _RefusedError(BadVersion, f"the configuration has version {version:x} by now")
        if not self._node.may_change:
            raise _RefusedError(ReconfigInProgress, "another change is not over yet")
        try:
            changed = next_configuration(now, wanted, self._disks(), forgives=forgives)
        except WrongChangeError as error:
            raise _RefusedError(BadArguments, str(error)) from None
        if away := [m.id for m in changed.members if m.id in levels]:
            reason = f"replica {away[0]} is away, and may still run the first release"
            raise _RefusedError(ReconfigDisabled, f"{reason}: start it, or remove it")
        if reason := self._node.why_not(changed) or self._why_no_heir(changed):
            raise _RefusedError(NewConfigNoQuorum, reason)
        return changed

    def _why_no_heir(self, configuration: Configuration) -> str:
        """Say who is missing to elect another leader, if this one is to vote no more; "": nobody.

        It would hand over when the change is done, and writes would stop.
        """
        own = configuration.member(self._node.disk[0])
        is_voter = own is not None and own.role == MemberRole.VOTER
        return "" if is_voter else self._why_no_election(configuration)

    def _why_no_election(self, configuration: Configuration) -> str:
        disks = self._disks() | dict([self._node.disk])
        level = {m.id for m in configuration.members if disks.get(m.id) == m.disk_id}
        system = parse(configuration.quorums, configuration.voters())
        missing = system.missing_for_election(level)
        return f"nobody else could be elected: {missing} is missing or behind" if missing else ""

    def _hand_over(self, heir: int, *, is_trial: bool) -> None:
        """Let another replica lead."""
        if heir == self._node.disk[0]:
            return
        membership = self._node.membership
        if heir not in membership.voters:
            raise _RefusedError(BadArguments, f"replica {heir} is no voter")
        disk_id = self._disks().get(heir, 0)
        if not membership.counts(heir, disk_id):
            raise _RefusedError(NewConfigNoQuorum, f"replica {heir} does not follow, or is behind")
        now = self._node.configuration
        if now is not None and (reason := self._why_no_election(now)):
            raise _RefusedError(NewConfigNoQuorum, reason)
        if not is_trial:
            self._tell(f"replica {heir} is to lead: a client asked for it")
            self._node.resign(heir)

    def _told(self, configuration: Configuration) -> EnsembleTold:
        """Say what a configuration says, and who of it is there."""
        level, heard = self._disks(), {n: disk_id for n, (disk_id, _since) in self._heard.items()}
        level[self._node.disk[0]] = heard[self._node.disk[0]] = self._node.disk[1]
        settings = jute.decode_all(Settings, configuration.settings)
        # Until a change is over the disks before it may be needed, should this leader fail.
        is_other = configuration is not self._node.configuration
        members = tuple(
            MemberTold(
                member.id,
                MemberRole(member.role).name.lower(),
                member.peer_address,
                member.client_address,
                member.role == MemberRole.VOTER
                and heard.get(member.id) == member.disk_id
                and (is_other or self._node.counts_before(member.id, member.disk_id)),
                member.id in level,
            )
            for member in configuration.members
        )
        return EnsembleTold(
            members, configuration.quorums, settings.ttl_nodes, bool(settings.super_digest)
        )

    def _propose(self, configuration: Configuration) -> int:
        now = self._node.configuration
        if now is not None and configuration == now.alone:
            return now.index
        index = self._node.change(configuration)
        voters = ", ".join(map(str, configuration.voters()))
        news = "; ".join(news_in(configuration, now))
        self._tell(
            f"the ensemble changes: {news}. Voters: {voters}; quorums: {configuration.quorums}"
        )
        return index

    def forget(self) -> None:
        """This replica leads no more, or another does: what was heard is out of date."""
        self._heard.clear()
        self._placed.clear()
        self._asked.clear()

    def placed(self, replica: int, where: MemberAddresses) -> None:
        """A replica has said where it is reached."""
        self._placed[replica] = where

    def tick(self, now_ms: int, level: int) -> None:
        """Let those vote that have caught up (rules 1 and 2)."""
        if now_ms - self._looked_ms < LOOK_EVERY_MS:
            return
        self._looked_ms = now_ms
        self._note_disks(now_ms)
        node = self._node
        if level < SEVENTH_RULES or not node.may_change or node.configuration is None:
            return
        steady = {
            replica: disk_id
            for replica, disk_id in self._disks().items()
            if now_ms - self._heard[replica][1]
            >= (RIVAL_STEADY_MS if self._links.rivals.get(replica) == disk_id else STEADY_MS)
        }
        wanted = promoted(node.configuration, self._disks())
        if wanted is None and self._settings.readmits:
            wanted = readmitted(node.configuration, steady)
        if wanted is not None:
            self._attempt(wanted)
        elif self._placed:
            places = {n: (w.peer_address, w.client_address) for n, w in self._placed.items()}
            wanted = moved(node.configuration, places)
            if wanted is not None and self._attempt(wanted):
                self._placed.clear()

    def raise_level(self) -> None:
        """Propose the newest format level that all members know, if it is above the present one.

        Each member names its level in its Hello. The new level applies from its entry on, at every
        replica. There is no way back: a release that does not know the level exits with one line.
        """
        node = self._node
        configuration = node.configuration  # the newest in the log, also while it is not committed
        if configuration is None or not node.may_change:
            return
        settings = jute.decode_all(Settings, configuration.settings)
        level = min([FORMAT_LEVEL, *self._levels().values()])
        if level > settings.format_level and node.want_log():
            newer = jute.encode(attrs.evolve(settings, format_level=level))
            with contextlib.suppress(ChangeRefusedError):  # who is just back may be behind: later
                node.change(attrs.evolve(configuration.alone, settings=newer))

    def _levels(self) -> dict[int, int]:
        """Return the newest format level that each other member knows; 0 if it has no link."""
        return {
            member: link.level if (link := self._links.ready.get(member)) is not None else 0
            for member in self._node.membership.others
        }

    def address_messages(self, leader: int, level: int, *, own: bool) -> list[object]:
        """Return what tells the leader the addresses in this replica's file (rule 3).

        `own` includes this replica's address. A leader of the first release would understand none.
        """
        link = self._links.ready.get(leader)
        if not leader or level < SEVENTH_RULES or (link is not None and link.level < SEVENTH_RULES):
            return []
        current = self._node.configuration
        others = current and _missing_addresses(current, self._settings.node.members)
        return [each for each in (self._settings.addresses if own else None, others) if each]

    def _attempt(self, configuration: Configuration) -> bool:
        """Propose it; if that cannot be now, the next look may find more of them in contact."""
        try:
            self._propose(configuration)
        except (ChangeRefusedError, NotLeading, Backlogged):
            return False
        return True

    def _note_disks(self, now_ms: int) -> None:
        for peer in self._node.peers:
            if peer.contact_ms < now_ms - self._silence_ms or peer.flow is Flow.UNKNOWN:
                self._heard.pop(peer.peer, None)
            elif peer.disk_id and self._heard.get(peer.peer, (0, 0))[0] != peer.disk_id:
                self._heard[peer.peer] = peer.disk_id, now_ms

    def _disks(self) -> dict[int, int]:
        """The disks of the members that have caught up, and know that they are members.

        Who was removed and comes back at once may be about to end.
        """
        now = self._node.configuration
        if now is None:
            return {}
        least = max(now.index, self._node.last_index - BEHIND_MAX)
        return {
            peer.peer: peer.disk_id
            for peer in self._node.peers
            if peer.disk_id and peer.stored >= least and peer.peer in self._heard
            if now.member(peer.peer) is not None
        }


def _missing_addresses(
    ruling: Configuration, known: Iterable[EnsembleMember]
) -> ChangeRequest | None:
    """Return what tells the leader addresses that the ensemble lacks, and this file has.

    Who founds an ensemble may know of itself only where it listens, as by the files that people
    have for ZooKeeper's image.
    """
    ours = {member.id: member for member in known}
    ports = jute.decode_all(Settings, ruling.settings).election_port_of
    lines = []
    for member in ruling.members:
        own = ours.get(member.id, member)
        better = attrs.evolve(
            member,
            peer_address=_dialed(member.peer_address, own.peer_address),
            client_address=_dialed(member.client_address, own.client_address),
        )
        if better != member:
            lines.append(f"server.{member.id}={server_line(better, ports.get(member.id, 0))}")
    if not lines:
        return None
    request = ReconfigRequest(",".join(lines), None, None, -1)
    return ChangeRequest(0, OpCode.RECONFIG, jute.encode(request))  # nobody waits for the answer


def news_in(configuration: Configuration, before: Configuration | None) -> Iterator[str]:
    """Say what becomes of each member, or else that settings change; for people."""
    known = {member.id: member for member in before.members} if before else {}
    for member in configuration.members:
        old, name = known.pop(member.id, None), f"replica {member.id}"
        if old is None or old.role != member.role:
            yield f"{name} {_ROLES[MemberRole(member.role)]}"
        elif old.disk_id != member.disk_id:
            yield f"{name} votes with its new data folder"
        elif old != member:
            yield f"{name} is at {member.peer_address}, for clients at {member.client_address}"
    yield from (f"replica {gone} leaves" for gone in known)
    if before is not None and before.members == configuration.members:
        yield "other quorums" if before.quorums != configuration.quorums else "other settings"


def _dialed(ruling: str, own: str) -> str:
    """Return the address in one's own file where that can be dialled and the other cannot."""
    is_better = own and is_for_listening(ruling) and not is_for_listening(own)
    return own if is_better else ruling


def _is_change(request: ChangeRequest) -> bool:
    """Whether an entry is to be appended; else a client asks, or wants another leader."""
    if request.opcode == OpCode.RECONFIG:
        return True
    asked, _ = jute.decode(AlterRequest, request.request)
    return asked.wanted != _NOTHING and not asked.is_trial
