"""Which check uses which quorum, against the definitions of both."""

from itertools import combinations

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.consensus import checks
from coord.consensus.configuration import (
    Configuration,
    EnsembleMember,
    MemberRole,
    ensemble_number,
    has_replaced,
)
from coord.consensus.configuration_log import leaving
from coord.consensus.membership import Membership
from coord.consensus.settings import NodeSettings
from coord.quorums import QuorumError

VOTERS = tuple(EnsembleMember(n, 100 + n, MemberRole.VOTER, "p:1", "c:1") for n in range(1, 6))
MEMBERS = (*VOTERS, EnsembleMember(6, 106, MemberRole.OBSERVER, "p:1", "c:1"))


def disks(replicas):
    return {(replica, 100 + replica) for replica in replicas}


def ruled_by(quorums, disk_id=101, replica=1):
    """The membership of five voters and an observer; not founded yet without a quorum system."""
    settings = NodeSettings(id=replica, disk_id=disk_id, members=MEMBERS, quorums="majority")
    if quorums is None:
        return Membership((), settings)
    return Membership((Configuration(7, b"", quorums, MEMBERS),), settings)


def test_a_founding_needs_the_promise_of_everybody():
    assert not checks.promise_suffices(ruled_by(None), disks(range(1, 5)))
    assert checks.promise_suffices(ruled_by(None), disks(range(1, 6)))
    assert not checks.promise_suffices(ruled_by(None), disks(range(6, 11)))


SHAPES = [
    "replication=1*3+2*4",  # a grid beside which replica 5 only listens
    "grid [[1,2,3,4,5]]",
    "weighted 1=3 2=1 3=1 4=1 5=0 R=3",
    "hierarchical [1,2,3] [4,5]",
    "hierarchical [1,2] [3] [4,5] groups=2 members=1",
    "replication=(1+2)*(3+4+5) election=1*2*5+3*4*5+1*2*3*4",
    "simple L=2 R=4",
    "simple L=4 R=2",
]


@pytest.mark.parametrize("quorums", ["majority", "replication=1*2", *SHAPES])
@given(st.dictionaries(st.sampled_from([*sorted(disks(range(1, 8))), (2, 9)]), st.integers(-1, 4)))
def test_the_commit_index_is_the_highest_that_a_quorum_of_named_disks_has_stored(quorums, stored):
    membership, named = ruled_by(quorums), disks(range(1, 6))

    def is_committed(index):
        voters = {disk[0] for disk in named if stored.get(disk, -1) >= index}
        return membership.system.is_replication_quorum(voters)

    expected = max(filter(is_committed, range(5)), default=-1)
    assert checks.commit_reaches(membership, stored) == expected


@pytest.mark.parametrize("quorums", SHAPES)
def test_every_check_is_what_the_table_says_for_quorums_of_any_shape(quorums):
    """Against the definitions, over all sets of voters; nothing about sizes is assumed."""
    membership = ruled_by(quorums)
    everything = [set(chosen) for size in range(6) for chosen in combinations(range(1, 6), size)]
    system = membership.system
    elects = [chosen for chosen in everything if system.is_election_quorum(chosen)]
    replicates = [chosen for chosen in everything if system.is_replication_quorum(chosen)]
    assert all(one & other for one in elects for other in replicates)
    for chosen in everything:
        voters, more = disks(chosen), disks({*chosen, 6, 7})
        positions = dict.fromkeys(more, 9)
        elected, replicated = chosen in elects, chosen in replicates
        meets_elections = all(chosen & quorum for quorum in elects)
        meets_replications = all(chosen & quorum for quorum in replicates)
        assert checks.promise_suffices(membership, voters) == elected
        assert checks.promise_suffices(membership, more) == elected
        assert checks.keeps_leading(membership, more) == replicated
        assert checks.synchronisation_suffices(membership, positions, 9) == replicated
        assert (checks.commit_reaches(membership, positions) == 9) == replicated
        assert (checks.read_confirmation_reaches(membership, positions) == 9) == meets_elections
        assert checks.discard_suffices(membership, more) == meets_replications
        assert checks.discard_suffices(membership, voters) == meets_replications


def test_a_voter_counts_only_with_the_disk_it_was_admitted_with():
    membership = ruled_by("majority")
    assert membership.counts(2, 102)
    assert not membership.counts(2, 999)
    assert not membership.counts(6, 106)  # an observer
    assert not membership.counts(7, 107)  # a stranger
    assert membership.is_voter
    assert not ruled_by("majority", disk_id=999).is_voter
    assert not ruled_by("majority", disk_id=106, replica=6).is_voter


