"""Links to the other replicas: who may speak, and the handshake that finds out.

Of two replicas the one with the higher id dials, unless it does not find the other. Both begin
with a Hello. A speaker is refused, with one sentence for both logs, when it speaks another version,
does not know the rules in force, means somebody else, is no member, has the id of one that is
connected, belongs to another ensemble, or comes with an older copy of its own disk
(`RollbackGuard`). A replica whose log is still empty has no ensemble yet and is welcome everywhere;
whether its vote counts is decided by its disk id, by consensus. So is a stranger of the same
ensemble whose log goes further: it has joined while this replica was away.

A restore or a rescue founds another ensemble, and some hosts may still have the folder of the one
before. What either has acknowledged must not be lost, in whatever order they start:

1. A replica ends where another one's ensemble serves that was restored or rescued after its own was
   founded. One that serves, too, and not since just now, does not: its clients rely on it, and the
   other one, which ends when all members refuse it, may be the trial of a backup.
2. One that was restored or rescued looks for the others before it serves for the first time, and
   ends where one of them belongs to another ensemble: that may have served since.
3. So does a single voter with an empty folder; but it waits for the leader of that ensemble.
"""

from collections import deque
from collections.abc import Callable
from typing import Final, Protocol

import attrs

from coord.consensus.configuration import has_replaced, shown_number
from coord.consensus.effects import Effects
from coord.consensus.fast_voter import VOTES_BYTES_MAX
from coord.consensus.log import NO_PROGRESS, DiskProgress
from coord.consensus.membership import Disk
from coord.consensus.messages import (
    Ack,
    Commit,
    Heartbeat,
    HeartbeatReply,
    Offer,
    Prepare,
    Promise,
    Propose,
)
from coord.replica.messages import VERSION, Hello, LinkRefusal, RefusalGround, encode
from coord.state.genesis import FORMAT_LEVEL

REASON_MAX: Final = 500
"""Characters of what another replica gives as its reason that are told."""
OUTBOX_BYTES_MAX: Final = 128 << 20
"""Unsent bytes of a link over which it is cut: consensus bounds what it has in flight to one peer,
so only a dead link gets here; after the cut the peer catches up from the log."""

BUSY_BYTES: Final = 256 << 10
"""With so much unsent, what a client has written waits: signs of life would come too late behind
it, and a follower that is not heard loses its clients' sessions."""

RIVAL_MS: Final = 2000
"""So long a silence towards the leader, whom all answer, gives a replica's place to another process
with its id: its own may hang for good."""

REFUSAL_MS: Final = 30_000
"""So long a refusal counts: each is dialled again and again, every few seconds at the least."""

ONE_ID: Final = "two run with one id. Stop the wrong one, or mend its id"

OFFERED_BYTES_MAX: Final = 2 * VOTES_BYTES_MAX
"""With so much unsent, nothing is offered: more than is ever undecided waits there, and so others
decide without the peer. From the leader it gets what it can take."""


class LinkTransport(Protocol):
    """The driver's half of a link."""

    address: str
    """For people."""

    @property
    def unsent_bytes(self) -> int:
        """What the socket did not take yet."""

    def vouches_for(self, peer: int, /) -> bool:
        """Whether what the other side has shown, if it had to show something, is that replica's."""

    def send(self, frame: bytes) -> None:
        """Queue one frame."""

    def close(self) -> None:
        """Close after what is queued is sent, as far as that goes at once."""


class Link:
    """One connection between two replicas."""

    def __init__(self, transport: LinkTransport, peer: int) -> None:
        self.transport = transport
        self.peer = peer
        """Replica id of the other side; 0: it has not said yet."""
        self.dialed = peer != 0
        self.ready = False
        self.disk_id = 0
        self.belongs = False
        """The other side has the data of an ensemble."""
        self.heard_ms = 0
        """When the newest message came."""
        self.level = 1
        """The newest rules for the log that the other side knows."""
        # For `silence`:
        self.unanswered_bytes = 0
        """Sent since the newest message came."""
        self.is_arriving = False
        """The driver has received a part of a frame."""
        self.ponged_ms = 0
        """When the other side was last told so."""
        self.quiet_since_ms = 0
        """Since when a message is expected; after the other side was asked for one, since then."""
        self.is_asked = False
        self.is_silent = False
        """It was asked, and has not answered in time."""

    def hear(self, now_ms: int) -> None:
        """A message has come."""
        self.heard_ms = self.quiet_since_ms = now_ms
        self.unanswered_bytes = 0
        self.is_asked = self.is_silent = False

    def excuse(self, now_ms: int) -> None:
        """Silence until now says nothing against this link."""
        self.quiet_since_ms = now_ms
        self.is_asked = self.is_silent = False


