"""A node's effects, and how a driver holds back a message until the write it needs is durable."""

import pytest

from coord.core.consensus import messages as m
from coord.core.consensus.effects import Effects
from coord.core.virtual.node_driver import NodeDriver
from tests.consensus.scripted import ENSEMBLE, FIRST, ScriptedNode, entries_after, prefix


@pytest.mark.parametrize(
    "name",
    "persist send send_when_stored install apply confirmed failed snapshots discard".split(),  # noqa: SIM905
)
def test_any_single_effect_counts_as_work(name):
    effects = Effects()
    assert not effects
    setattr(effects, name, (1,))
    assert effects


class ListingDriver(NodeDriver):
    def __init__(self):
        super().__init__()
        self.done = []

    def _write(self, persist):
        self.done.append(persist)

    def _send(self, peer, message):
        self.done.append(message)


@pytest.mark.rule("effects 3")
def test_a_write_releases_its_own_messages_once():
    driver = ListingDriver()
    driver.waiting += [(1, 2, "a"), (1, 3, "b"), (2, 2, "c")]
    for _again in range(2):
        driver.send_held(1)
        assert driver.done == ["a", "b"]


@pytest.mark.rule("effects 2", "effects 3")
def test_a_driver_holds_back_only_the_messages_that_wait_for_a_write():
    one, driver = ScriptedNode(), ListingDriver()
    entries = entries_after(one.first, FIRST, b"2")
    one.node.receive(2, m.Propose(FIRST, 1, prefix(one.first), 1, entries))
    one.node.receive(2, m.Heartbeat(ENSEMBLE, FIRST, 1, 0, 1, 1, True, 2, 1))
    list(driver.perform(one.node))
    write, reply = driver.done
    assert isinstance(reply, m.HeartbeatReply)
    driver.send_held(write.number)
    assert driver.done[2:] == [m.Ack(FIRST, 1, 2, 2)]
