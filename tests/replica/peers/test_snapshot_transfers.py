"""Sending and receiving snapshots, and how long the sender keeps its log for the receiver."""

from types import SimpleNamespace

import attrs
import pytest

from coord.core.consensus.effects import InstalledSnapshot
from coord.core.consensus.log import LogPosition
from coord.core.replica.messages import SnapshotAnswer, SnapshotChunk, SnapshotOffer, decode
from coord.core.replica.peers import snapshot_transfers as module
from coord.core.replica.peers.snapshot_transfers import GIVE_UP, TransferBrokenError, Transfers
from tests.operations.server import configuration
from tests.replica.ensemble import ServedEnsemble
from tests.replica.served import SETTINGS

PEER = 2


def tell(transfers: Transfers, peer: int, message: object) -> None:
    transfers.receivers[type(message)](peer, message)


def tree(index, chunks=(b"all",)):
    """Return a fake snapshot of the state after entry `index`, which consists of `chunks`."""
    left = iter(chunks)
    point = LogPosition(index, 1, 7)
    return SimpleNamespace(
        point=point, configuration=b"", next_chunk=lambda: next(left, None), close=lambda: None
    )


def breaking_tree(index):
    """Return a fake snapshot whose second chunk cannot be read."""

    def chunks():
        yield b"first"
        raise TransferBrokenError("the file grew")

    return tree(index, chunks())


class LeaderNode:
    """A fake consensus node of a leader with one peer. `stored` is that peer's last index."""

    snapshot_received = None  # a leader receives no snapshot
    last_index = flushed = 100
    stored = -1
    leads = True

    @property
    def peers(self):
        return [SimpleNamespace(peer=PEER, stored=self.stored)] if self.leads else []

    def transfer_ended(self, peer):
        pass


@pytest.fixture
def leader():
    return LeaderNode()


@pytest.fixture
def stock(leader):
    return SimpleNamespace(applied_bytes=0, export=lambda _least_index: tree(leader.flushed))


@pytest.fixture
def transfers(leader, stock):
    return Transfers(
        leader, SimpleNamespace(send=lambda _peer, _frame: None), stock, leader.snapshot_received
    )


def transferred(transfers, leader):
    """Let the peer receive a snapshot of entry 100, while the leader's log grows to 50,000."""
    transfers.send(PEER, 1)
    leader.last_index = 50_000
    assert transfers.lowest_index == 100
    tell(transfers, PEER, SnapshotAnswer(1, 0))


def test_a_peer_that_has_its_snapshot_keeps_the_log_that_grew_meanwhile(transfers, leader):
    transferred(transfers, leader)
    assert transfers.lowest_index == 100
    transfers.peer_lost(PEER)  # the peer will come back
    leader.stored = 20_000
    assert transfers.lowest_index == 20_000
    leader.flushed = 40_000
    transfers.send(PEER, 1)  # a newer snapshot replaces the first
    assert transfers.lowest_index == 40_000
    tell(transfers, PEER, SnapshotAnswer(2, 0))
    leader.stored = 50_000
    assert transfers.lowest_index is None


def test_the_log_is_kept_for_a_receiver_that_is_gaining_on_the_leader(transfers, leader, stock):
    transfers.send(PEER, 1)
    leader.last_index, stock.applied_bytes = 1_000_000, 10 * module.CATCHING_UP_BYTES_MAX
    tell(transfers, PEER, SnapshotAnswer(1, 0))
    leader.last_index, leader.stored = 1_900_000, 990_000
    stock.applied_bytes = 19 * module.CATCHING_UP_BYTES_MAX
    assert transfers.lowest_index == 990_000


def test_the_log_is_released_when_the_receiver_gives_up_or_the_leader_is_deposed(transfers, leader):
    transfers.send(PEER, 1)
    tell(transfers, PEER, SnapshotAnswer(1, GIVE_UP))
    assert transfers.lowest_index is None
    transfers.send(PEER, 1)
    tell(transfers, PEER, SnapshotAnswer(2, 0))
    leader.leads = False
    assert transfers.lowest_index is None


@pytest.mark.parametrize("are_large", [False, True])
@pytest.mark.parametrize("peer", ["AWAY", "CATCHING_UP"])
def test_the_log_is_not_kept_for_ever(transfers, leader, stock, peer, are_large):
    """The leader stops keeping its log for a snapshot's receiver that is too slow or has left.

    There is a limit on the number of entries, and one on their bytes.
    """
    entries = 1 if are_large else getattr(module, f"{peer}_ENTRIES_MAX")
    size = getattr(module, f"{peer}_BYTES_MAX") if are_large else 0
    transferred(transfers, leader)
    if peer == "AWAY":
        transfers.peer_lost(PEER)
    leader.last_index += entries
    stock.applied_bytes += size
    assert transfers.lowest_index == 100
    leader.last_index += entries > 1
    stock.applied_bytes += size > 0
    assert transfers.lowest_index is None