class ForeignEnsembleError(Exception):
    """This data folder belongs to another ensemble than those of the other members."""


class RemovedError(Exception):
    """A replica belongs to the ensemble no more, by its own log or by the word of all members."""

    def __init__(self, replica: int) -> None:
        super().__init__(
            f"replica {replica} was removed from the ensemble. If it is to come back: an empty data"
            " folder, and a new id"
        )


class OutdatedFolderError(Exception):
    """Another member has heard of more than this data folder holds: it is an older copy."""


class LinkedNode(Protocol):
    """What links ask of this replica's `Node`."""

    @property
    def disk(self) -> Disk:
        """What this replica counts as."""

    @property
    def leader(self) -> int | None:
        """Whom this replica follows, or itself while it leads."""

    @property
    def ensemble(self) -> int:
        """The number of its ensemble; 0: it may belong to any."""

    @property
    def others(self) -> tuple[int, ...]:
        """The other members."""

    def counts(self, replica: int, disk_id: int) -> bool:
        """Whether a replica with this disk votes."""

    @property
    def is_settled(self) -> bool:
        """Whether the members are agreed on.

        While a change of them is under way, nobody is told that he was removed: it may come to
        nothing.
        """

    @property
    def has_joined(self) -> bool:
        """Whether this replica has read that it is a member.

        Until then the others may not know it yet, whatever they say: a leader can have its change
        without them.
        """

    @property
    def is_untried(self) -> bool:
        """Whether it is still to begin an ensemble alone: restored, rescued or empty."""

    @property
    def serves(self) -> bool:
        """Whether its ensemble serves."""

    @property
    def is_relied_on(self) -> bool:
        """Whether it does, and not since just now."""

    def progress(self) -> DiskProgress:
        """Return how far its disk has come."""


