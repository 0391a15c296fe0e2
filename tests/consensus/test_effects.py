"""A driver carries out every kind of effect, and sends nothing before its write is durable."""

import pytest

from coord.consensus.effects import Effects
from coord.virtual.node_driver import NodeDriver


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


def test_a_write_releases_its_own_messages_once():
    driver = ListingDriver()
    driver.waiting += [(1, 2, "a"), (1, 3, "b"), (2, 2, "c")]
    for _again in range(2):
        driver.send_held(1)
        assert driver.done == ["a", "b"]
