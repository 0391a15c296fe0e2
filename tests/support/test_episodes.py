"""Tests `tests.support.episodes`, which runs a scenario twice on an object to find leftover state.

An object that cleans up must pass. Otherwise the failure must name the field that differs.
"""

import heapq
import re
import threading
import weakref
from collections import deque

import pytest
import trio

from coord.base.frozen import define
from tests.support.episodes import twice, twice_async

COUNTER = {"sent_count": "a counter"}


@define
class ToyPeer:
    unsent: deque[bytes]
    sent_count: int = 0


class ToyLinks:
    def __init__(self):
        self.peers = {2: ToyPeer(deque())}
        self.timers = [(1, "a"), (2, "b"), (3, "c")]
        self.buffer = bytearray()
        self.waiters = weakref.WeakSet()
        self.lock = threading.Lock()
        self.is_up = trio.Event()
        self.slots = trio.Semaphore(2)
        self.on_loss = self.send  # a cycle

    def send(self):
        self.peers[2].unsent.append(b"hello")
        self.peers[2].sent_count += 1
        self.waiters.add(ToyLinks())
        heapq.heappush(self.timers, heapq.heappop(self.timers))
        return self.peers[2].unsent.pop()


def test_an_episode_that_cleans_up_passes():
    assert twice(ToyLinks(), ToyLinks.send, may_differ=COUNTER) == b"hello"


@pytest.mark.parametrize("name", ["ToyPeer.sent_count", "peers.sent_count", "peers"])
def test_a_field_is_named_by_its_class_or_its_path(name):
    twice(ToyLinks(), ToyLinks.send, may_differ={name: "a counter"})


@pytest.mark.parametrize(
    ("episode", "message"),
    [
        (lambda x: x.peers[2].unsent.extend("abc"), "toylinks.peers[2].unsent: 3 items, new: 0"),
        (lambda x: x.peers.update({3: x.peers.pop(2)}), "toylinks.peers: has [3], new: [2]"),
        (lambda x: heapq.heappush(x.timers, (0, "d")), "toylinks.timers: 4 items, new: 3"),
        (lambda x: x.buffer.extend(b"ab"), "toylinks.buffer: 2 items, new: 0"),
        (lambda x: x.waiters.add(x), "toylinks.waiters: 1 items, new: 0"),
        (lambda x: x.lock.acquire(), "toylinks.lock.locked: True, new: False"),
        (lambda x: x.is_up.set(), "toylinks.is_up.is_set: True, new: False"),
        (lambda x: x.slots.acquire_nowait(), "toylinks.slots.value: 1, new: 2"),
        (lambda x: setattr(x, "on_loss", None), "toylinks.on_loss: None, new: ToyLinks.send"),
        (lambda x: setattr(x, "added", 1), "toylinks.added: 1, new: '(not set)'"),
        (lambda x: delattr(x, "buffer"), "toylinks.buffer: '(not set)'"),
    ],
)
async def test_a_leftover_is_named_by_its_path(episode, message):
    with pytest.raises(AssertionError, match=re.escape(message)):
        twice(ToyLinks(), episode)


def test_a_field_that_may_differ_may_not_grow():
    def queue(links):
        links.peers[2].unsent.append(b"")

    with pytest.raises(AssertionError, match=r"unsent: grows to 2 items, after run 1: 1"):
        twice(ToyLinks(), queue, may_differ={"peers": "they keep the last message"})
    twice(ToyLinks(), queue, may_grow={"unsent": "a log"})


def test_the_second_run_returns_what_the_first_did():
    with pytest.raises(AssertionError, match="the result: 2, after run 1: 1"):
        twice(ToyLinks(), lambda x: x.send() and x.peers[2].sent_count, may_differ=COUNTER)


def test_a_name_that_matches_no_field_fails():
    with pytest.raises(AssertionError, match="'count' matches no field"):
        twice(ToyLinks(), ToyLinks.send, may_differ=COUNTER | {"count": "renamed"})


class ToyCounters:
    def __init__(self):
        self._now_ms, self._sent, self._in_flight, self._seen = 1000, 0, 0, set()

    def send(self, leak=0):
        self._now_ms += 5
        self._sent += 1
        self._in_flight += leak
        self._seen.add("peer")


DESCRIBED = {"<running>": "a clock", "ToyCounters.<number>": "a counter", "<set>": "for good"}


def test_a_private_field_is_described_and_cannot_be_named():
    twice(ToyCounters(), ToyCounters.send, may_differ=DESCRIBED)
    with pytest.raises(AssertionError, match="describe these private fields"):
        twice(ToyCounters(), ToyCounters.send, may_differ=DESCRIBED | {"_sent": "a counter"})


def test_a_description_exempts_no_more_fields_than_it_counts():
    with pytest.raises(AssertionError, match="counts 1, but these differ: _in_flight, _sent"):
        twice(ToyCounters(), lambda counters: counters.send(leak=1), may_differ=DESCRIBED)


def test_a_used_subject_is_compared_with_a_new_one():
    used = ToyLinks()
    used.send()
    with pytest.raises(AssertionError, match="sent_count: 1, new: 0"):
        twice(used, lambda _links: None, new=ToyLinks())


async def test_an_episode_may_wait():
    async def hold_a_slot(links):
        async with links.slots:
            return links.send()

    assert await twice_async(ToyLinks(), hold_a_slot, may_differ=COUNTER) == b"hello"
