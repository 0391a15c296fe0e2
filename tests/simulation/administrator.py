"""A simulated administrator that changes members, disks and quorums while the ensemble serves.

It sends `reconfig` requests as a client, and is as careful as a good operator. It starts a machine
before adding it, and stops a removed replica that may be unable to learn of its removal. It never
asks for a change that would stop the ensemble: in every configuration that may result, the voters
with intact disks form an election quorum and a replication quorum.
"""

import random
from collections.abc import Iterator

import attrs

from coord.base.wire.connection import Reply
from coord.base.wire.errors import BadArguments, BadVersion, NewConfigNoQuorum, ReconfigInProgress
from coord.base.wire.numbers import OpCode
from coord.base.wire.requests import ReconfigRequest
from coord.core.consensus.configuration import Configuration, MemberRole
from coord.core.operations.reconfiguration import WrongChangeError, next_configuration
from coord.core.quorums import QuorumError
from tests.simulation.client import SimulatedClient
from tests.simulation.clock import MS
from tests.simulation.history import Request
from tests.simulation.invariant_table import exercised
from tests.simulation.invariants import require
from tests.simulation.plan import draw_quorums, with_fast
from tests.simulation.voter_disks import MemberDisk, VoterDisks

CREDENTIAL = b"super:secret"
REPLICAS_MAX = 8
LOOK_MS = 500
ANSWERS = {0, *(e.code for e in (BadArguments, BadVersion, NewConfigNoQuorum, ReconfigInProgress))}


