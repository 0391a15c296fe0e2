"""The console shows each group of `coord failover` as its `status` does, if the user may."""

import pytest

from coord.base.wire.opcodes import OpCode
from coord.base.wire.requests import SetAclRequest
from coord.core.console.failovers import COPIES_MAX
from coord.programs.failover.rules.state import Election, Health, Phase, Report
from coord.programs.failover.znodes import STATE, encoded, member
from tests.console.queues import READER, QueueStage
from tests.console.teams import TwoTeams
from tests.console.visitors import BOBS

TERM = Election(Phase.PRIMARY, "a", 7, last_primary="a", candidates=("a", "b", "c"), floor=5)


@pytest.fixture
def stage():
    return QueueStage()


def found(stage, path, election, **reports):
    stage.create(path, election.primary.encode())
    stage.create(path + STATE, encoded(election))
    for name, report in reports.items():
        stage.create(path + member(name), encoded(report), flags=1)


def groups(visitor, **query):
    return visitor.told("locks", **query)["failovers"]


def protect(stage, path):
    stage.client.send(OpCode.SET_ACL, SetAclRequest(path, BOBS, -1))
    stage.wait(1)


def test_each_copy_has_its_state_and_what_keeps_it_from_being_promoted(stage):
    sick = Report(health=Health.SICK, why="--check fails")
    found(stage, "/db", TERM, a=Report("anna 1", position=2**60 + 1), b=Report(position=1), d=sick)
    (group,) = groups(stage.visitor)
    assert (group["primary"], group["token"], group["advice"]) == ("a", "7", "")
    assert [tuple(each.values()) for each in group["members"]] == [
        ("a", "primary", str(2**60 + 1), "anna", ""),
        ("b", "behind", "1", None, "it is far behind a"),
        ("c", "absent", None, None, "its sidecar is not connected"),
        ("d", "sick", None, None, "--check fails"),
    ]


def test_a_group_without_a_primary_is_found_and_comes_first(stage):
    found(stage, "/a", TERM, a=Report())
    found(stage, "/b", Election(candidates=()), a=Report())
    unused, _ = groups(stage.visitor)
    assert unused["advice"] == "name the first primary: coord failover switch /b --to NAME"
    assert [each["path"] for each in groups(stage.visitor, text=" /a/ ")] == ["/a"]
    assert groups(stage.visitor, kind="lease") == []


def test_a_group_whose_sidecars_are_all_dead_has_no_primary_and_comes_first(stage):
    found(stage, "/a", TERM, a=Report())
    found(stage, "/b", TERM)
    dead, _ = groups(stage.visitor)
    assert (dead["path"], dead["primary"], dead["token"]) == ("/b", None, None)


def test_a_group_that_began_after_the_search_stays_when_its_last_sidecar_has_gone(stage):
    assert groups(stage.visitor) == []
    found(stage, "/db", TERM)
    stage.leave(stage.join(READER, stage.create("/db/alive")))
    assert groups(stage.visitor)[0]["members"][0]["state"] == "unfenced"


def test_foreign_data_make_no_group_unless_sidecars_have_run_there(stage):
    stage.create("/q/state", b'{"leader": 1}')
    stage.create("/q/member-1", flags=1)
    stage.join("worker-", stage.create("/q/alive"))
    assert groups(stage.visitor) == []
    sidecar = stage.join(READER, "/q/alive")
    assert groups(stage.visitor)[0]["advice"].startswith("/q/state has foreign data")
    stage.leave(sidecar)
    assert groups(stage.visitor)[0]["advice"].startswith("/q/state has foreign data")


def test_a_name_that_is_no_unicode_does_not_break_the_page(stage):
    stage.create("/q/state", encoded(Election(Phase.PRIMARY, "\ud800", 7)))
    assert groups(stage.visitor)[0]["members"][0]["data"] == "\ud800"


def test_a_group_of_very_many_copies_is_shown_without_them(stage):
    names = tuple(map(str, range(COPIES_MAX)))
    found(stage, "/db", Election(Phase.PRIMARY, "a", 7, unfenced=names), a=Report())
    (group,) = groups(stage.visitor)
    assert (group["primary"], group["token"], group["members"]) == ("a", "7", [])
    assert group["advice"].endswith("coord failover status /db")


@pytest.mark.parametrize("protected", ["/q", "/q/db", "/q/db/state"])
def test_an_acl_hides_a_group_and_its_count(stage, protected):
    found(stage, "/q/db", TERM)
    protect(stage, protected)
    told = stage.visitor.told("locks")
    assert (told["failovers"], told["kinds"]["failover"]) == ([], 0)
    stage.visitor.authorization = b"digest bob:secret"
    assert len(groups(stage.visitor)) == 1


def test_a_report_that_may_not_be_read_is_not_shown_and_the_group_says_so(stage):
    found(stage, "/db", TERM, b=Report(health=Health.SICK, why="secret"))
    protect(stage, f"/db{member('b')}")
    (group,) = groups(stage.visitor)
    assert (group["has_unreadable"], "secret" in str(group)) == (True, False)


def test_a_team_sees_only_its_own_groups():
    teams = TwoTeams()
    for team in ("shop", "bank"):
        found(teams, f"/teams/{team}/db", TERM, a=Report())
    assert [each["path"] for each in groups(teams.signed_in("shop:pw"))] == ["/teams/shop/db"]


def test_the_lock_of_the_sidecars_is_no_lock_but_a_users_lock_of_that_name_is(stage):
    found(stage, "/db", TERM)
    stage.create("/q/state", b"{}")
    for parent in ("/db/alive", "/q/alive"):
        stage.create(parent)
        stage.join(READER, parent)
    told = stage.visitor.told("locks")
    assert [each["path"] for each in told["queues"]] == ["/q/alive"]
    assert (told["holders"], told["kinds"]["lock"]) == (1, 1)
    (session,) = stage.visitor.told("sessions")["sessions"]
    assert [each["path"] for each in session["places"]] == ["/q/alive"]
