"""The links to the other replicas, and the handshake that decides which peers are accepted.

Of two replicas, the one with the higher id dials, unless it cannot find the other. Both begin with
a Hello. A replica refuses a peer, with one sentence for both logs, if the peer:

- speaks another version, or does not know the ensemble's *format level* (its rules for entries);
- meant to reach another replica, is no member, or has the id of a connected replica;
- belongs to another ensemble, or has an older copy of its own disk (`RollbackDetector`).

A replica with an empty log has no ensemble yet and is accepted everywhere; consensus decides by its
disk id whether its vote counts. An unknown replica of the same ensemble is accepted if its log goes
further: it has joined while this replica was away.

A replica that has missed its own removal exits once all members have refused its Hello. An open
link would prevent that, so a serving member closes it when the former member seeks contact.

A restore from a backup, or a rescue from a surviving replica, founds a new ensemble, while some
hosts may still have folders of the old one. Neither ensemble may lose acknowledged writes, in
whatever order the replicas start:

1. A replica exits when it meets a serving ensemble that was restored or rescued after its own was
   founded. It stays if its own ensemble serves and it has run for a minute: clients rely on it, and
   the newer ensemble may be somebody's test of a backup. A replica exits when all members refuse
   it.
2. A restored or rescued replica looks for its peers before it first serves. It exits if one of them
   belongs to another ensemble, which may have served since the backup.
3. The only voter of an ensemble, if its folder is empty, looks for its peers too. If one has an
   ensemble's data, the voter founds no new ensemble, and waits for a leader. It remembers that
   across restarts.
4. A replica whose file names no other may have founded an ensemble that has grown since. For rules
   2 and 3 it listens for the members, which dial it.

After `ReplacedEnsembleError` and `OutdatedFolderError`, the server quarantines the data folder: the
peer that knows better may be away at the next start.
"""

from collections import deque
from collections.abc import Callable
from typing import Final, Protocol

from coord.core.consensus.configuration import has_replaced, shown_number
from coord.core.consensus.effects import Effects
from coord.core.consensus.epochs import number_of, owner_of
from coord.core.consensus.fast_voter import VOTES_BYTES_MAX
from coord.core.consensus.membership import Disk
from coord.core.consensus.messages import (
    Ack,
    Commit,
    DiskProgress,
    FoundEntries,
    Heartbeat,
    HeartbeatReply,
    History,
    Offer,
    Prepare,
    Promise,
    Propose,
)
from coord.core.consensus.propose_and_ack import encode_steady
from coord.core.replica.messages import VERSION, Hello, LinkRefusal, RefusalGround, encode
from coord.core.replica.peers.exits import (
    ForeignEnsembleError,
    OutdatedFolderError,
    ReplacedEnsembleError,
    Witness,
)
from coord.core.replica.peers.pieces import BULK, DIRECT_BYTES, Backlog, Reassembly
from coord.core.state.genesis import FORMAT_LEVEL, PEER_LEVEL_MIN

REASON_MAX: Final = 500
"""Characters of a peer's refusal that are logged."""
OUTBOX_BYTES_MAX: Final = 128 << 20
"""A link with more unsent is cut, and its peer later catches up from the log. Consensus bounds what
it has in flight, so only a dead link gets here."""
BUSY_BYTES: Final = 256 << 10
"""With more unsent, clients' writes wait at their origin, where they slow their clients down."""
RIVAL_MS: Final = 2000
"""After this long a silence, the leader lets another process with the same id replace a peer: the
first process may hang for good."""
REFUSAL_MS: Final = 30_000
"""A refusal is forgotten after this time; a peer that still runs repeats it every few seconds."""
FOREIGN_MAX: Final = 255
"""The most replicas of other ensembles that are remembered: a Hello can claim any id."""
ONE_ID: Final = "two processes run with the same id. Stop the wrong one, or correct its id"
OLDER: Final = "runs an older release than this ensemble permits: upgrade coord there"
TOO_OLD: Final = (
    "runs a release before 0.10, which cannot work beside this one: stop all replicas that still"
    " run it, and start them with the new release"
)
OFFERED_BYTES_MAX: Final = 2 * VOTES_BYTES_MAX
"""With more unsent, a peer gets no fast-path Offer. That is more than is ever undecided, so the
other voters are deciding without the peer; it gets the entries from the leader."""
_HEARTBEAT: Final[int] = Heartbeat.TAG
_ASKED_FOR_AGAIN: Final[frozenset[int]] = frozenset({History.TAG, FoundEntries.TAG})
"""A peer repeats its request for these until the answer is there. They do not queue up behind a
backlog, which may be the answer to the last request."""


