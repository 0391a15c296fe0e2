"""The states of one replica in a search (*moments*), and the cached transitions between them.

A `Node` is deterministic, and knows of other replicas only through their messages. So the effect of
a message or an action is computed once for each moment, and holds in every state of the ensemble in
which the replica is at that moment. A moment includes the messages that the replica has ever sent,
except the kinds that the search drops (`replica.UNHEARD`). The ensemble's state is therefore just
one moment of each replica.

A *letter* is a pair of sender and message, and a *box* is the set of letters from one replica to
another. `stencil.number_of` gives each a number.
"""

from collections.abc import Callable, Iterable

import attrs

from coord.core.consensus.epochs import epoch_above
from coord.core.consensus.invariants import BrokenInvariant
from coord.core.consensus.messages import Heartbeat, Prepare
from coord.core.consensus.role import RoleName
from tests.exploration.facts import Facts
from tests.exploration.replica import ExploredReplica
from tests.exploration.stencil import key_of, number_of, record, restored, stencil
from tests.exploration.words import words
from tests.simulation.invariants import Violation

Action = Callable[[ExploredReplica], None]


@attrs.frozen
class Means:
    """Which actions the search's bounds still allow: elections, proposals, crashes and reads.

    It also has the ensemble's highest epoch and commit index, which elections and reads need.
    """

    elections: bool
    proposals: bool
    crashes: bool
    reads: bool
    highest: int
    """The highest epoch that any replica has promised."""
    committed: int
    """The highest index that any replica knows as committed."""

    @property
    def is_prompt(self) -> bool:
        """Whether writes are durable at once, which is so when no further crash is allowed."""
        return not self.crashes


@attrs.frozen
class Moment:
    """One state of one replica, together with the messages that it has put into the network."""

    data: bytes
    """The pickled replica. Empty if it has broken a rule; the search then stops there."""
    boxes: tuple[int, ...]
    """For each receiver, the number of the set of this replica's messages that may reach it."""
    spent: int
    """The elections, proposals, crashes and reads at this replica so far, as `Bounds.packed`."""
    promised: int
    """The epoch that the replica has promised, durably or not."""
    committed: int
    """The highest index that the replica knows as committed."""
    facts: int
    """The number under which `stencil.record` finds this moment's `Facts`."""


