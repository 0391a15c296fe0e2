"""What the console shows to users with different grants, mostly while grants are enforced.

A grant is a user's right to read or write a subtree.
"""

import pytest

from coord.base.wire.numbers import OpCode, UserAction
from coord.base.wire.records import Acl, Id
from coord.base.wire.requests import CreateRequest
from coord.core.console import search, sessions
from coord.core.console.editing import EditingRules, missing
from coord.core.state.passwords import digest_id
from coord.core.state.record import OPEN_ACL
from tests.console.queues import HEX, QueueStage
from tests.console.teams import SUPER, TwoTeams, children, data
from tests.console.visitors import Visitor

pytestmark = pytest.mark.short


@pytest.fixture
def teams():
    return TwoTeams()


@pytest.fixture
def shop(teams):
    return teams.signed_in("shop:pw")


def test_a_user_browsing_from_the_root_sees_only_children_that_lead_to_its_grants(teams, shop):
    assert children(shop, "/") == ["common", "teams", "zookeeper"]
    assert children(shop, "/teams") == ["shop"]
    assert children(shop, "/zookeeper") == ["config"]
    assert data(shop, "/teams/shop/lock") == b"shop"
    assert children(teams.visitor, "/") == ["zookeeper"]
    assert children(teams.signed_in(SUPER), "/teams") == ["bank", "shop"]


def test_an_ancestor_of_a_granted_path_is_shown_without_data_acl_or_other_children(shop):
    told = shop.told("znode", path="/teams")
    assert told["is_on_the_way"]
    assert told.keys().isdisjoint({"data", "acl", "stat"})
    assert shop.told("znode", path="/teams/shop")["siblings"] is None


@pytest.mark.parametrize("route", ["znode", "search"])
def test_a_path_without_a_grant_gives_the_same_403_whether_or_not_the_znode_exists(shop, route):
    for path in ("/teams/bank/lock", "/teams/none/lock", "/none/at/all"):
        status, answer = shop.get(route, path=path)
        assert (status, answer["error"]) == (
            403,
            f"shop has no grant to read {path}: check the path, or ask a super user for that right",
        )


def test_a_search_from_the_root_visits_only_znodes_visible_to_the_user_even_when_paginated(
    shop, monkeypatch
):
    whole = shop.told("search", path="/", text="")
    assert whole["looked_at"] == len(whole["found"]) == 7
    assert shop.told("search", path="/", text="lock")["found"][0] == "/teams/shop/lock"
    monkeypatch.setattr(search.TreeSearch, "found_max", 1)
    found = []
    after = ""
    for _ in whole["found"]:
        part = shop.told("search", path="/", text="", after=after)
        found = found + part["found"]
        after = part["after"]
    assert found == whole["found"]


def test_a_team_sees_and_counts_only_its_own_locks_and_leases(teams, shop):
    for team in ("shop", "bank"):
        teams.create(f"/teams/{team}/lease", f"term-{HEX}".encode())
        teams.create(f"/teams/{team}/lease/term-{HEX}", b"600\nhost")
    assert teams.signed_in(SUPER).told("locks")["holders"] == 4
    told = shop.told("locks")
    assert [each["path"] for each in told["queues"]] == ["/teams/shop/lease", "/teams/shop/lock"]
    assert (told["holders"], told["more"]) == (2, 0)
    assert shop.told("locks", text="bank")["matching"] == 0


def test_the_cached_session_list_is_not_reused_for_a_visitor_with_different_grants(teams, shop):
    def held(visitor):
        return [p["path"] for s in visitor.told("sessions")["sessions"] for p in s["places"]]

    times = iter(range(0, 10**6, 100))
    # Make each scan appear to take time, because its result is cached for a multiple of that time.
    teams.visitor.console._possessions._now_ms = lambda: next(times)
    assert len(held(teams.signed_in(SUPER))) == 2
    assert held(teams.visitor) == []
    assert held(shop) == ["/teams/shop/lock"]
    teams.change(UserAction.REVOKE, "shop", writes="/teams/shop")
    assert held(shop) == []


def test_hidden_sessions_of_other_users_do_not_count_toward_the_session_lists_limit(
    teams, shop, monkeypatch
):
    monkeypatch.setattr(sessions, "ROWS_ALONE", 1)
    assert len(shop.told("sessions")["sessions"]) == 1