class LinkTransport(Protocol):
    """The driver's half of a link."""

    address: str

    @property
    def unsent_bytes(self) -> int:
        """The bytes that the socket has not taken yet."""

    def vouches_for(self, peer: int, /) -> bool:
        """Whether the peer's certificate, if one is required, is that of this replica id."""

    def send(self, frame: bytes) -> None:
        """Queue one frame."""

    def close(self) -> None:
        """Send as much of the queue as the socket takes at once, then close."""


OnSilence = Callable[["Link"], None]


def _keep(_link: Link) -> None:
    """Ignore a silent link: the default, for a driver without sockets."""


def _uncounted() -> tuple[int, int] | None:
    """Count no packets: the default, for a driver without sockets."""
    return None


class Link:
    """One connection between two replicas."""

    def __init__(self, transport: LinkTransport, peer: int, on_silence: OnSilence = _keep) -> None:  # noqa: PLR0915 - only fields
        self.transport = transport
        self.on_silence = on_silence
        self.count_packets: Callable[[], tuple[int, int] | None] = _uncounted
        """Returns how many packets this end has sent, and how many of them were lost."""
        self.on_backlog: Callable[[], None] | None = None
        """Asks the driver to take from `backlog` as the link has room; None: it always has."""
        self.backlog = Backlog()
        self.reassembly = Reassembly()
        self.sent_bytes = 0
        self.peer = peer
        """The peer's replica id; 0 until its Hello."""
        self.dialed = peer != 0
        self.ready = False
        self.hello: Hello | None = None
        """The peer's Hello, once it is accepted."""
        self.closes_ms: int | None = None
        """If the peer is a former member: from when on its pings and heartbeats close the link."""
        self.disk_id = 0
        self.heard_ms = 0
        self.received_bytes = 0
        self.bulk_bytes = 0
        """The part of `received_bytes` that came in bulk messages and their pieces."""
        self.level = 1
        """The newest format level that the peer knows."""
        self.unanswered_bytes = 0
        """Sent since the last message arrived."""
        self.arriving_bytes = 0
        """The length of the frame of which the driver has received a part since the last tick."""
        self.arriving_ms = 0
        """The last tick at which a long message was arriving."""
        self.ponged_ms = 0
        self.quiet_since_ms = 0
        """Since when a message is expected; after a ping, since the ping."""
        self.is_asked = False
        self.is_silent = False
        """The peer has not answered a ping in time."""

    @property
    def belongs(self) -> bool:
        """Whether the peer had the data of an ensemble when it greeted."""
        return self.hello is not None and self.hello.ensemble != 0

    @property
    def unsent_bytes(self) -> int:
        """The bytes that the socket has not taken yet."""
        return self.backlog.size + self.transport.unsent_bytes

    @property
    def carried_bytes(self) -> int:
        """About the bytes that the socket has taken so far."""
        return self.sent_bytes - self.unsent_bytes

    def hear(self, now_ms: int) -> None:
        """Note that a message has arrived."""
        self.heard_ms = self.quiet_since_ms = now_ms
        self.unanswered_bytes = 0
        self.is_asked = self.is_silent = False

    def excuse(self, now_ms: int) -> None:
        """Restart the silence timer."""
        self.quiet_since_ms = now_ms
        self.is_asked = self.is_silent = False


class RemovedError(Exception):
    """This replica is no longer a member, by its own log or according to all members."""

    def __init__(self, replica: int) -> None:
        super().__init__(
            f"replica {replica} was removed from the ensemble. To add it again, give it an empty"
            " data folder and a new id"
        )


