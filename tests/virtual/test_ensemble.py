"""`leader_among` picks the established leader of the latest epoch."""

from types import SimpleNamespace

import pytest

from coord.core.virtual.process import leader_among

pytestmark = pytest.mark.short


def test_of_two_established_leaders_the_later_one_counts():
    def leading(number, epoch):
        node = SimpleNamespace(epoch=epoch, leader=number, established=True)
        return SimpleNamespace(id=number, node=node)

    assert leader_among([leading(3, 1), leading(1, 2)]) == 1
    assert leader_among([]) is None