@pytest.mark.parametrize("is_filling", [False, True])
def test_a_disconnected_receiver_is_waited_for_only_briefly_if_the_disk_is_filling(
    transfers, is_filling
):
    limit_ms = module.DIAL_MS_MAX if is_filling else module.STANDSTILL_MS_MAX
    transfers.send(PEER, 1)
    transfers.peer_lost(PEER)
    for away_ms, kept in ((0, 100), (limit_ms, 100), (limit_ms + 1, None)):
        transfers.tick(1 + away_ms, is_filling=is_filling)
        assert transfers.lowest_index == kept


@pytest.mark.parametrize("stands_still", [False, True])
def test_the_receiver_is_told_when_a_transfer_is_aborted(leader, stands_still):
    """The receiver must learn of the abort, so that it can ask for a snapshot again.

    The sender aborts if it cannot read a chunk. It also stops keeping its log for a receiver that
    stalls for too long, and aborts when that receiver answers again.
    """
    frames: list[bytes] = []
    links = SimpleNamespace(send=lambda _peer, frame: frames.append(frame))
    importing = SimpleNamespace(abandon=lambda: None, feed=lambda _chunk, _done: None)
    export = (lambda index: tree(index, [b"chunk"] * 9)) if stands_still else breaking_tree
    stock = SimpleNamespace(applied_bytes=0, export=export, receive=lambda: importing)
    sender = Transfers(leader, links, stock, leader.snapshot_received)
    receiver = Transfers(leader, links, stock, leader.snapshot_received)

    sender.send(PEER, 1)
    if stands_still:
        limit_ms = module.STANDSTILL_MS_MAX
        for still_ms, kept in ((0, 0), (limit_ms, 0), (limit_ms + 1, None)):
            sender.tick(1 + still_ms)
            assert sender.lowest_index == kept
        tell(sender, PEER, SnapshotAnswer(1, 0))
    assert sender.lowest_index is None
    offer, *chunks = [decode(frame) for frame in frames]
    tell(receiver, 1, offer)
    assert receiver.is_receiving
    for chunk in chunks:
        tell(receiver, 1, chunk)
    assert not receiver.is_receiving


def test_an_offer_waits_while_another_sender_goes_on(leader):
    """Two senders offer snapshots under one transfer number, and the receiver keeps them apart."""
    said: list[tuple[int, int]] = []
    links = SimpleNamespace(send=lambda peer, frame: said.append((peer, decode(frame).number)))
    importing = SimpleNamespace(abandon=lambda: None, feed=lambda _chunk, done: done(True))
    receiver = Transfers(
        leader, links, SimpleNamespace(receive=lambda: importing), leader.snapshot_received
    )
    offer = SnapshotOffer(1, 1, 100, 1, 7, b"")
    for message in (offer, SnapshotChunk(1, 0, False, b"")):
        for peer in (1, 3):
            tell(receiver, peer, message)
    for now_ms in (100, 200, 201):  # replica 1 has sent for 100 ms, so it may stall for as long
        assert said == [(1, 0)]
        receiver.tick(now_ms)
    assert said == [(1, 0), (1, GIVE_UP), (3, GIVE_UP)]
    # A leader of an earlier release would replace its own transfer again and again.
    for is_taken in (True, False):
        tell(receiver, 1, offer)
        assert receiver.is_receiving == is_taken


def test_a_receiver_acknowledges_nothing_on_a_new_link_before_the_sender_resumes(leader):
    """On a new link, a snapshot's receiver acknowledges chunks only after a repeated offer.

    The sender may have restarted, and be sending another snapshot under the same number.
    """
    said, stored = [], []
    links = SimpleNamespace(send=lambda _peer, frame: said.append(decode(frame).number))
    importing = SimpleNamespace(feed=lambda _chunk, done: stored.append(done))
    receiver = Transfers(
        leader, links, SimpleNamespace(receive=lambda: importing), leader.snapshot_received
    )
    chunks = [SnapshotChunk(1, number, False, b"") for number in (0, 1)]
    for message in (SnapshotOffer(1, 1, 100, 1, 7, b""), *chunks):
        tell(receiver, 1, message)
    stored[0](True)
    receiver.peer_lost(1)
    stored[1](True)
    assert said == [0]
    for message in (SnapshotOffer(1, 1, 100, 1, 7, b"", first=1), chunks[1]):
        tell(receiver, 1, message)
    assert said == [0, 1]