def test_before_the_founding_voters_count_with_any_disk_and_any_ensemble_is_known():
    """Later another ensemble's messages are told apart."""
    membership = ruled_by(None, disk_id=55)
    assert membership.is_voter
    assert membership.counts(2, 999)
    assert not membership.counts(6, 106)
    assert membership.ensemble == 0
    assert membership.knows(1234)
    founded = ruled_by("majority")
    assert [founded.knows(ensemble) for ensemble in (7, 0, 8)] == [True, True, False]


def test_a_log_that_names_an_unsafe_system_is_not_followed():
    """4 and 3, which are right for six, are wrong for seven."""
    members = tuple(attrs.evolve(MEMBERS[0], id=number) for number in range(1, 8))
    settings = NodeSettings(id=1, disk_id=101, members=members, quorums="majority")
    Membership((Configuration(7, b"", "simple L=4 R=3", members[:6]),), settings)
    with pytest.raises(QuorumError, match="share no voter"):
        Membership((Configuration(7, b"", "simple L=4 R=3", members),), settings)


@pytest.mark.parametrize(
    "change", [{"id": 0}, {"id": 256}, {"disk_id": 0}, {"heartbeat_ms": 0}, {"election_ms": 0}]
)
def test_settings_that_cannot_be_are_refused(change):
    settings = NodeSettings(id=1, disk_id=1, members=MEMBERS, quorums="majority")
    with pytest.raises(ValueError, match="must be"):
        attrs.evolve(settings, **change)


def test_a_disk_in_whose_place_another_one_is_stands_no_more():
    """Both would use the same epochs; who is only removed may stand until the change is over."""
    before = Configuration(7, b"", "majority", MEMBERS)
    replaced = attrs.evolve(MEMBERS[0], disk_id=99)
    for members, may_stand in (((replaced, *MEMBERS[1:]), False), (MEMBERS[1:], True)):
        now = attrs.evolve(before, members=members).after(before, 5)
        settings = NodeSettings(id=1, disk_id=101, members=MEMBERS, quorums="majority")
        assert Membership((now,), settings, leaving(now, is_committed=True)).may_stand == may_stand


@pytest.mark.parametrize("missing", [1, 2, 3])
def test_the_first_entry_needs_every_voter(missing):
    members = tuple(EnsembleMember(n, n, MemberRole.VOTER, "", "") for n in (1, 2, 3))
    founders = Membership((), NodeSettings(id=1, disk_id=1, members=members, quorums="majority"))
    stored = {(n, n): 1 for n in (1, 2, 3)}
    assert checks.founding_suffices(founders, stored)
    del stored[missing, missing]
    assert not checks.founding_suffices(founders, stored)


def test_only_an_ensemble_with_the_state_of_another_replaces_it_whatever_the_clock_says():
    old = ensemble_number(5000, chance=9)
    restored = ensemble_number(4000, chance=1, before=old)
    assert has_replaced(restored, old)
    assert not has_replaced(old, restored)
    assert not has_replaced(ensemble_number(6000, chance=1), old)


@pytest.mark.parametrize(
    "check",
    [
        lambda rules, voters: checks.has_room(rules, set(voters)),
        lambda rules, voters: checks.discard_suffices(rules, disks(voters)),
        lambda rules, voters: checks.promise_suffices(rules, disks(voters)),
        lambda rules, voters: checks.commit_reaches(rules, dict.fromkeys(disks(voters), 9)),
        lambda rules, voters: checks.read_confirmation_reaches(
            rules, dict.fromkeys(disks(voters), 9)
        ),
    ],
    ids=["room", "discard", "promise", "commit", "read"],
)
def test_during_a_change_a_check_holds_only_as_far_as_in_both_configurations(check):
    sides = [ruled_by(quorums) for quorums in ("simple L=2 R=4", "simple L=4 R=2")]
    settings = NodeSettings(id=1, disk_id=101, members=MEMBERS, quorums="majority")
    for old, new in sides, sides[::-1]:
        both = Membership((*old.in_force, *new.in_force), settings)
        for voters in (1,), (1, 2, 3), (1, 2, 3, 4):
            assert check(both, voters) == min(check(old, voters), check(new, voters))


def test_a_change_of_the_quorums_alone_is_joint_and_one_of_the_settings_is_not():
    before = Configuration(7, b"", "majority", MEMBERS)
    assert attrs.evolve(before, quorums="simple L=4 R=2").after(before, 5).is_joint
    assert not attrs.evolve(before, settings=b"new").after(before, 5).is_joint