class Links:
    """The links of one replica: at most one ready link to each other member."""

    def __init__(self, node: LinkedNode, warn: Callable[[str], None]) -> None:
        """`warn` takes a line each time; a fault that goes on has the same line each time."""
        self._node = node
        self._own_id, self._birth = node.disk
        self._warn = warn
        self.rollback_guard = RollbackGuard()
        self._refused_by: set[int] = set()
        self.refusals: dict[int, str] = {}
        """Why others have no link to this replica, in their words."""
        self._refused_ms: dict[int, int] = {}
        """When each said so last."""
        self.rivals: dict[int, int] = {}
        """The disk that came last with the id of a replica that was connected, by that id."""
        self.ready: dict[int, Link] = {}
        self.level = 0
        """Which rules are in force in the ensemble (`genesis`); 0: it is not known yet."""
        self.on_silence: Callable[[Link], None] = _keep
        """The driver's: it is told when a link has become silent."""
        self.mute: set[int] = set()
        """Replicas at whose address the driver gets a connection, and no answer."""

    def dialed(self, transport: LinkTransport, peer: int) -> Link:
        """This side has opened a link to `peer`."""
        link = Link(transport, peer)
        self._greet(link)
        return link

    def accepted(self, transport: LinkTransport) -> Link:
        """Somebody has opened a link to this side."""
        return Link(transport, 0)

    def greeted(self, link: Link, message: object) -> bool:
        """Judge the first message of a link.

        Returns the link when it has become ready (replacing an older one to the same peer, which
        the caller finds in `ready` before), else None. Raises ForeignEnsembleError,
        OutdatedFolderError and RemovedError when that is what others say of this replica.
        """
        if isinstance(message, LinkRefusal):
            self.refused(link, message)
            return False
        if not isinstance(message, Hello):
            reason = f"{_place(link)} did not begin with a Hello"
            self._refuse(link, LinkRefusal(reason, RefusalGround.OTHER))
            return False
        objection = self._objection(link, message)
        if objection is not None:
            if objection.ground == RefusalGround.FOREIGN:
                is_replaced = message.serves and has_replaced(message.ensemble, self._node.ensemble)
                self._meet_foreign(message.sender, is_replaced=is_replaced)
            self._refuse(link, objection)
            return False
        if not link.dialed:
            link.peer = message.sender
            self._greet(link)
        link.disk_id = message.disk_id
        link.belongs = message.ensemble != 0
        link.level = max(1, message.level)
        link.ready = True
        if link.belongs and self._node.is_untried and not self._node.ensemble:
            self._warn(
                f"replica {link.peer} has the data of an ensemble, and this folder is empty: no"
                " other one is founded, this replica waits for a leader of that one"
            )
        self._refused_by.discard(link.peer)
        self.refusals.pop(link.peer, None)
        self.mute.discard(link.peer)
        return True

    def refused(self, link: Link, refusal: LinkRefusal) -> None:
        """The other side does not accept this one; it may say so behind its own Hello.

        Raises ForeignEnsembleError, OutdatedFolderError and RemovedError.
        """
        link.transport.close()
        if not link.peer:  # a stranger, who knows nothing of this replica
            self._warn(f"refused by somebody at {_place(link)}")
            return
        reason = "".join(filter(str.isprintable, refusal.reason or ""))[:REASON_MAX]
        self._warn(f"refused by replica {link.peer}: {reason}")
        if self.ready.get(link.peer) in (None, link):
            self.refusals[link.peer] = reason
            self._refused_ms[link.peer] = link.heard_ms
        elif refusal.ground == RefusalGround.OUTDATED:
            return  # it has accepted this disk on another link, which has overtaken this Hello
        if refusal.ground == RefusalGround.OUTDATED:
            raise OutdatedFolderError(
                f"the data folder is an older copy of this replica's: replica {link.peer} has"
                f" heard of more than it holds ({reason}). It has forgotten what it"
                " promised, so it must not vote. Give this replica its newest folder, or, where"
                " that is lost, an empty one: it fetches the state, and the leader gives its vote"
                " back. If it runs on another host by now, leave this one off"
            )
        if refusal.ground == RefusalGround.FOREIGN:
            self._meet_foreign(link.peer, is_replaced=refusal.is_replaced)
        if refusal.ground in (RefusalGround.FOREIGN, RefusalGround.REMOVED):
            self._refused_by.add(link.peer)
            if self._refused_by.issuperset(self._node.others):
                if refusal.ground == RefusalGround.REMOVED:
                    if not self._node.has_joined:
                        return
                    raise RemovedError(self._own_id)
                raise ForeignEnsembleError(
                    "the data folder belongs to another ensemble: "
                    f"all other replicas refuse it ({reason})"
                )

    def tick(self, now_ms: int, level: int) -> None:
        """Forget the refusals of those that say nothing any more: they may be gone."""
        self.level = level
        for peer, refused_ms in list(self._refused_ms.items()):
            if now_ms - refused_ms > REFUSAL_MS:
                self.refusals.pop(peer, None)
                del self._refused_ms[peer]

    def _meet_foreign(self, peer: int, *, is_replaced: bool) -> None:
        """Raise ForeignEnsembleError where no two ensembles may serve side by side (1, 2)."""
        if is_replaced and not self._node.is_relied_on:
            raise ForeignEnsembleError(
                f"replica {peer} serves an ensemble that was founded later than that of this data"
                " folder. Start with an empty folder, and this replica follows; or, to go on with"
                " this one, stop all that serve the later one first"
            )
        if self._node.is_untried:
            raise ForeignEnsembleError(
                f"replica {peer} still has the data folder of another ensemble, and this one, which"
                " was restored or rescued, would serve beside it. Stop all replicas, start the one"
                " that has what you want, and then the others with empty folders"
            )

    def lost(self, link: Link) -> bool:
        """The link's socket is gone; whether it was the ready one of its peer."""
        if self.ready.get(link.peer) is link:
            del self.ready[link.peer]
            return True
        return False

    def send(self, peer: int, frame: bytes) -> None:
        """Send to a peer if there is a link; else the message is lost, as on any network."""
        link = self.ready.get(peer)
        if link is None:
            return
        if link.transport.unsent_bytes > OUTBOX_BYTES_MAX:
            self._warn(f"replica {peer} takes nothing; its link is cut")
            link.transport.close()
            return
        link.unanswered_bytes += len(frame)
        link.transport.send(frame)

    def is_busy(self, peer: int, unsent_bytes: int = BUSY_BYTES) -> bool:
        """Whether so much waits for the network that what can wait is better sent later."""
        link = self.ready.get(peer)
        return link is not None and link.transport.unsent_bytes > unsent_bytes

    def _greet(self, link: Link) -> None:
        hello = Hello(
            version=VERSION,
            ensemble=self._node.ensemble,
            sender=self._own_id,
            receiver=link.peer,
            disk_id=self._birth,
            progress=self._node.progress(),
            level=FORMAT_LEVEL,
            serves=self._node.serves,
        )
        link.transport.send(encode(hello))

    def _refuse(self, link: Link, refusal: LinkRefusal) -> None:
        """Tell the other side why, and close."""
        self._warn(f"refused a replica: {refusal.reason}")
        link.transport.send(encode(refusal))
        link.transport.close()

    def _objection(self, link: Link, hello: Hello) -> LinkRefusal | None:
        """Why the speaker of a Hello is not to be talked to; None when nothing is against it."""
        who = f"replica {hello.sender} at {_place(link)}"
        mistake = self._mistake(link, hello)
        node, ours, theirs = self._node, self._node.ensemble, hello.ensemble
        if mistake:
            is_listed = hello.sender in {*node.others, self._own_id}
            is_of_us = ours == theirs != 0 and not self._may_have_joined(hello)
            has_left = is_of_us and not is_listed and node.is_settled
            ground = RefusalGround.REMOVED if has_left else RefusalGround.OTHER
            return LinkRefusal(f"{who} {mistake}", ground)
        if 0 not in (ours, theirs) and ours != theirs:
            numbers = f"{shown_number(theirs)}, not to {shown_number(ours)}"
            reason = f"{who} belongs to ensemble {numbers}"
            is_replaced = node.serves and has_replaced(ours, theirs)
            return LinkRefusal(reason, RefusalGround.FOREIGN, is_replaced)
        known = self.rollback_guard.known(hello.sender, hello.disk_id)
        if known.is_beyond(hello.progress):
            lack = _lack(hello.progress, known)
            if self.rollback_guard.doubt(hello.sender, hello.disk_id, hello.progress):
                reason = f"{who} has said more than its Hello, perhaps since: {lack}"
                return LinkRefusal(reason, RefusalGround.OTHER)
            reason = f"{who} comes with an older copy of its data folder: {lack}"
            return LinkRefusal(reason, RefusalGround.OUTDATED)
        return None

    def _may_have_joined(self, hello: Hello) -> bool:
        """Whether one of this ensemble has more of the log, so that it may say who is a member.

        A replica whose log is empty joins, and does not know all members.
        """
        here, there = self._node.progress(), hello.progress
        has_more = (there.current_epoch, there.last_index) > (here.current_epoch, here.last_index)
        return has_more and hello.ensemble != 0 and self._node.ensemble in (0, hello.ensemble)

    def _mistake(self, link: Link, hello: Hello) -> str:
        """What the speaker of a Hello has wrong; "" when it is a member and means this one."""
        if hello.version != VERSION:
            return f"speaks version {hello.version} of the peer language, not {VERSION}"
        if max(1, hello.level) < self.level:
            return "runs an older release than this ensemble permits: install the present one there"
        if hello.receiver != self._own_id:
            return f"looks for replica {hello.receiver}; this is replica {self._own_id}"
        if link.dialed and hello.sender != link.peer:
            return f"answers where replica {link.peer} was expected"
        is_same = hello.sender == self._own_id
        if is_same or not (hello.sender in self._node.others or self._may_have_joined(hello)):
            return f"has this one's id: {ONE_ID}" if is_same else "is no member of this ensemble"
        if not link.transport.vouches_for(hello.sender):
            return f"shows a certificate that does not name the host of replica {hello.sender}"
        if rival := self._rival(link, hello):
            return (
                f"has another data folder than the replica {hello.sender} that is connected from"
                f" {_place(rival)}: {ONE_ID}"
            )
        return ""

    def _rival(self, link: Link, hello: Hello) -> Link | None:
        """Who is connected with the speaker's id, lives, and has another disk; None: nobody.

        Each would take the other's place again and again, and a leader among them would lead no
        more. Where one disk votes, that one gets in; before the founding, when each may, the first.
        """
        peer, present, node = hello.sender, self.ready.get(hello.sender), self._node
        if present is None or hello.disk_id == present.disk_id:
            return None
        is_heir = node.counts(peer, hello.disk_id) and not node.counts(peer, present.disk_id)
        is_silent = link.heard_ms - present.heard_ms >= RIVAL_MS and node.leader == self._own_id
        if is_heir or is_silent:
            return None
        self.rivals[peer] = hello.disk_id
        return present


