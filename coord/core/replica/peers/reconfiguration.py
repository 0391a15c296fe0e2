"""The leader's side of changing the ensemble: clients' requests, and its own changes.

One change at a time, the leader:

1. promotes a learner that has caught up;
2. readmits a voter that lost its disk, if the intact disks can commit that. The new disk must have
   caught up, and be the only one to answer under its id for STEADY_MS: else two processes with one
   id would keep replacing each other. If it appeared while the old disk was connected, it may be a
   second host with a copied configuration file. The leader then waits RIVAL_STEADY_MS, so that the
   old disk can return from a restart;
3. records the addresses of a replica that has moved. Each replica sends its own whenever it begins
   to follow. If its configuration file has only an address to listen on, such as 0.0.0.0, the other
   replicas send the address that their files have for it.

These changes are safe at any time. A member that is away can be removed.

A client's replica may lag, and know nothing of a removed user or grant. So the leader checks the
client's permission again. It first applies all that it or that replica knew to be committed when
the request arrived: an older state would miss a removal too, or refuse a user who was just added.
"""

import contextlib
import re
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from typing import Final

import attrs

from coord.base import jute
from coord.base.wire.errors import (
    BadArguments,
    BadVersion,
    ConnectionLoss,
    NewConfigNoQuorum,
    NoAuth,
    ReconfigInProgress,
    ZooKeeperError,
)
from coord.base.wire.opcodes import OpCode
from coord.base.wire.requests import (
    AlterReply,
    AlterRequest,
    EnsembleTold,
    MemberTold,
    ReconfigRequest,
)
from coord.core.consensus.configuration import Configuration, EnsembleMember, MemberRole
from coord.core.consensus.leader import ChangeRefusedError
from coord.core.consensus.node import Backlogged, Node, NotLeading
from coord.core.consensus.role import Flow
from coord.core.operations.ensemble import is_for_listening, may_change, server_line
from coord.core.operations.machine import StateMachine
from coord.core.operations.reconfiguration import (
    WrongChangeError,
    moved,
    next_configuration,
    promoted,
    readmitted,
    reported_settings,
)
from coord.core.quorums import parse
from coord.core.replica.driver_interface import ReplicaSettings
from coord.core.replica.messages import ChangeReply, ChangeRequest, MemberAddresses
from coord.core.replica.peers.links import Links
from coord.core.state.genesis import CONFIG_PATH, FORMAT_LEVEL, RECONFIGURATION_LEVEL, Settings
from coord.core.state.permissions import identities_of

LOOK_EVERY_MS: Final = 100
STEADY_MS: Final = 2000
"""A new disk is readmitted when it has answered for this long without interruption."""
RIVAL_STEADY_MS: Final = 20_000
"""The same for a disk that appeared while another one with its id was connected."""
_LEADER_MOVE: Final = re.compile(r"leader=(\d{1,3})")
"""A request to hand the lead over to a replica. It comes in the `joining` field of an ALTER."""
_ROLES: Final = {
    MemberRole.VOTER: "becomes a voter",
    MemberRole.OBSERVER: "becomes an observer",
    MemberRole.LEARNER: "becomes a voter once it has caught up",
}
_NOTHING: Final = ReconfigRequest(None, None, None, -1)


class _RefusedError(Exception):
    """A change cannot be made now; carries ZooKeeper's error and one sentence."""

    def __init__(self, error: type[ZooKeeperError], reason: str) -> None:
        super().__init__(reason)
        self.error = error