class LinkedNode(Protocol):
    """What links need to know of this replica's `Node`."""

    @property
    def disk(self) -> Disk:
        """This replica's id and disk id."""

    @property
    def leader(self) -> int | None:
        """The leader, which may be this replica."""

    @property
    def ensemble(self) -> int:
        """The number of its ensemble; 0: it has none yet."""

    @property
    def others(self) -> tuple[int, ...]:
        """The other members."""

    def counts(self, replica: int, disk_id: int) -> bool:
        """Whether a replica with this disk votes."""

    def await_message(self, sender: int) -> None:
        """Note that more of a long message has arrived."""

    def note_overtaking(self, peer: int) -> None:
        """Note that the newest heartbeat to a peer leaves before entries that were sent earlier."""

    @property
    def has_stable_members(self) -> bool:
        """Whether no change of the membership is in progress.

        During a change, no replica is told that it was removed: the change may still fail.
        """

    @property
    def has_joined(self) -> bool:
        """Whether this replica's log lists it as a member.

        Until then a refusal proves nothing: a leader can add a member before the others know.
        """

    @property
    def is_untried(self) -> bool:
        """Whether it is the only voter, with a restored or empty folder, and has not led yet."""

    @property
    def serves(self) -> bool:
        """Whether its ensemble serves."""

    @property
    def is_relied_on(self) -> bool:
        """Whether its ensemble serves and this replica has run for a minute."""

    def progress(self) -> DiskProgress:
        """Return the epochs and the last index on its disk."""