def _keep(_link: Link) -> None:
    """A driver without sockets has no links that lead nowhere."""


def _place(link: Link) -> str:
    """Where the other side is, for people; who dials comes from another port each time."""
    address = link.transport.address
    return address if link.dialed else address.rpartition(":")[0] or address


def _lack(shown: DiskProgress, known: DiskProgress) -> str:
    """In what a folder falls short, for people."""
    if shown.promised < known.promised:
        return f"it has promised epoch {shown.promised:x}, and had promised {known.promised:x}"
    if shown.current_epoch < known.current_epoch:
        return f"it is in epoch {shown.current_epoch:x}, and was in {known.current_epoch:x}"
    return f"its log ends at entry {shown.last_index}, and went to {known.last_index}"


_NOTHING_SAID: Final = attrs.astuple(NO_PROGRESS)


class RollbackGuard:
    """How far the other replicas' disks have come, by their own words, while this process lives.

    What a replica says of its disk is durable there before it is said. So one that shows less than
    it has said has come back with an older copy of its disk; a lost disk has another disk id.
    Nobody else can tell: a copy from before the last words that anybody alive has heard passes. Nor
    does a vote in a window say how far a disk has come: a copy from just before one passes, too.

    A Hello may be overtaken by what its speaker says later over another link. So it is proof only
    when it falls short of what had been said when one fell short before.

    What a lost disk has said is kept beside that of the one in its place: a copy of it may come
    back. It takes an operator to give a member another disk, so there are few.
    """

    __slots__ = ("_doubted", "_heard")

    def __init__(self) -> None:
        self._heard: dict[tuple[int, int], tuple[int, int, int]] = {}
        """By replica id and disk id: the fields of its `DiskProgress`, in their order."""
        self._doubted: dict[tuple[int, int], tuple[int, int, int]] = {}
        """What had been heard when a Hello last fell short of it."""

    def doubt(self, peer: int, disk_id: int, shown: DiskProgress) -> bool:
        """Note that a Hello falls short; return whether later words may have overtaken it."""
        before = self._doubted.get((peer, disk_id), _NOTHING_SAID)
        self._doubted[peer, disk_id] = self._heard[peer, disk_id]
        return not DiskProgress(*before).is_beyond(shown)

    def known(self, peer: int, disk_id: int) -> DiskProgress:
        """Return how far the disk of this disk id is known to have come."""
        return DiskProgress(*self._heard.get((peer, disk_id), _NOTHING_SAID))

    def hear(self, peer: int, message: object) -> None:
        """Take note of what a consensus message says of its sender's disk."""
        match message:
            case Ack() | HeartbeatReply() if message.stored >= 0:
                said = message.epoch, message.epoch, message.stored
            case Propose() | Commit():
                return
            case Promise():
                said = message.epoch, message.current_epoch, -1
            case Prepare():
                said = message.epoch, -1, -1
            case Heartbeat():
                adopted = message.epoch if message.stored >= 0 else -1
                said = message.epoch, adopted, message.stored
            case _:
                return
        disk = peer, message.disk_id
        if said > self._heard.get(disk, _NOTHING_SAID):
            self._heard[disk] = said


class DurableSends:
    """What consensus says to others: at once, or when what it rests on is durable here."""

    def __init__(self, links: Links) -> None:
        self._links = links
        self._held: deque[tuple[int, int, bytes]] = deque()
        self._stored = 0

    def stored(self, number: int) -> None:
        """The persists up to this number are durable: send what rests on them."""
        self._stored = number
        held = self._held
        while held and held[0][0] <= number:
            _number, peer, frame = held.popleft()
            self._links.send(peer, frame)

    def send(self, effects: Effects) -> None:
        """Send what may go; one message to several peers is encoded once."""
        last_message: object = None
        frame = b""
        for peer, message in effects.send:
            if type(message) is Offer and self._links.is_busy(peer, OFFERED_BYTES_MAX):
                continue
            if message is not last_message:
                last_message, frame = message, encode(message)
            self._links.send(peer, frame)
        for number, peer, message in effects.send_when_stored:
            if message is not last_message:
                last_message, frame = message, encode(message)
            if number <= self._stored:
                self._links.send(peer, frame)
            else:
                self._held.append((number, peer, frame))