class Changes:
    """Judges and proposes changes of the configuration while this replica leads."""

    def __init__(
        self,
        node: Node,
        links: Links,
        settings: ReplicaSettings,
        tell: Callable[[str], None],
        note_move: Callable[[int], None] = lambda _target: None,
    ) -> None:
        """`note_move` is called with the target's id whenever a client requests a leader move."""
        self._node = node
        self._own_id = node.disk[0]
        self._links = links
        self._settings = settings
        self._silence_ms = settings.node.election_ms
        self._tell = tell
        self._note_move = note_move
        self._heard: dict[int, tuple[int, int]] = {}
        """By member: the disk that answers, and since when."""
        self._looked_ms = 0
        self._placed: dict[int, MemberAddresses] = {}
        self._asked: deque[tuple[int, ChangeRequest, int]] = deque()

    def ask(self, replica: int, request: ChangeRequest, now_ms: int) -> None:
        """Queue the request of a client at `replica`."""
        committed = max(request.index, self._node.commit_index)
        self._asked.append((replica, attrs.evolve(request, index=committed), now_ms))

    def answers(
        self, machine: StateMachine, applied_index: int, now_ms: int
    ) -> Iterator[tuple[int, ChangeReply]]:
        """Answer the queued requests in order; return each reply with the replica that it goes to.

        A reconfig waits up to an election timeout for the previous change to end: a refusal would
        surprise a client that saw that change answered, or knows nothing of it. If that change has
        removed this leader, the request goes back to be sent to the next one.
        """
        if applied_index < self._newest.index <= self._node.commit_index:
            return  # apply the newest configuration first: requests are checked against its version
        version = machine.configuration_version
        while self._asked:
            replica, request, since_ms = self._asked[0]
            is_removed = self._node.has_stable_members and not self._node.membership.is_voter
            if is_removed and request.opcode == OpCode.RECONFIG:
                self._asked.popleft()
                yield replica, ChangeReply(request.token, 0, ConnectionLoss.code, b"")
                continue
            is_patient = request.opcode == OpCode.RECONFIG and now_ms - since_ms < self._silence_ms
            if is_patient and not self._node.may_change:
                return
            if _is_change(request) and (applied_index < request.index or not self._node.want_log()):
                return
            self._asked.popleft()
            if _is_change(request) and not _is_permitted(request, machine):
                self._tell(
                    f"refused a change of the ensemble: a client of replica {replica} has lost the"
                    " right to it, which that replica does not know yet. If that is not wanted,"
                    " check `coord user list`"
                )
                yield replica, ChangeReply(request.token, 0, NoAuth.code, b"")
            else:
                yield replica, self._answer(request, now_ms, version)

    @property
    def _newest(self) -> Configuration:
        """The newest configuration in the log, even if it is uncommitted."""
        assert self._node.configuration is not None, (
            "a bug in coord: a leader must have a configuration"
        )
        return self._node.configuration

    def _answer(self, request: ChangeRequest, now_ms: int, version: int) -> ChangeReply:
        """Carry out a request. `version` is that of the configuration's znode."""
        self._note_disks(now_ms)
        if request.opcode == OpCode.ALTER:
            return self._alter(request, version)
        wanted, _ = jute.decode(ReconfigRequest, request.request)
        try:
            index = self._propose(self._judge(wanted, version, forgives=True))
        except _RefusedError as refused:
            self._tell(f"refused a change of the ensemble: {refused}")
            return ChangeReply(request.token, 0, refused.error.code, b"")
        return ChangeReply(request.token, index, 0, b"")

    def _alter(self, request: ChangeRequest, version: int) -> ChangeReply:
        """Carry out an ALTER, coord's own reconfig: it has dry runs, and explains a refusal."""
        asked, _ = jute.decode(AlterRequest, request.request)
        before = after = self._newest
        index = 0
        refusal = ""
        is_busy = False
        try:
            if target := _LEADER_MOVE.fullmatch(asked.wanted.joining or ""):
                self._hand_over(int(target[1]), is_trial=asked.is_trial)
            elif asked.wanted != _NOTHING:
                after = self._judge(asked.wanted, version, forgives=False)
                index = 0 if asked.is_trial else self._propose(after)
        except _RefusedError as refused:
            refusal = str(refused)
            is_busy = refused.error is ReconfigInProgress
            after = before
        settings = reported_settings(after, asked)
        told = AlterReply(
            refusal, is_busy, self._own_id, self._told(before), self._told(after), settings
        )
        return ChangeReply(request.token, index, 0, jute.encode(told))

    def _judge(self, wanted: ReconfigRequest, version: int, *, forgives: bool) -> Configuration:
        if wanted.config_id not in (-1, version):
            raise _RefusedError(
                BadVersion,
                f"the ensemble's configuration has changed meanwhile, to version {version:x}: read"
                " it again, and repeat the change",
            )
        if not self._node.may_change:
            raise _RefusedError(
                ReconfigInProgress, "another change of the ensemble is not finished yet: try again"
            )
        try:
            changed = next_configuration(self._newest, wanted, self._disks(), forgives=forgives)
        except WrongChangeError as error:
            raise _RefusedError(BadArguments, str(error)) from None
        reason = self._node.why_not(changed)
        if not reason and self._own_id not in changed.voters():
            reason = self._why_no_election(changed)  # writes would stop without a successor
        if reason:
            raise _RefusedError(NewConfigNoQuorum, reason)
        return changed

    def _why_no_election(self, configuration: Configuration) -> str:
        disks = self._disks() | dict([self._node.disk])
        level = {m.id for m in configuration.members if disks.get(m.id) == m.disk_id}
        system = parse(configuration.quorums, configuration.voters())
        missing = system.missing_for_election(level)
        return (
            (
                f"no other replica could be elected: {missing} is missing or behind. Start the"
                " replicas, and let them catch up"
            )
            if missing
            else ""
        )

    def _hand_over(self, target: int, *, is_trial: bool) -> None:
        stays = target == self._own_id
        if not stays:
            self._check_move_target(target)
        if not is_trial:
            self._note_move(target)
            if not stays:
                self._tell(f"replica {target} will take over as leader: a client asked for it")
                self._node.resign(target)

    def _check_move_target(self, target: int) -> None:
        membership = self._node.membership
        if target not in membership.voters:
            raise _RefusedError(
                BadArguments, f"replica {target} is not a voter, so it cannot lead: choose a voter"
            )
        if target in self._node.stopping:
            raise _RefusedError(
                NewConfigNoQuorum,
                f"replica {target} is stopping, so it cannot lead: choose another voter",
            )
        disk_id = self._disks().get(target, 0)
        if not membership.counts(target, disk_id):
            raise _RefusedError(
                NewConfigNoQuorum,
                f"replica {target} does not follow the leader, or is behind: start it, and let it"
                " catch up",
            )
        if reason := self._why_no_election(self._newest):
            raise _RefusedError(NewConfigNoQuorum, reason)

    def _told(self, configuration: Configuration) -> EnsembleTold:
        """Describe a configuration, and which of its members are present."""
        level = self._disks()
        heard = {n: disk_id for n, (disk_id, _since) in self._heard.items()}
        level[self._own_id] = heard[self._own_id] = self._node.disk[1]
        settings = jute.decode_all(Settings, configuration.settings)
        # Until a change is over, a new leader may need the disks of the old configuration.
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
        has_super_user = bool(settings.super_digest)
        return EnsembleTold(members, configuration.quorums, settings.ttl_nodes, has_super_user)

    def _propose(self, configuration: Configuration) -> int:
        now = self._newest
        if configuration == now.alone:
            return now.index
        index = self._node.change(configuration)
        voters = ", ".join(map(str, configuration.voters()))
        news = "; ".join(news_in(configuration, now))
        quorums = configuration.quorums
        self._tell(f"the ensemble changes: {news}. Voters: {voters}; quorums: {quorums}")
        return index

    def forget(self) -> None:
        """Forget all requests and observations, because the leader has changed."""
        self._heard.clear()
        self._placed.clear()
        self._asked.clear()

    def placed(self, replica: int, where: MemberAddresses) -> None:
        """Take the addresses that a replica has sent."""
        self._placed[replica] = where

    def tick(self, now_ms: int, level: int) -> None:
        """Propose the leader's own changes (rules 1 to 3)."""
        if now_ms - self._looked_ms < LOOK_EVERY_MS:
            return
        self._looked_ms = now_ms
        self._note_disks(now_ms)
        if level < RECONFIGURATION_LEVEL or not self._node.may_change:
            return
        steady = {
            replica: disk_id
            for replica, disk_id in self._disks().items()
            if now_ms - self._heard[replica][1]
            >= (RIVAL_STEADY_MS if self._links.rivals.get(replica) == disk_id else STEADY_MS)
        }
        wanted = promoted(self._newest, self._disks())
        if wanted is None and self._settings.readmits:
            wanted = readmitted(self._newest, steady)
        if wanted is not None:
            self._attempt(wanted)
        elif self._placed:
            places = {n: (w.peer_address, w.client_address) for n, w in self._placed.items()}
            wanted = moved(self._newest, places)
            if wanted is not None and self._attempt(wanted):
                self._placed.clear()

    def raise_level(self) -> None:
        """Propose a newer format level (the rules for applying entries), if all members know it.

        Each member names its level when it connects. The new level applies from its entry on, at
        every replica. There is no way back: a release that does not know the level exits with an
        error.
        """
        node = self._node
        configuration = self._newest
        if not node.may_change:
            return
        settings = jute.decode_all(Settings, configuration.settings)
        links = map(self._links.ready.get, node.membership.others)
        level = min([FORMAT_LEVEL, *(0 if link is None else link.level for link in links)])
        if level > settings.format_level and node.want_log():
            newer = jute.encode(attrs.evolve(settings, format_level=level))
            with contextlib.suppress(ChangeRefusedError):  # a member is behind: retry later
                node.change(attrs.evolve(configuration.alone, settings=newer))

    def address_messages(self, leader: int, level: int, *, own: bool) -> list[object]:
        """Return messages that tell the leader the addresses in this replica's file (rule 3).

        `own` includes this replica's address.
        """
        if not leader or level < RECONFIGURATION_LEVEL:
            return []
        current = self._node.configuration
        others = current and _missing_addresses(current, self._settings.node.members)
        return [each for each in (self._settings.addresses if own else None, others) if each]

    def _attempt(self, configuration: Configuration) -> bool:
        try:
            self._propose(configuration)
        except ChangeRefusedError, NotLeading, Backlogged:
            return False
        return True

    def _note_disks(self, now_ms: int) -> None:
        for peer in self._node.peers:
            if peer.contact_ms < now_ms - self._silence_ms or peer.flow is Flow.UNKNOWN:
                self._heard.pop(peer.peer, None)
            elif peer.disk_id and self._heard.get(peer.peer, (0, 0))[0] != peer.disk_id:
                self._heard[peer.peer] = peer.disk_id, now_ms

    def _disks(self) -> dict[int, int]:
        """Return the disks of the members that are nearly current, and know that they are members.

        A member must have stored the newest configuration. Otherwise it may have been removed and
        added again, know only of the removal, and be about to exit.
        """
        now = self._newest
        return {
            peer.peer: peer.disk_id
            for peer in self._node.peers
            if peer.disk_id and peer.stored >= now.index and peer.peer in self._heard
            if max(peer.stored, peer.voted) >= self._node.overdue_index
            if now.member(peer.peer) is not None
        }