class Links:
    """The links of one replica: at most one ready link to each other member."""

    def __init__(self, node: LinkedNode, warn: Callable[[str], None]) -> None:
        """`warn` gets the same line again and again while a fault lasts."""
        self._node = node
        self._own_id, self._birth = node.disk
        self._warn = warn
        self.rollback_detector = RollbackDetector()
        self._refused_by: set[int] = set()
        self.refusals: dict[int, str] = {}
        """By peer: the reason why it refuses this replica."""
        self._refused_ms: dict[int, int] = {}
        self.foreign: dict[int, int] = {}
        """When each replica of another ensemble last made contact. Entries expire after
        REFUSAL_MS."""
        self.too_old: dict[int, int] = {}
        """When each member below PEER_LEVEL_MIN was last refused. Entries expire alike."""
        self.rivals: dict[int, int] = {}
        """By id: the last disk that claimed the id of a connected replica."""
        self.ready: dict[int, Link] = {}
        self.level = 0
        """The format level in force; 0: not known yet."""
        self.paused_until_ms = 0
        """No writes are sent before this time, so that the links drain (`quiet_probes`)."""
        self.mute: set[int] = set()
        """Replicas whose address accepts connections, but does not answer."""
        self._held: deque[tuple[int, int, bytes]] = deque()
        """Messages that wait for a flush: the number of that disk write, the peer, the bytes."""
        self._stored = 0

    def dialed(self, transport: LinkTransport, peer: int, on_silence: OnSilence = _keep) -> Link:
        """Begin the handshake on a link that this replica has opened."""
        link = Link(transport, peer, on_silence)
        self._greet(link)
        return link

    def accepted(self, transport: LinkTransport, on_silence: OnSilence = _keep) -> Link:
        """Return a link that another side has opened; it must speak first."""
        return Link(transport, 0, on_silence)

    def greeted(self, link: Link, message: object) -> bool:
        """Judge the first message of a link; return whether the link is ready now.

        Raises ForeignEnsembleError, OutdatedFolderError or RemovedError if this replica must exit.
        """
        if isinstance(message, LinkRefusal):
            self.refused(link, message)
            return False
        if not isinstance(message, Hello):
            reason = (
                f"{_place(link)} did not begin with a replica's greeting (Hello); only replicas"
                " may use the peer port"
            )
            self._refuse(link, LinkRefusal(reason, RefusalGround.OTHER))
            return False
        objection = self._objection(link, message)
        if objection is not None:
            # Check this whatever the reason for the rejection: after a rescue, a replica of the old
            # ensemble may be rejected as a non-member.
            if self._is_foreign(message):
                self._note_foreign(message.sender, link.heard_ms)
            elif self._is_too_old_member(message):
                self.too_old[message.sender] = link.heard_ms
            if objection.ground == RefusalGround.FOREIGN or self._is_from_unlisted_member(message):
                is_replaced = message.serves and has_replaced(message.ensemble, self._node.ensemble)
                witness = Witness(message.sender, _place(link))
                self._meet_foreign(witness, message.ensemble, is_replaced=is_replaced)
            self._refuse(link, objection)
            return False
        if not link.dialed:
            link.peer = message.sender
            self._greet(link)
        link.hello = message
        link.disk_id = message.disk_id
        link.level = message.level
        link.ready = True
        if link.belongs and self._node.is_untried and not self._node.ensemble:
            self._warn(
                f"replica {link.peer} has the data of an ensemble, and this folder is empty: this"
                " replica founds no new ensemble, and waits for a leader of the existing one."
                " Nothing is needed, unless data_dir names the wrong folder"
            )
        self._refused_by.discard(link.peer)
        self.refusals.pop(link.peer, None)
        self.foreign.pop(link.peer, None)
        self.too_old.pop(link.peer, None)
        self.mute.discard(link.peer)
        return True

    def refused(self, link: Link, refusal: LinkRefusal) -> None:
        """Take a peer's refusal, which may follow its Hello; raises as `greeted` does."""
        link.transport.close()
        if not link.peer:  # an unknown caller proves nothing about this replica
            self._warn(
                f"refused by somebody at {_place(link)} that has not identified itself as a"
                " replica; check who connects to the peer port"
            )
            return
        reason = "".join(filter(str.isprintable, refusal.reason or ""))[:REASON_MAX]
        self._warn(f"refused by replica {link.peer}: {reason}")
        if self.ready.get(link.peer) in (None, link):
            self.refusals[link.peer] = reason
            self._refused_ms[link.peer] = link.heard_ms
        elif refusal.ground == RefusalGround.OUTDATED:
            return  # the refused Hello was stale: the peer has accepted a newer link since
        witness = Witness(link.peer, _place(link))
        if refusal.ground == RefusalGround.OUTDATED:
            raise OutdatedFolderError(witness, reason)
        if refusal.ground == RefusalGround.FOREIGN:
            self._note_foreign(link.peer, link.heard_ms)
            self._meet_foreign(witness, refusal.ensemble, is_replaced=refusal.is_replaced)
        elif refusal.ground != RefusalGround.REMOVED:
            return
        self._refused_by.add(link.peer)
        if not self._refused_by.issuperset(self._node.others):
            return
        if refusal.ground == RefusalGround.FOREIGN:
            raise ForeignEnsembleError(
                "the data folder belongs to another ensemble: all other replicas refuse it"
                f" ({reason}). Check data_dir, or start with an empty folder"
            )
        if self._node.has_joined:
            raise RemovedError(self._own_id)

    def is_to_former_member(self, link: Link) -> bool:
        """Whether a finished change has removed the link's peer, and that peer does not lead.

        An unknown peer whose Hello is still ahead of this replica's log may be the next leader.
        """
        node = self._node
        if link.peer in node.others or link.peer == node.leader or link.hello is None:
            return False
        return node.has_stable_members and not self._may_have_joined(link.hello)

    def tick(self, now_ms: int, level: int) -> None:
        """Take the format level in force, and forget old refusals: their senders may be gone."""
        self.level = level
        for peer, refused_ms in list(self._refused_ms.items()):
            if now_ms - refused_ms > REFUSAL_MS:
                self.refusals.pop(peer, None)
                del self._refused_ms[peer]
        for met in (self.foreign, self.too_old):
            for peer, met_ms in list(met.items()):
                if now_ms - met_ms > REFUSAL_MS:
                    del met[peer]

    def _is_too_old_member(self, hello: Hello) -> bool:
        is_absent = hello.sender in self._node.others and hello.sender not in self.ready
        return is_absent and hello.level < PEER_LEVEL_MIN

    def _is_foreign(self, hello: Hello) -> bool:
        ours = self._node.ensemble
        return ours != 0 and hello.ensemble not in (0, ours)

    def _is_from_unlisted_member(self, hello: Hello) -> bool:
        """Whether another ensemble counts this restored, lone replica as its member (rule 4)."""
        is_alone = self._node.is_untried and not self._node.others
        return is_alone and self._is_foreign(hello) and hello.receiver == self._own_id

    def _note_foreign(self, peer: int, now_ms: int) -> None:
        if peer in self.foreign or len(self.foreign) < FOREIGN_MAX:
            self.foreign[peer] = now_ms

    def _meet_foreign(self, witness: Witness, ensemble: int, *, is_replaced: bool) -> None:
        """Raise ForeignEnsembleError if this replica must yield to that ensemble (rules 1, 2)."""
        if is_replaced and not self._node.is_relied_on:
            raise ReplacedEnsembleError(witness, ensemble)
        if self._node.is_untried:
            raise ForeignEnsembleError(
                f"replica {witness.replica} still has the data folder of another ensemble, and this"
                " one, which was restored or rescued, would serve beside it. Stop all replicas,"
                " start the one that has the data that you want, and then the others with empty"
                " folders"
            )

    def lost(self, link: Link) -> bool:
        """Forget a closed link; return whether it was its peer's ready link."""
        if self.ready.get(link.peer) is link:
            del self.ready[link.peer]
            return True
        return False

    def send(self, peer: int, frame: bytes) -> None:
        """Send to a peer if there is a link; else the message is lost, as on any network."""
        link = self.ready.get(peer)
        if link is None:
            return
        unsent_bytes = link.unsent_bytes
        if unsent_bytes > OUTBOX_BYTES_MAX:
            self._warn(
                f"replica {peer} does not read what it is sent; its link is closed, and is opened"
                " again by itself. If this recurs, check that replica and the network"
            )
            link.transport.close()
            return
        link.unanswered_bytes += len(frame)
        link.sent_bytes += len(frame)
        if link.backlog.size or unsent_bytes + len(frame) > DIRECT_BYTES:
            self._send_by_kind(link, frame)
        else:
            link.transport.send(frame)

    def _send_by_kind(self, link: Link, frame: bytes) -> None:
        """Put a bulk message into the backlog, and let any other overtake it (`pieces`)."""
        tag = frame[0]
        backlog = link.backlog
        if tag not in BULK or link.on_backlog is None:
            if tag == _HEARTBEAT and backlog.size:
                self._node.note_overtaking(link.peer)
            link.transport.send(frame)
        elif backlog.size and tag in _ASKED_FOR_AGAIN:
            link.sent_bytes -= len(frame)
        else:
            backlog.add(frame)
            link.on_backlog()

    def discard(self, tags: frozenset[int]) -> None:
        """Drop the messages of some types from all backlogs."""
        for link in self.ready.values():
            size = link.backlog.size
            link.backlog.discard(tags)
            link.sent_bytes -= size - link.backlog.size

    def send_all(self, effects: Effects) -> None:
        """Send the node's messages: at once, or when the disk write that they need is flushed."""
        last_message: object = None
        frame = b""  # one message for several peers is encoded once
        for peer, message in effects.send:
            if type(message) is Offer and self.is_busy(peer, OFFERED_BYTES_MAX):
                continue
            if message is not last_message:
                last_message = message
                frame = encode_steady(message) or encode(message)
            self.send(peer, frame)
        for number, peer, message in effects.send_when_stored:
            if message is not last_message:
                last_message = message
                frame = encode_steady(message) or encode(message)
            if number <= self._stored:
                self.send(peer, frame)
            else:
                self._held.append((number, peer, frame))

    def stored(self, number: int) -> None:
        """Send the messages that waited for the persists up to this number."""
        self._stored = number
        held = self._held
        while held and held[0][0] <= number:
            _number, peer, frame = held.popleft()
            self.send(peer, frame)

    def is_busy(self, peer: int, unsent_bytes: int = BUSY_BYTES) -> bool:
        """Whether more than `unsent_bytes` wait for the link to a peer."""
        link = self.ready.get(peer)
        return link is not None and link.unsent_bytes > unsent_bytes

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
            takes_pieces=True,
        )
        link.transport.send(encode(hello))

    def _refuse(self, link: Link, refusal: LinkRefusal) -> None:
        self._warn(f"refused a replica: {refusal.reason}")
        link.transport.send(encode(refusal))
        link.transport.close()

    def _objection(self, link: Link, hello: Hello) -> LinkRefusal | None:
        who = f"replica {hello.sender} at {_place(link)}"
        mistake = self._mistake(link, hello)
        node = self._node
        ours = self._node.ensemble
        theirs = hello.ensemble
        if mistake:
            is_listed = hello.sender in {*node.others, self._own_id}
            is_of_us = ours == theirs != 0 and not self._may_have_joined(hello)
            has_left = is_of_us and not is_listed and node.has_stable_members
            ground = RefusalGround.REMOVED if has_left else RefusalGround.OTHER
            return LinkRefusal(f"{who} {mistake}", ground)
        if self._is_foreign(hello):
            numbers = f"{shown_number(theirs)}, not to {shown_number(ours)}"
            reason = (
                f"{who} belongs to ensemble {numbers}: check its data_dir and the `peer` addresses"
            )
            is_replaced = node.serves and has_replaced(ours, theirs)
            return LinkRefusal(reason, RefusalGround.FOREIGN, is_replaced, ours)
        known = self.rollback_detector.known(hello.sender, hello.disk_id)
        if known.is_beyond(hello.progress):
            lack = _lack(hello.progress, known)
            if self.rollback_detector.doubt(hello.sender, hello.disk_id, hello.progress):
                reason = (
                    f"{who} greets with less progress than it has reported before, and may try"
                    f" again, which it does by itself: {lack}"
                )
                return LinkRefusal(reason, RefusalGround.OTHER)
            reason = (
                f"{who} comes with an older copy of its data folder, and must not run on that copy:"
                f" {lack}"
            )
            return LinkRefusal(reason, RefusalGround.OUTDATED)
        return None

    def _may_have_joined(self, hello: Hello) -> bool:
        """Whether a peer of this ensemble has a longer log, and so may be a member unknown here.

        That includes the case that this replica is joining, and its log is still empty.
        """
        here = self._node.progress()
        there = hello.progress
        has_more = (there.current_epoch, there.last_index) > (here.current_epoch, here.last_index)
        return has_more and hello.ensemble != 0 and self._node.ensemble in (0, hello.ensemble)

    def _mistake(self, link: Link, hello: Hello) -> str:
        """Return what is wrong with a Hello's version, ids or certificate; "" if nothing is."""
        if hello.version != VERSION:
            return (
                f"speaks version {hello.version} of the peer protocol, not {VERSION}: install a"
                " compatible release there"
            )
        if hello.level < max(PEER_LEVEL_MIN, self.level):
            return TOO_OLD if hello.level < PEER_LEVEL_MIN else OLDER
        if hello.receiver != self._own_id:
            return (
                f"looks for replica {hello.receiver}; this is replica {self._own_id}. Check the"
                " `peer` addresses and ids"
            )
        if link.dialed and hello.sender != link.peer:
            return (
                f"answers where replica {link.peer} was expected: check the `peer` addresses and"
                " ids"
            )
        is_same = hello.sender == self._own_id
        if is_same or not (hello.sender in self._node.others or self._may_have_joined(hello)):
            return (
                f"has this replica's id: {ONE_ID}"
                if is_same
                else "is not a member of this ensemble: add it with `coord member add`, or stop it"
            )
        if not link.transport.vouches_for(hello.sender):
            return (
                f"shows a certificate that does not name the host of replica {hello.sender}: give"
                " it a certificate for the host of its `peer` address"
            )
        if rival := self._rival(link, hello):
            return (
                f"has another data folder than the replica {hello.sender} that is connected from"
                f" {_place(rival)}: {ONE_ID}"
            )
        return ""

    def _rival(self, link: Link, hello: Hello) -> Link | None:
        """Return the live link of another disk with the same id, unless the new one replaces it.

        Two such processes would displace each other for ever, and a leader among them would lose
        its lead. The disk that the configuration names as a voter wins. Before the founding, the
        first to connect wins.
        """
        peer = hello.sender
        present = self.ready.get(hello.sender)
        node = self._node
        if present is None or hello.disk_id == present.disk_id:
            return None
        is_heir = node.counts(peer, hello.disk_id) and not node.counts(peer, present.disk_id)
        is_silent = link.heard_ms - present.heard_ms >= RIVAL_MS and node.leader == self._own_id
        if is_heir or is_silent:
            return None
        self.rivals[peer] = hello.disk_id
        return present


