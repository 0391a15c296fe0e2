"""Configurations: which are refused, which are joint, and which ensemble replaces another."""

import attrs
import pytest

from coord.core.consensus.configuration import Configuration, ensemble_number, has_replaced
from coord.core.consensus.membership import Membership
from coord.core.consensus.settings import NodeSettings
from coord.core.quorums import QuorumError
from tests.consensus.memberships import MEMBERS


def test_a_log_that_names_an_unsafe_system_is_not_followed():
    """A stored configuration is refused if its election and replication quorums need not intersect.

    Election quorums of L=4 and replication quorums of R=3 always intersect among six voters, but
    not among seven.
    """
    members = tuple(attrs.evolve(MEMBERS[0], id=number) for number in range(1, 8))
    settings = NodeSettings(id=1, disk_id=101, members=members, quorums="majority")
    Membership((Configuration(7, b"", "simple L=4 R=3", members[:6]),), settings)
    with pytest.raises(QuorumError, match="share no voter"):
        Membership((Configuration(7, b"", "simple L=4 R=3", members),), settings)


def test_only_a_restored_ensemble_replaces_another_whatever_the_clock_says():
    old = ensemble_number(5000, chance=9)
    restored = ensemble_number(4000, chance=1, before=old)
    assert has_replaced(restored, old)
    assert not has_replaced(old, restored)
    assert not has_replaced(ensemble_number(6000, chance=1), old)


def test_a_change_of_the_quorums_alone_is_joint_and_one_of_the_settings_is_not():
    before = Configuration(7, b"", "majority", MEMBERS)
    assert attrs.evolve(before, quorums="simple L=4 R=2").after(before, 5).is_joint
    assert not attrs.evolve(before, settings=b"new").after(before, 5).is_joint