def test_a_tree_arrives_over_as_many_links_as_it_takes():
    """The link breaks every 40 ms, and the snapshot is still sent only once.

    It may also break while the last chunk is being stored, or while its acknowledgement travels.
    """
    ensemble = ServedEnsemble.led(3, flush_every=50)
    client = ensemble.client(ensemble.leader)
    for number in range(400):
        client.create(f"/{number}")
        ensemble.run(20)
    sender, receiver = ensemble.leader, ensemble.followers[0]
    ensemble.hosts[receiver].wipe()
    ensemble.start(receiver)
    ensemble.until(lambda: ensemble[receiver].replica.transfers.is_receiving)
    while not ensemble.is_level():
        ensemble.network.break_link(sender, receiver)
        ensemble.run(40, ensemble.is_level)
    assert ensemble.counts["link"] > 10
    assert ensemble.counts["snapshot sent"] == 1


class Receiver:
    """The `Transfers` of a replica that receives snapshots, with fake links and a fake disk.

    Every chunk but b"bad" counts as intact.
    """

    name = "tree"

    def __init__(self, leader):
        self.said, self.trees, self.abandoned = [], [], 0
        self.snapshot_received = self.trees.append
        self.transfers = Transfers(leader, self, self, self.snapshot_received)

    def send(self, peer, frame):
        self.said.append((peer, decode(frame).number))

    def receive(self):
        return self

    def feed(self, chunk, done):
        done(chunk != b"bad")

    def finish(self, done):
        done(True)

    def abandon(self):
        self.abandoned += 1

    def hear(self, peer, *messages):
        for message in messages:
            tell(self.transfers, peer, message)


OFFER = SnapshotOffer(1, 1, 100, 1, 7, configuration(SETTINGS, (1,)))


@pytest.mark.parametrize(
    "chunk", [SnapshotChunk(1, 0, True, b"bad"), SnapshotChunk(1, 1, True, b"")]
)
def test_a_damaged_or_missing_chunk_ends_a_transfer_and_removes_its_tree(leader, chunk):
    receiver = Receiver(leader)
    receiver.hear(1, OFFER, chunk)
    assert (receiver.said, receiver.abandoned, receiver.trees) == ([(1, GIVE_UP)], 1, [])
    assert receiver.transfers.incoming == (0, 0)


def test_a_restarted_sender_may_reuse_the_number_of_a_complete_transfer(leader):
    receiver, last = Receiver(leader), SnapshotChunk(1, 0, True, b"")
    receiver.hear(1, OFFER, last, last)  # the first answer was lost
    assert (receiver.said, len(receiver.trees)) == ([(1, 0), (1, 0)], 1)
    receiver.hear(1, OFFER, SnapshotChunk(1, 0, False, b"bad"), SnapshotChunk(1, 1, True, b""))
    assert receiver.said[2:] == [(1, GIVE_UP), (1, GIVE_UP)]


def test_a_waiting_offer_goes_with_its_link(leader):
    """A snapshot's receiver forgets a second sender's offer when its link to that sender is lost.

    Otherwise it would give up early on the stalled first transfer, in favour of that offer.
    """
    receiver = Receiver(leader)
    receiver.hear(1, OFFER)
    receiver.hear(3, OFFER)
    receiver.transfers.peer_lost(3)
    for now_ms in (100, 60_000):
        receiver.transfers.tick(now_ms)
    assert (receiver.transfers.is_receiving, receiver.said) == (True, [])


def test_a_waiting_offer_is_refused_after_two_minutes_or_when_the_tree_is_complete(leader):
    receiver = Receiver(leader)
    receiver.hear(1, OFFER)
    receiver.hear(3, OFFER)
    for now_ms, said in ((module.OFFER_MS_MAX, []), (module.OFFER_MS_MAX + 1, [(3, GIVE_UP)])):
        receiver.transfers.tick(now_ms)
        assert receiver.said == said
    receiver.hear(3, OFFER)
    receiver.hear(1, SnapshotChunk(1, 0, True, b""))
    assert receiver.said[1:] == [(1, 0), (3, GIVE_UP)]


@pytest.mark.parametrize("answer", [0, GIVE_UP])
def test_a_transfer_that_is_over_gives_its_view_of_the_tree_back(transfers, stock, answer):
    closed, view = [], tree(100)
    view.close = lambda: closed.append(True)
    stock.export = lambda _least_index: view
    transfers.send(PEER, 1)
    tell(transfers, PEER, SnapshotAnswer(2, answer))  # an answer to another transfer
    assert not closed
    tell(transfers, PEER, SnapshotAnswer(1, answer))
    assert closed


def test_a_receiver_waits_for_its_own_disk_and_stores_a_repeated_chunk_once(leader):
    receiver, storing = Receiver(leader), []
    receiver.feed = lambda _chunk, done: storing.append(done)
    chunk = SnapshotChunk(1, 0, False, b"")
    receiver.hear(1, OFFER, chunk, chunk)
    for now_ms in (1, 2 * module.STANDSTILL_MS_MAX):
        receiver.transfers.tick(now_ms)
    (done,) = storing
    done(True)
    assert (receiver.said, receiver.transfers.is_receiving) == ([(1, 0)], True)