def _place(link: Link) -> str:
    """Return the peer's address for the log, without the changing port of an incoming link."""
    address = link.transport.address
    return address if link.dialed else address.rpartition(":")[0] or address


def _epoch(epoch: int) -> str:
    return f"{number_of(epoch)}.{owner_of(epoch)}"


def _lack(shown: DiskProgress, known: DiskProgress) -> str:
    if shown.promised < known.promised:
        return (
            f"it has now promised epoch {_epoch(shown.promised)}, but earlier it had promised"
            f" {_epoch(known.promised)}"
        )
    if shown.current_epoch < known.current_epoch:
        return (
            f"it is now in epoch {_epoch(shown.current_epoch)}, but earlier it was in"
            f" {_epoch(known.current_epoch)}"
        )
    return (
        f"its log ends at entry {shown.last_index}, but earlier it reached entry {known.last_index}"
    )


_NOTHING_SAID: Final = (0, -1, -1)


class _Reported:
    """The greatest progress that one disk has reported."""

    def __init__(self) -> None:
        self.most: tuple[int, int, int] = _NOTHING_SAID
        """The fields of a `DiskProgress`, in their order."""

    def note(self, promised: int, current_epoch: int, last_index: int) -> None:
        most = self.most
        if promised == most[0] and current_epoch == most[1]:  # saves making two tuples
            self.most = promised, current_epoch, max(last_index, most[2])
        else:
            self.most = max(most, (promised, current_epoch, last_index))


