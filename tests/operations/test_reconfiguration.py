"""How the ensemble's next configuration is computed, on request or by the leader itself."""

import attrs
import pytest

from coord.base import jute
from coord.base.wire.requests import ASKS_FOR_SITES, AlterRequest, ReconfigRequest
from coord.core.consensus.configuration import Configuration, MemberRole
from coord.core.operations.ensemble import configuration_text
from coord.core.operations.reconfiguration import (
    WrongChangeError,
    is_readable,
    moved,
    next_configuration,
    promoted,
    readmitted,
    reported_settings,
    usual_election_port,
)
from coord.core.state.genesis import Settings
from coord.core.state.sites import Sites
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
    one = ("10.0.0.1:2888", "")
    two = ("10.0.0.2:2888", "")
    assert moved(THREE, {1: two}) is None
    member = moved(THREE, {1: two, 2: one}).member(1)
    assert (member.peer_address, member.client_address) == ("10.0.0.2:2888", "10.0.0.1:2181")


def test_a_retried_removal_is_forgiven_only_where_asked():
    assert changed(leaving="9", forgives=True).members == THREE.members
    with pytest.raises(WrongChangeError, match="replica 9"):
        changed(leaving="9")


def observers(count):
    return ",".join(f"server.{n}=h{n}:1:2:observer;3" for n in range(4, 4 + count))


@pytest.mark.parametrize(
    ("joining", "leaving", "reason"),
    [
        pytest.param(observers(98), "", "at most 100 members, not 101", id="too many"),
        ("ttl=yes", "", "must be true or false, not 'yes'"),
        ("access=shut", "", "must be open, warn or closed, not 'shut'"),
        ("access=closed,super_digest=", "", "cannot be removed while access is closed"),
        ("super_digest=ann:secret", "", "is not user:hash"),
        ("digest_algorithm=rot13", "", "digest_algorithm: the algorithm must be one of"),
        ("host4:2888", "", 'must be written as "server.N='),
        ("server.0=h:1:2;3", "", "from 1 to 255, not 0"),
        ("server.256=h:1:2;3", "", "from 1 to 255, not 256"),
        ("server.4=h:1:2", "", "names no client port"),
        ("server.4=h:1:2:witness;3", "", 'must be written as "host:port:port:role'),
        ("server.4=h:70000:2;3", "", "70000"),
        ("server.4=10.0.0.1:2888:2;3", "", "10.0.0.1:2888 is used twice"),
        ("server.4=h:1:2;10.0.0.1:2181", "", "10.0.0.1:2181 is used twice"),
        ("server.2.disk=new", "", "replica 2 does not follow"),
        ("quorums=simple L=1 R=1", "", "quorums = simple L=1 R=1: "),
        ("", "1,2,3", "no voter is left"),
        ("", "one", "to 255, not 'one'"),
        ("", "0001", "to 255, not '0001'"),
    ],
)
def test_an_impossible_change_is_refused_with_its_reason(joining, leaving, reason):
    with pytest.raises(WrongChangeError, match=reason):
        changed(joining, leaving)


def test_the_access_mode_must_stay_open_until_all_replicas_support_grants():
    older = Configuration.decode(configuration(attrs.evolve(SETTINGS, format_level=10)))
    with pytest.raises(WrongChangeError, match="upgrade every replica first"):
        changed("access=warn", now=older)
    assert changed("access=open", now=older).settings == older.settings
    assert jute.decode_all(Settings, changed("access=warn").settings).access == "warn"


def test_the_limits_of_ids_and_members_are_inclusive():
    assert len(changed(observers(97)).members) == 100
    assert changed("server.255=h:1:2;3").member(255).client_address == "h:3"


def test_a_member_that_names_no_client_port_keeps_its_own_and_its_disk():
    member = changed("server.2=h:1:2").member(2)
    assert member == attrs.evolve(THREE.member(2), peer_address="h:1")


def test_a_voter_with_a_new_disk_gets_its_vote_back_only_by_a_line_that_says_so():
    lines = ("server.2=h:1:2;3", "server.2.disk=new")
    assert [changed(line, disks={2: 7}).member(2).disk_id for line in lines] == [102, 7]


def test_only_a_complete_list_may_share_a_client_address():
    request = ReconfigRequest(None, None, "server.1=a:1:2;c:3,server.2=b:1:2;c:3", -1)
    members = next_configuration(THREE, request, {}).members
    assert [each.client_address for each in members] == ["c:3", "c:3"]


@pytest.mark.parametrize(
    ("joining", "leaving", "readable"),
    [
        (f"{FOURTH},ttl=true", "9", True),
        ("server.4=h:1", "", False),
        ("colour=red", "", False),
        ("server.4", "", False),
        ("", "one", False),
    ],
)
def test_syntax_is_judged_without_the_members(joining, leaving, readable):
    assert is_readable(ReconfigRequest(joining, leaving, None, -1)) == readable


def test_the_usual_election_port_is_always_a_port():
    assert [usual_election_port(port) for port in (2888, 64535, 64536)] == [3888, 65535, 63536]


def test_only_a_voter_is_readmitted():
    assert readmitted(changed(FOURTH), {4: 104}) is None


SITES = "server.1.site=fra,server.2.site=ams,leader_sites=fra,ams,leader_by_links=false"


def settings_in(ensemble):
    return jute.decode_all(Settings, ensemble.settings)


def test_setting_sites_changes_neither_the_quorums_nor_the_config_znode_text():
    named = changed(SITES)
    assert Sites.of(settings_in(named)) == Sites({1: "fra", 2: "ams"}, ("fra", "ams"), False)
    assert (named.members, named.quorums) == (THREE.members, THREE.quorums)
    assert configuration_text(named, 1, settings_in(named)) == configuration_text(
        THREE, 1, SETTINGS
    )
    undone = "server.1.site=,server.2.site=,leader_sites=,leader_by_links=true"
    assert changed(undone, now=named).settings == THREE.settings


def test_a_members_site_survives_an_address_change_and_is_dropped_on_removal():
    after = changed("server.2=other:2888:3888;2181", "1", now=changed(SITES))
    assert settings_in(after).site_of == {2: "ams"}


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("server.3.site=a access:open", "cannot name a site"),
        ("server.3.site=" + "a" * 64, "cannot name a site"),
        ("server.3.site=FRA", "differ only in case"),
        ("server.9.site=fra", "not a member"),
        ("leader_sites=far", "choose among ams, fra"),
        ("server.4=d:1:2:observer;3,server.4.site=lon,leader_sites=lon", "no voter is in site lon"),
        ("leader_by_links=no", "true or false"),
    ],
)
def test_reconfig_rejects_invalid_or_misspelled_site_settings(line, reason):
    with pytest.raises(WrongChangeError, match=reason):
        changed(line, now=changed(SITES))


@pytest.mark.parametrize("line", ["server.1.site=a", "leader_sites=a", "leader_by_links=false"])
def test_site_settings_are_rejected_below_format_level_13(line):
    now = Configuration.decode(configuration(attrs.evolve(SETTINGS, format_level=12)))
    with pytest.raises(WrongChangeError, match="Upgrade every replica"):
        changed(line, now=now)


def test_the_reconfig_reply_includes_sites_only_if_the_client_requests_them():
    named = changed(SITES)
    released = AlterRequest(ReconfigRequest(None, None, None, -1), is_trial=True)
    assert reported_settings(named, released) == b"SHA-1"
    _, line = reported_settings(named, attrs.evolve(released, asks=ASKS_FOR_SITES)).splitlines()
    assert Sites.decode(line) == Sites.of(settings_in(named))