@pytest.mark.parametrize("is_abandoned", [False, True])
def test_a_tree_is_not_used_if_its_flush_fails_or_it_was_abandoned_meanwhile(leader, is_abandoned):
    receiver, flushing = Receiver(leader), []
    receiver.finish = flushing.append
    receiver.hear(1, OFFER, SnapshotChunk(1, 0, True, b""))
    if is_abandoned:
        receiver.transfers.give_up_receiving()
    flushing[0](is_abandoned)
    assert (receiver.said, receiver.abandoned, receiver.trees) == ([(1, GIVE_UP)], 1, [])


def test_a_transfer_is_not_resumed_in_its_middle_by_a_receiver_that_has_nothing_of_it(leader):
    receiver = Receiver(leader)
    receiver.hear(1, attrs.evolve(OFFER, first=3))
    assert not receiver.transfers.is_receiving
    receiver.hear(1, SnapshotChunk(1, 3, False, b""))
    assert receiver.said == [(1, GIVE_UP)]


def test_a_tree_that_is_unreadable_from_its_first_chunk_is_not_offered(transfers, stock, leader):
    ended, view = [], breaking_tree(100)
    view.next_chunk()
    view.close, leader.transfer_ended = lambda: ended.append("closed"), ended.append
    stock.export = lambda _least_index: view
    transfers.send(PEER, 1)
    assert (ended, transfers.lowest_index) == (["closed", PEER], None)


def test_each_answer_restarts_the_wait_for_a_receiver_also_after_the_last_chunk(transfers, stock):
    stock.export = lambda _least_index: tree(100, [b"1", b"2"])
    transfers.send(PEER, 1)
    transfers.tick(0)
    tell(transfers, PEER, SnapshotAnswer(1, 0))
    for now_ms in 1, 1 + module.STANDSTILL_MS_MAX:
        transfers.tick(now_ms)
        assert transfers.lowest_index == 100
    transfers.tick(2 + module.STANDSTILL_MS_MAX)
    assert transfers.lowest_index is None


def test_four_chunks_are_in_flight_and_an_answer_to_another_transfer_frees_none(leader, stock):
    sent = []
    links = SimpleNamespace(send=lambda _peer, frame: sent.append(decode(frame)))
    stock.export = lambda _least_index: tree(100, [b"x"] * 9)
    transfers = Transfers(leader, links, stock, leader.snapshot_received)
    transfers.send(PEER, 1)
    for answer, count in (SnapshotAnswer(2, 1), 4), (SnapshotAnswer(1, 1), 6):
        tell(transfers, PEER, answer)
        assert [chunk.number for chunk in sent[1:]] == [*range(count)]


def test_a_peer_whose_link_is_back_has_the_full_time_again(transfers):
    transfers.send(PEER, 1)
    transfers.peer_lost(PEER)
    transfers.peer_linked(PEER)
    for now_ms in (1, 1 + module.STANDSTILL_MS_MAX):
        transfers.tick(now_ms, is_filling=True)
    assert transfers.lowest_index == 100


def test_a_snapshot_that_comes_too_late_is_removed_from_the_disk(ensemble):
    number = ensemble.followers[0]
    node, disk = ensemble.node(number), ensemble.hosts[number].disk
    disk.images["late"] = disk.images[disk.tree]
    at = ensemble[number].replica.applied
    node.snapshot_received(
        InstalledSnapshot(at.index, at.epoch, at.chain, "late", node.configuration)
    )
    ensemble.run(100)
    assert "late" not in disk.images


def test_a_stalled_transfer_gives_way_to_a_new_one(transfers, leader):
    transfers.send(PEER, 1)
    for now_ms in (1, 2 + module.STANDSTILL_MS_MAX):
        transfers.tick(now_ms)
    assert transfers.lowest_index is None
    leader.flushed = 200
    transfers.send(PEER, 1)
    assert transfers.lowest_index == 200


def test_a_transfer_whose_link_is_lost_is_neither_resumed_nor_ended_by_another_sender(leader):
    receiver = Receiver(leader)
    receiver.hear(1, OFFER)
    receiver.transfers.peer_lost(1)
    receiver.hear(3, attrs.evolve(OFFER, first=1), OFFER)
    assert (receiver.transfers.is_receiving, receiver.abandoned) == (False, 0)


def test_an_offer_from_the_first_chunk_resumes_nothing_because_its_sender_may_have_restarted(
    leader,
):
    receiver = Receiver(leader)
    receiver.hear(1, OFFER)
    receiver.transfers.peer_lost(1)
    receiver.hear(1, attrs.evolve(OFFER, index=200), SnapshotChunk(1, 0, True, b""))
    assert (receiver.abandoned, [each.index for each in receiver.trees]) == (1, [200])