class RollbackDetector:
    """Detects a peer that returns with an older copy of its disk.

    A replica flushes its disk before it reports its progress. So a peer whose Hello shows less than
    it has reported has an older copy; a new disk would have another disk id. The detector knows
    only what this process has heard, fast-path votes excepted. It does not detect a copy that was
    made after that.

    A Hello can also be merely stale, if later messages on another link have overtaken it. So the
    first Hello that shows too little is only refused. The copy is proven old when a later Hello
    still shows less than had been heard by the first.

    The detector keeps the progress of replaced disks, because a copy of one may return. They are
    few: it takes an operator to replace a disk.
    """

    def __init__(self) -> None:
        self._heard: dict[Disk, _Reported] = {}
        self._doubted: dict[Disk, tuple[int, int, int]] = {}
        """What had been heard when a Hello last fell short of it."""

    def doubt(self, peer: int, disk_id: int, shown: DiskProgress) -> bool:
        """Note a Hello that falls short; return whether later messages may have overtaken it."""
        before = self._doubted.get((peer, disk_id), _NOTHING_SAID)
        self._doubted[peer, disk_id] = self._heard[peer, disk_id].most
        return not DiskProgress(*before).is_beyond(shown)

    def known(self, peer: int, disk_id: int) -> DiskProgress:
        """Return the greatest progress that this disk has reported."""
        heard = self._heard.get((peer, disk_id))
        return DiskProgress(*(_NOTHING_SAID if heard is None else heard.most))

    def hear(self, peer: int, message: object) -> None:
        """Note the progress that a consensus message reports."""
        match message:
            case Ack() if message.stored >= 0:  # by itself, so that it is read without look-ups
                self._of(peer, message.disk_id).note(message.epoch, message.epoch, message.stored)
            case Propose() | Commit():
                pass
            case HeartbeatReply() if message.stored >= 0:
                self._of(peer, message.disk_id).note(message.epoch, message.epoch, message.stored)
            case Promise():
                self._of(peer, message.disk_id).note(message.epoch, message.current_epoch, -1)
            case Prepare():
                self._of(peer, message.disk_id).note(message.epoch, -1, -1)
            case Heartbeat():
                adopted = message.epoch if message.stored >= 0 else -1
                self._of(peer, message.disk_id).note(message.epoch, adopted, message.stored)
            case _:
                pass

    def _of(self, peer: int, disk_id: int) -> _Reported:
        heard = self._heard.get((peer, disk_id))
        if heard is None:
            heard = self._heard[peer, disk_id] = _Reported()
        return heard
