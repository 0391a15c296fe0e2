"""Which voters count in a quorum, and with which disk, before and after the founding."""

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.core.consensus import checks
from coord.core.consensus.configuration import Configuration
from coord.core.consensus.configuration_log import leaving
from coord.core.consensus.membership import Membership
from coord.core.consensus.settings import NodeSettings
from tests.consensus.memberships import MEMBERS, SHAPES, disks, ruled_by


@pytest.mark.rule("L3")
@pytest.mark.parametrize("quorums", ["majority", "replication=1*2", *SHAPES])
@given(st.dictionaries(st.sampled_from([*sorted(disks(range(1, 8))), (2, 9)]), st.integers(-1, 4)))
def test_the_commit_index_is_the_highest_that_a_quorum_of_named_disks_has_stored(quorums, stored):
    membership, named = ruled_by(quorums), disks(range(1, 6))

    def is_committed(index):
        voters = {disk[0] for disk in named if stored.get(disk, -1) >= index}
        return membership.system.is_replication_quorum(voters)

    expected = max(filter(is_committed, range(5)), default=-1)
    assert checks.commit_reaches(membership, stored) == expected


def test_a_voter_counts_only_with_the_disk_it_was_admitted_with():
    membership = ruled_by("majority")
    assert membership.counts(2, 102)
    assert not membership.counts(2, 999)
    assert not membership.counts(6, 106)  # an observer
    assert not membership.counts(7, 107)  # a stranger
    assert membership.is_voter
    assert not ruled_by("majority", disk_id=999).is_voter
    assert not ruled_by("majority", disk_id=106, replica=6).is_voter


@pytest.mark.rule("G3")
def test_before_the_founding_voters_count_with_any_disk_and_any_ensemble_is_known():
    """Until the ensemble is founded, a voter counts with any disk, and any ensemble id is accepted.

    After the founding, `knows` accepts only the ensemble's own id, and 0 for an unknown ensemble.
    """
    membership = ruled_by(None, disk_id=55)
    assert membership.is_voter
    assert membership.counts(2, 999)
    assert not membership.counts(6, 106)
    assert membership.ensemble == 0
    assert membership.knows(1234)
    founded = ruled_by("majority")
    assert [founded.knows(ensemble) for ensemble in (7, 0, 8)] == [True, True, False]


@pytest.mark.rule("F6")
def test_a_replaced_disk_may_not_stand_for_election():
    """A replica whose disk is being replaced may not become a candidate with its old disk.

    Otherwise the old disk and the new disk could both use the same epoch. A voter that is only
    being removed may still be a candidate until the change is complete.
    """
    before = Configuration(7, b"", "majority", MEMBERS)
    replaced = attrs.evolve(MEMBERS[0], disk_id=99)
    for members, may_stand in (((replaced, *MEMBERS[1:]), False), (MEMBERS[1:], True)):
        now = attrs.evolve(before, members=members).after(before, 5)
        settings = NodeSettings(id=1, disk_id=101, members=MEMBERS, quorums="majority")
        assert Membership((now,), settings, leaving(now, is_committed=True)).may_stand == may_stand