def _missing_addresses(
    ruling: Configuration, known: Iterable[EnsembleMember]
) -> ChangeRequest | None:
    """Return a request that gives the leader addresses from this replica's file, if it lacks any.

    A founder may know only where it listens, as with the files for ZooKeeper's container image.
    """
    ours = {member.id: member for member in known}
    ports = jute.decode_all(Settings, ruling.settings).election_port_of
    lines = []
    for member in ruling.members:
        own = ours.get(member.id, member)
        better = attrs.evolve(
            member,
            peer_address=_dialable(member.peer_address, own.peer_address),
            client_address=_dialable(member.client_address, own.client_address),
        )
        if better != member:
            lines.append(f"server.{member.id}={server_line(better, ports.get(member.id, 0))}")
    if not lines:
        return None
    request = ReconfigRequest(",".join(lines), None, None, -1)
    return ChangeRequest(0, OpCode.RECONFIG, jute.encode(request))  # nobody waits for the answer


def news_in(configuration: Configuration, before: Configuration | None) -> Iterator[str]:
    """Describe a change for the log: what happens to each member, or else to the settings."""
    known = {member.id: member for member in before.members} if before else {}
    for member in configuration.members:
        old = known.pop(member.id, None)
        name = f"replica {member.id}"
        if old is None or old.role != member.role:
            yield f"{name} {_ROLES[MemberRole(member.role)]}"
        elif old.disk_id != member.disk_id:
            yield f"{name} votes with its new data folder"
        elif old != member:
            yield f"{name} is at {member.peer_address}, for clients at {member.client_address}"
    yield from (f"replica {gone} is removed" for gone in known)
    if before is not None and before.members == configuration.members:
        yield (
            "the quorums change"
            if before.quorums != configuration.quorums
            else "the settings change"
        )


def _dialable(ruling: str, own: str) -> str:
    """Return the configuration's address, or `own` if the former is only for listening on."""
    is_better = own and is_for_listening(ruling) and not is_for_listening(own)
    return own if is_better else ruling


def _is_permitted(request: ChangeRequest, machine: StateMachine) -> bool:
    if not request.identities:
        return True
    if request.opcode == OpCode.RECONFIG:
        wanted = jute.decode(ReconfigRequest, request.request)[0]
    else:
        wanted = jute.decode(AlterRequest, request.request)[0].wanted
    record = machine.store.get(CONFIG_PATH) or b""
    return may_change(machine.access, record, identities_of(request.identities), wanted)


def _is_change(request: ChangeRequest) -> bool:
    """Whether a request appends an entry; a query and a dry run do not."""
    if request.opcode == OpCode.RECONFIG:
        return True
    asked, _ = jute.decode(AlterRequest, request.request)
    return asked.wanted != _NOTHING and not asked.is_trial
