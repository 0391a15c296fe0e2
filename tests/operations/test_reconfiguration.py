"""The next configuration, from a request or from what the leader sees."""

import attrs
import pytest

from coord import jute
from coord.consensus.configuration import Configuration, MemberRole
from coord.operations.reconfiguration import (
    WrongChangeError,
    moved,
    next_configuration,
    promoted,
    readmitted,
)
from coord.state.genesis import Settings
from coord.wire.requests import ReconfigRequest
from tests.operations.server import SETTINGS, configuration

THREE = Configuration.decode(configuration())
FOURTH = "server.4=10.0.0.4:2888:4000;2181"


def changed(joining="", leaving="", now=THREE, disks=(), **options):
    request = ReconfigRequest(joining, leaving, None, -1)
    return next_configuration(now, request, dict(disks), **options)


@pytest.mark.parametrize(("level", "ports"), [(1, {}), (7, {4: 4000})])
def test_an_unusual_election_port_is_stored_from_level_7_on(level, ports):
    now = Configuration.decode(configuration(attrs.evolve(SETTINGS, format_level=level)))
    assert jute.decode_all(Settings, changed(FOURTH, now=now).settings).election_port_of == ports


def test_a_learner_votes_once_it_has_caught_up_and_the_quorums_have_room():
    assert changed(FOURTH, disks={4: 104}).member(4).role == MemberRole.VOTER
    joined = changed(FOURTH)
    assert promoted(joined, {1: 101}) is None
    assert promoted(attrs.evolve(joined, quorums="simple L=2 R=2"), {4: 104}) is None
    voter = promoted(joined, {4: 104}).member(4)
    assert (voter.role, voter.disk_id) == (MemberRole.VOTER, 104)


def test_voters_with_new_disks_are_readmitted_one_at_a_time():
    assert readmitted(THREE, {1: 101}) is None
    assert [each.disk_id for each in readmitted(THREE, {2: 7, 3: 8}).members] == [101, 7, 103]


def test_members_may_swap_addresses_but_not_share_one():
    one, two = ("10.0.0.1:2888", ""), ("10.0.0.2:2888", "")
    assert moved(THREE, {1: two}) is None
    member = moved(THREE, {1: two, 2: one}).member(1)
    assert (member.peer_address, member.client_address) == ("10.0.0.2:2888", "10.0.0.1:2181")


def test_a_retried_removal_is_forgiven_only_where_asked():
    assert changed(leaving="9", forgives=True).members == THREE.members
    with pytest.raises(WrongChangeError, match="replica 9"):
        changed(leaving="9")