class Administrator(SimulatedClient):
    """A simulated client that signs in as the super user and sends random `reconfig` requests."""

    def __init__(self, world) -> None:
        self._asked: list[tuple[int, Configuration]] = []
        """For each requested change: the configuration version it is based on, and a result.

        A change can have two possible results, and then has two entries.
        """
        self._outsiders: set[int] = set()
        super().__init__(world, 0, (CREDENTIAL,))
        self._look_after_machines()

    # ----------------------------------------------------------------- which disks may be lost

    def may_lose(self, number: int) -> bool:
        """Whether every configuration that may take effect survives the loss of `number`'s disk.

        The check reads all replicas' logs, so it returns False while any replica is down.
        """
        world = self._world
        whole = self._whole_disks() - {(number, world.hosts[number].disk.disk_id)}
        configurations = [after for _, after in self._outstanding_changes()]
        for host in world.hosts.values():
            if host.life is None:
                return False
            configurations += host.life.node._journal.configurations.in_force
        if not world.invariants.sequence:
            # The first entry, which may be in no log yet, names the disks of the founding voters.
            founders = range(1, world.plan.voters + 1)
            roll = VoterDisks(
                world.system, frozenset((n, world.hosts[n].disk.disk_id) for n in founders)
            )
            if not (roll.elects(whole) and roll.replicates(whole)):
                return False
        return all(self._outlasts(each, whole) for each in configurations)

    def _outlasts(self, configuration: Configuration, whole: set[MemberDisk]) -> bool:
        """Whether `configuration` can elect and replicate with only the intact disks in `whole`.

        With real files, learners need intact disks too: bit rot can destroy the whole disk later,
        when the learner has become a voter that the quorums need.
        """
        learners = {each.id for each in configuration.members if each.role == MemberRole.LEARNER}
        if self._world.plan.has_files and learners - {number for number, _disk_id in whole}:
            return False
        return _can_go_on(configuration, whole)

    def _whole_disks(self) -> set[MemberDisk]:
        hosts = self._world.hosts.values()
        return {(each.id, each.disk.disk_id) for each in hosts if not each.disk.is_damaged}

    def _outstanding_changes(self) -> list[tuple[int, Configuration]]:
        """Return (base version, resulting configuration) of the changes that may yet take effect.

        A request names the configuration version that it is based on, and is void once there is a
        newer one.
        """
        version = self._world.history.configuration_zxid
        self._asked = [each for each in self._asked if each[0] >= version]
        return self._asked

    # ------------------------------------------------------------------------------- requests

    @property
    def has_changed_members(self) -> bool:
        return any(self._world.counts[f"change: one {what}"] for what in ("joins", "leaves"))

    def _work(self) -> None:
        """If idle, draw a `reconfig`, and request it if it is safe. Schedule the next call."""
        if self.is_dead:
            return
        world = self._world
        if self.is_working and self.is_idle and world.history.configuration is not None:
            self._ask(world.history.configuration)
        mean_us = world.plan.faults.change * MS
        world.timeline.after(int(world.random.expovariate(1 / mean_us)), self._work)

    def _ask(self, now: Configuration) -> None:
        version = self._world.history.configuration_zxid
        wanted = self._draw(now)
        disks = {each.id: each.disk.disk_id for each in self._world.hosts.values()}
        whole = self._whole_disks()
        outcomes = []
        for known in (disks, {}):  # a joiner that has caught up votes at once, others later
            try:
                outcomes.append(next_configuration(now, wanted, known))
            except WrongChangeError:
                continue  # the ensemble will refuse it too
        if all(self._outlasts(outcome, whole) for outcome in outcomes):
            self._asked += [(version, outcome) for outcome in outcomes]
            self._world.trace("asks for", wanted)
            self._send(OpCode.RECONFIG, attrs.evolve(wanted, config_id=version))

    def _draw(self, now: Configuration) -> ReconfigRequest:
        rng = self._world.random
        voters = now.voters()
        everybody = [member.id for member in now.members]
        # A run on real files has time for few changes, so its first adds or removes a member.
        is_first = self._world.plan.has_files and not self.has_changed_members
        match rng.randrange(3 if is_first else 7):
            case 0 if len(self._world.hosts) < REPLICAS_MAX:
                return self._wish(joining=[self._new_server()])
            case 1 if len(self._world.hosts) < REPLICAS_MAX:
                return self._wish(joining=[self._new_server()], leaving=rng.choice(everybody))
            case 2:
                gone = rng.choice(everybody)
                rest = [voter for voter in voters if voter != gone]
                return self._wish(joining=self._perhaps_quorums(rest), leaving=gone)
            case 3:
                learners = [m.id for m in now.members if m.role == MemberRole.LEARNER]
                servers = [self._server(number, "participant") for number in learners]
                quorums = f"quorums={self._quorums(sorted([*voters, *learners]))}"
                return self._wish(joining=[*servers, quorums])
            case 4:
                number = rng.choice(everybody)
                role = rng.choice(("observer", "participant"))
                return self._wish(joining=[self._server(number, role)])
            case 5:
                hosts = self._world.hosts
                lost = [
                    f"server.{m.id}.disk=new"
                    for m in now.members
                    if m.role == MemberRole.VOTER
                    and m.id in hosts
                    and hosts[m.id].disk.disk_id != m.disk_id
                ]
                return self._wish(joining=lost[:1] or [f"quorums={self._quorums(voters)}"])
            case _:
                chosen = sorted(rng.sample(everybody, rng.randint(1, len(everybody))))
                servers = [self._server(number, "participant") for number in chosen]
                text = "\n".join(servers + self._perhaps_quorums(chosen))
                return ReconfigRequest(None, None, text, -1)

    def _wish(self, joining: list[str], leaving: int | None = None) -> ReconfigRequest:
        return ReconfigRequest(
            ",".join(joining) or None, None if leaving is None else str(leaving), None, -1
        )

    def _quorums(self, voters: list[int]) -> str:
        """Draw a quorum system for `voters`.

        It may have fast quorums, with which voters commit without the leader, if the run began with
        some.
        """
        text = draw_quorums(self._world.random, voters)
        return with_fast(random.Random(text), text, voters) if self._world.plan.is_fast else text

    def _perhaps_quorums(self, voters: list[int]) -> list[str]:
        rng = self._world.random
        return [f"quorums={self._quorums(voters)}"] if voters and rng.random() < 0.8 else []

    def _new_server(self) -> str:
        rng = self._world.random
        return self._server(
            self._world.add_process().id, rng.choice(("participant",) * 4 + ("observer",))
        )

    def _server(self, number: int, role: str) -> str:
        host = self._world.hosts.get(number)
        port = 1 if host is None else host.port
        return f"server.{number}=p{number}:{port}:{port + 1000}:{role};c{number}:{port}"

    # -------------------------------------------------------------------------------- answers

    def _answered(self, request: Request, reply: Reply) -> None:
        super()._answered(request, reply)
        if request.opcode != OpCode.RECONFIG:
            return
        world = self._world
        wanted = request.record
        require(reply.error in ANSWERS, f"34: a change was answered with {reply.error}")
        world.counts[f"change answered with {reply.error}"] += 1
        if reply.error:
            return
        told = set(_ids(reply.body))
        joined = set(_ids((wanted.joining or wanted.new_members or "").encode()))
        require(joined <= told, "34: who was to join is no member")
        require(wanted.leaving is None or int(wanted.leaving) not in told, "34: one did not leave")
        world.counts[exercised(34)] += 1

    # ------------------------------------------------------------------------------- machines

    def _look_after_machines(self) -> None:
        """Stop replicas that were removed or never added, if they may be unable to exit unaided."""
        world = self._world
        world.timeline.after(LOOK_MS * MS, self._look_after_machines)
        leader = world.leader
        configuration = world.history.configuration
        asked = [] if self.is_dead else self._outstanding_changes()
        if leader is None or configuration is None:
            return
        life = world.hosts[leader].life
        if not life.node.may_change or life.node.configuration.alone != configuration:
            return
        known = [configuration, *(after for _, after in asked)]
        outsiders = {n for n in world.hosts if not any(each.member(n) for each in known)}
        for number in sorted(outsiders & self._outsiders):
            if cause := self._why_it_stays(number, configuration):
                world.counts["removed while it was away"] += 1
                world.excuses[f"no exit, {cause}"] += 1
                world.retire(number)
        self._outsiders = outsiders

    def _why_it_stays(self, number: int, configuration: Configuration) -> str:
        """Return why a replica may not know that it is no member, or "" if it must exit unaided.

        A replica that has missed its own removal is expected to exit if its log has named it as a
        member, and all members that it knows refuse its links. Faults may delay those refusals.
        """
        world = self._world
        life = world.hosts[number].life
        if life is not None and not life.node.has_joined:
            return "it has never joined"
        if life is not None and not all(map(configuration.member, life.node.others)):
            return "a peer has left too"
        return "faults go on" if world.faults.change else ""


def _ids(text: bytes) -> Iterator[int]:
    """Yield the id of each `server.ID` entry in the text of a configuration or a change."""
    for part in text.split(b"server.")[1:]:
        number, _, _ = part.partition(b"=")
        yield int(number.partition(b".")[0])


def _can_go_on(configuration: Configuration, whole: set[MemberDisk]) -> bool:
    """Whether the intact disks in `whole` hold an election quorum and a replication quorum.

    Also True if the configuration's quorums are invalid.
    """
    try:
        roll = VoterDisks.of(configuration)
    except QuorumError:
        return True  # the ensemble will refuse this configuration
    return roll.elects(whole) and roll.replicates(whole)