class Moments:
    """All states (*moments*) that one replica has reached in a search, numbered in that order."""

    def __init__(self, count: int) -> None:
        self._nobody = tuple([number_of(frozenset[int]())] * (count + 1))
        self._numbers: dict[tuple[bytes, tuple[int, ...]], int] = {}
        self._heard: dict[tuple[int, int, bool], int] = {}
        """Caches the state after a message, by (state, message, writes are durable at once)."""
        self._labels: dict[tuple[int, int], str | int] = {}
        """The cause of each step between two states: an action's name, or a message's number."""
        self._refused: set[tuple[RoleName, int, int]] = set()
        """Each (role, epoch, message of another epoch) in which the message changed nothing."""
        self.all: list[Moment] = []

    def first(self, replica: ExploredReplica) -> int:
        """Register the replica's initial state, and return the number of that moment."""
        return self._met(replica, self._nobody)

    def hear(self, own: int, box: int, *, is_prompt: bool) -> tuple[int, ...]:
        """Return the other states that follow the replica's state `own` if one message arrives.

        `box` is the number of the set of messages that may arrive.
        """
        moment = self.all[own]
        replica: ExploredReplica | None = None
        reached: dict[int, None] = {}
        for letter in sorted(record(box)):
            number = self._heard.get((own, letter, is_prompt))
            if number is None:
                replica = replica or restored(moment.data)
                number = self._hear(own, replica, letter, is_prompt=is_prompt)
                if number != own:
                    replica = None  # it has changed, so the next message needs a fresh copy
                self._heard[own, letter, is_prompt] = number
            reached[number] = None
        reached.pop(own, None)
        return tuple(reached)

    def act(self, own: int, means: Means) -> tuple[int, ...]:
        """Return the states that follow `own` by a flush, crash, election, proposal or read."""
        moment = self.all[own]
        reached: dict[int, None] = {}
        for label, action in _actions(restored(moment.data), means):
            number = self._after(own, restored(moment.data), action, is_prompt=means.is_prompt)
            self._labels.setdefault((own, number), label)
            reached[number] = None
        return tuple(reached)

    def label(self, before: int, after: int) -> str:
        """Describe the step that took the replica from the state `before` to `after`."""
        label = self._labels[before, after]
        if isinstance(label, str):
            return label
        sender, message = record(label)
        return f"hears from {sender}: {words(message)}"

    def _hear(self, own: int, replica: ExploredReplica, letter: int, *, is_prompt: bool) -> int:
        """Deliver a message to the replica in the state `own`. Return the next state.

        To save time, a message of another epoch is skipped once it has changed nothing in a state
        with the same role and epoch. That does not apply to a `Prepare` or `Heartbeat` of a higher
        epoch.

        A leader's first heartbeat in its epoch is never delivered.
        """
        sender, message = record(letter)
        if isinstance(message, Heartbeat) and message.beat == 1:
            return own
        node = replica.node
        is_stale = message.epoch != node.epoch and not (
            isinstance(message, Prepare | Heartbeat) and message.epoch > node.epoch
        )
        situation = (node.role, node.epoch, letter)
        if is_stale and situation in self._refused:
            return own
        action: Action = lambda replica: replica.hear(sender, message)  # noqa: E731
        number = self._after(own, replica, action, is_prompt=is_prompt)
        if is_stale and number == own:
            self._refused.add(situation)
        self._labels.setdefault((own, number), letter)
        return number

    def _after(self, own: int, replica: ExploredReplica, action: Action, *, is_prompt: bool) -> int:
        before = self.all[own]
        try:
            if is_prompt:
                replica.drain()
            action(replica)
            if is_prompt:
                replica.drain()
        except (Violation, BrokenInvariant) as broken:
            facts = number_of(Facts(broken=str(broken)))
            self.all.append(attrs.evolve(before, data=b"", facts=facts))
            return len(self.all) - 1
        return self._met(replica, before.boxes)

    def _met(self, replica: ExploredReplica, boxes: tuple[int, ...]) -> int:
        boxes = _posted(replica, boxes)
        number = self._numbers.setdefault((key_of(replica), boxes), len(self.all))
        if number == len(self.all):
            moment = Moment(
                data=stencil(replica),
                boxes=boxes,
                spent=replica.cost.packed(),
                promised=replica.node.epoch,
                committed=len(replica.decided),
                facts=number_of(Facts.of(replica)),
            )
            self.all.append(moment)
        return number


def _posted(replica: ExploredReplica, boxes: tuple[int, ...]) -> tuple[int, ...]:
    if not replica.letters:
        return boxes
    grown = [set(record(box)) for box in boxes]
    for peer, message in replica.letters:
        grown[peer].add(number_of((replica.id, message)))
    replica.letters.clear()
    return tuple(number_of(frozenset(box)) for box in grown)


def _actions(replica: ExploredReplica, means: Means) -> Iterable[tuple[str, Action]]:
    node = replica.node
    disk = replica.disk
    is_leader = node.role is RoleName.LEADER
    if disk.under_way:
        complete = ExploredReplica.drain if means.is_prompt else ExploredReplica.sync
        yield "completes a write", complete
    if means.crashes:
        for survivors in range(len(disk.under_way) + 1):
            text = f"crashes; {survivors} of {len(disk.under_way)} writes survive"
            yield text, lambda replica, survivors=survivors: replica.crash(survivors)
    if means.elections:
        for seen in _epochs_seen(replica, means.highest):
            yield "stands", lambda replica, seen=seen: replica.stand(seen)
    if means.proposals and node.can_propose:
        payload = b"%d of %d" % (replica.cost.proposals, replica.id)
        yield "proposes", lambda replica: replica.propose(payload)
    if means.reads and is_leader and node.established:
        yield "is asked for a read", lambda replica: replica.read(means.committed)


def _epochs_seen(replica: ExploredReplica, highest: int) -> tuple[int, ...]:
    """Return the epochs that the replica may try to outbid in an election: 0, and `highest`.

    `highest` is the highest epoch that any replica has promised. With 0, the replica outbids only
    the epochs that it has promised or seen itself. If that already outbids `highest`, only 0 is
    returned. Epochs between the two act like one of them.
    """
    own = epoch_above(max(replica.node.epoch, replica.node._state.seen_epoch), replica.id)
    return (0,) if own > highest else (0, highest)
