"""Which kind of quorum the functions of `consensus.checks` require, such as to elect or commit."""

from itertools import combinations

import attrs
import pytest

from coord.core.consensus import checks
from coord.core.consensus.configuration import (
    EnsembleMember,
    MemberRole,
)
from coord.core.consensus.membership import Membership
from coord.core.consensus.settings import NodeSettings
from tests.consensus.memberships import MEMBERS, SHAPES, disks, ruled_by


def test_a_founding_needs_the_promise_of_everybody():
    assert not checks.promise_suffices(ruled_by(None), disks(range(1, 5)))
    assert checks.promise_suffices(ruled_by(None), disks(range(1, 6)))
    assert not checks.promise_suffices(ruled_by(None), disks(range(6, 11)))


@pytest.mark.parametrize("quorums", SHAPES)
def test_every_check_uses_the_quorum_of_the_table_for_systems_of_any_shape(quorums):
    """For every subset of five voters, six functions of `checks` agree with the quorum system.

    For example, promises suffice exactly if they come from an election quorum.
    """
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


@pytest.mark.parametrize(
    "change", [{"id": 0}, {"id": 256}, {"disk_id": 0}, {"heartbeat_ms": 0}, {"election_ms": 0}]
)
def test_impossible_settings_are_refused(change):
    settings = NodeSettings(id=1, disk_id=1, members=MEMBERS, quorums="majority")
    with pytest.raises(ValueError, match="must be"):
        attrs.evolve(settings, **change)


@pytest.mark.rule("L2")
@pytest.mark.parametrize("missing", [1, 2, 3])
def test_the_first_entry_needs_every_voter(missing):
    members = tuple(EnsembleMember(n, n, MemberRole.VOTER, "", "") for n in (1, 2, 3))
    founders = Membership((), NodeSettings(id=1, disk_id=1, members=members, quorums="majority"))
    stored = {(n, n): 1 for n in (1, 2, 3)}
    assert checks.founding_suffices(founders, stored)
    del stored[missing, missing]
    assert not checks.founding_suffices(founders, stored)


@pytest.mark.rule("G2")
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
