"""A replica's votes on its disk, across writes, restarts, snapshots and epochs."""

from coord.core.consensus import messages as m
from coord.core.consensus.effects import InstalledSnapshot
from coord.core.consensus.epochs import make_epoch
from tests.consensus.scripted import ENSEMBLE, FIRST, entries_after, open_window, prefix, voter

LATER = make_epoch(5, 3)


def test_a_closed_window_stays_closed_after_a_late_message_and_a_restart():
    one = voter()
    for window in 2, 1:
        one.hear(2, m.CloseWindow(FIRST, window, prefix(one.last)))
    open_window(one, 2)
    assert not one.node.window
    one.restart()
    open_window(one, 2)
    assert not one.node.window


def test_a_new_epoch_counts_its_windows_from_one():
    one = voter()
    one.hear(2, m.CloseWindow(FIRST, 1, prefix(one.last)))
    one.hear(3, m.Heartbeat(ENSEMBLE, LATER, 1, 0, 2, 1, True, 3, 2))
    one.hear(3, m.Propose(LATER, 2, prefix(one.first), 2, entries_after(one.first, LATER, b"")))
    open_window(one, 1, LATER, sender=3)
    assert one.node.window == 1


def test_a_vote_after_a_snapshot_is_written():
    one = voter()
    one.hear(3, m.Offer(FIRST, 1, b"before"))
    end = entries_after(one.first, FIRST, b"2", b"3")[-1]
    one.node.snapshot_received(InstalledSnapshot(3, FIRST, end.chain, "tree", one.configuration))
    assert not one.node.window
    one.node.receive(2, m.OpenWindow(FIRST, 1, prefix(end)))
    one.hear(3, m.Offer(FIRST, 1, b"after"))
    assert [entry.payload for entry in one.disk.entries] == [b"after"]


def test_a_vote_of_the_last_epoch_that_is_flushed_late_does_not_hide_the_new_windows():
    one = voter()
    open_window(one, 5)
    one.disk_works = False
    one.hear(3, m.Offer(FIRST, 5, b"old"))
    one.hear(3, m.Heartbeat(ENSEMBLE, LATER, 1, 0, 2, 1, True, 3, 2))
    one.disk_works = True
    begun, offered = entries_after(one.first, LATER, b"", b"new")
    one.hear(3, m.Propose(LATER, 2, prefix(one.first), 2, (begun,)))
    open_window(one, 1, LATER, sender=3)
    one.hear(3, m.Offer(LATER, 1, offered.payload))
    for peer in one.peers:
        one.hear(peer, m.Vote(LATER, 1, peer, (prefix(begun), prefix(offered))))
    assert one.applied[-1] == offered


def test_lost_votes_are_forgotten_once_the_log_has_grown_past_them():
    one = voter()
    one.hear(3, m.Offer(FIRST, 1, b"lost"))
    one.disk.entries.pop()
    one.restart()
    entries = entries_after(one.first, FIRST, b"2", b"3")
    one.hear(2, m.Propose(FIRST, 1, prefix(one.first), 1, entries))
    assert (one.disk.hard.reach.index, one.disk.hard.votes.behind.index) == (3, 0)


def test_a_vote_stays_lost_across_writes_and_restarts_until_the_voter_joins_a_later_window():
    one = voter()
    one.hear(3, m.Offer(FIRST, 1, b"lost"))
    one.disk.entries.pop()
    for window in 1, 1, 2:
        one.restart()
        open_window(one, window)
        one.hear(2, m.CloseWindow(FIRST, window, prefix(one.last)))
    assert [word.are_all for _, word in one.take(m.FinalWord)] == [False, False, True]


def test_votes_go_with_the_entries_that_a_new_history_truncates():
    one = voter()
    one.hear(2, m.Propose(FIRST, 1, prefix(one.first), 1, entries_after(one.first, FIRST, b"2")))
    open_window(one, 2)
    one.hear(3, m.Offer(FIRST, 2, b"vote"))
    assert [entry.payload for entry in one.disk.entries[1:]] == [b"2", b"vote"]
    history = entries_after(one.first, LATER, b"")
    one.hear(3, m.Heartbeat(ENSEMBLE, LATER, 1, 0, 2, 1, True, 3, 2))
    one.hear(3, m.Propose(LATER, 2, prefix(one.first), 1, history))
    one.restart()
    assert one.disk.entries == [one.first, *history]
    assert not one.node.newest_votes(1)