def test_a_password_stops_working_as_soon_as_it_is_dropped(teams, shop):
    teams.change(UserAction.ADD_PASSWORD, "shop:new")
    assert data(shop, "/teams/shop/lock") == b"shop"
    teams.change(UserAction.DROP_OLD_PASSWORDS, "shop")
    assert shop.get("znode", path="/teams/shop/lock")[0] == 403
    assert data(teams.signed_in("shop:new"), "/teams/shop/lock") == b"shop"


def test_acls_still_apply_within_a_granted_subtree_and_match_users_by_name(teams, shop):
    for name in ("shop", "bank"):
        acl = (Acl(31, Id("digest", digest_id(f"{name}:older".encode()))),)
        teams.client.send(OpCode.CREATE, CreateRequest(f"/common/{name}", b"", acl, 0))
    teams.ensemble.run(20)
    assert [shop.get("znode", path=f"/common/{name}")[0] for name in ("shop", "bank")] == [200, 403]


@pytest.mark.parametrize(("mode", "warned"), [("open", 0), ("warn", 1)])
def test_anonymous_visitors_see_everything_in_open_and_warn_mode_and_warn_mode_counts_it(
    mode, warned
):
    teams = TwoTeams(mode)
    assert children(teams.visitor, "/") == ["common", "q", "teams", "zookeeper"]
    assert data(teams.visitor, "/teams/bank/lock") == b"bank"
    assert teams.visitor.told("locks")["holders"] == 2
    assert teams.replica.machine.refusals.warned == warned


@pytest.mark.parametrize("mode", ["open", "closed"])
def test_only_a_super_user_can_list_users_and_the_list_has_no_password_hashes(mode):
    teams = TwoTeams(mode)
    told = teams.signed_in(SUPER).told("users")
    assert (told["access"], told["has_users"]) == (mode, True)
    bank = {"name": "bank", "passwords": 1, "reads": ["/common"], "writes": ["/teams/bank"]}
    assert told["users"][0] == bank
    for visitor in (teams.visitor, teams.signed_in("shop:pw")):
        status, answer = visitor.get("users")
        assert (status, answer.keys() & {"users", "has_users"}) == (403, set())


@pytest.mark.parametrize("editor", ["digest:shop", f"digest:{digest_id(b'shop:older')}"])
def test_a_user_named_in_console_editors_may_edit_only_with_the_correct_password(editor):
    teams = TwoTeams("open")
    teams.visitor.console.rules = EditingRules((editor,))
    logins = ("shop:pw", "shop:guess", "bank:pw")
    assert [teams.signed_in(each).told("timeline")["may_edit"] for each in logins] == [1, 0, 0]


def test_the_deleted_root_of_a_granted_subtree_is_recreated_with_an_open_acl(teams, shop):
    teams.leave("/common")
    tree = shop.console.tree(shop.authorization)
    assert missing(tree, b"/common/a") == ([b"/common", b"/common/a"], OPEN_ACL)


@pytest.mark.parametrize(
    ("mode", "limit"), [("closed", "grants"), ("warn", "acls"), ("open", "acls")]
)
def test_each_view_names_what_may_limit_it_for_all_but_a_super_user(teams, shop, mode, limit):
    teams.set_mode(mode)
    visitors = teams.visitor, shop, teams.signed_in(SUPER)
    for route in ("znode", "search", "locks", "readers", "sessions"):
        assert [each.told(route)["limited_by"] for each in visitors] == [limit, limit, None]


@pytest.mark.parametrize("route", ["locks", "readers"])
def test_a_visitor_gets_the_same_answer_whether_or_not_anything_is_hidden(teams, route):
    teams.create("/teams/bank/app.coord-readers")
    teams.join("web-", "/teams/bank/app.coord-readers")
    empty = QueueStage()
    empty.ensemble[1].replica.machine.access.set_mode("closed")
    assert teams.visitor.told(route) == empty.visitor.told(route)


@pytest.mark.parametrize(
    ("login", "verdict"),
    [
        *((login, "verified") for login in ("shop:pw", SUPER, "ann:secret")),
        *((login, "wrong") for login in ("shop:guess", "super:guess", "ann:guess")),
        ("nobody:pw", "unknown"),
    ],
)
def test_each_answer_has_the_verdict_on_its_login(login, verdict):
    visitor = TwoTeams("open").signed_in(login)
    visitor.console.rules = EditingRules((f"digest:{digest_id(b'ann:secret')}",))
    assert visitor.told("login")["login"] == visitor.told("timeline")["login"] == verdict


def test_an_ensemble_without_users_refuses_no_unknown_name():
    assert (
        Visitor(QueueStage().visitor.console, b"digest a:b").told("login")["login"] == "unchecked"
    )
