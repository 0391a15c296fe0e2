"""The access metrics, and which paths status pages show to a client without a login."""

from coord.base.wire.numbers import UserAction
from coord.core.status.admin_pages import page
from coord.core.status.status import Status
from coord.core.status.viewer import HIDDEN, Viewer
from tests.console.teams import TwoTeams
from tests.status.moments import answer_to


def test_an_anonymous_viewer_sees_only_paths_currently_granted_to_anyone():
    teams = TwoTeams()
    viewer = Viewer(teams.replica.machine)
    path = b"/teams/bank/lock"
    assert viewer.shown(path) == HIDDEN
    teams.change(UserAction.GRANT, "anyone", reads="/teams/bank")
    assert viewer.shown(path) == path
    paths = [each for _, some in Status(teams.replica).ephemerals() for each in some]
    assert sorted(each[:11] for each in paths) == [HIDDEN, b"/teams/bank"]


def test_the_metrics_name_users_and_subtrees_only_while_access_is_warn():
    def scraped():
        lines = page("/metrics", Status(teams.replica)).body.decode().splitlines()
        return [each for each in lines if each.startswith(("coord_access", "coord_unproven"))]

    teams = TwoTeams("warn")
    shop = teams.signed_in("shop:pw")
    teams.signed_in("shop:guess")
    shop.get("znode", path="/teams/bank/lock")
    assert scraped()[-1] == (
        'coord_access_ungranted_total{user="shop",subtree="/teams/bank",right="read"} 1'
    )
    teams.set_mode("closed")
    shop.get("znode", path="/teams/bank/lock")
    assert scraped() == [
        "coord_access_closed 1",
        "coord_access_refused_total 1",
        "coord_access_warned_total 1",
        "coord_unproven_logins_total 1",
    ]
    assert "zk_coord_access\tclosed\n" in answer_to("tell", Status(teams.replica))
