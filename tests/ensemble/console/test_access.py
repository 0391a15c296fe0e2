"""With grants enforced, one team's data must not leak to other users.

The tests search the console, the four-letter words and the history for a marker, which is in the
names and values that the team writes. They iterate over the tables of routes, commands and words,
so they cover new entries too.
"""

import http.client
import json
import re
from base64 import b64encode
from contextlib import ExitStack
from urllib.parse import urlencode

import pytest
import trio
from kazoo.security import ACL, Id, make_digest_acl

from coord import client
from coord.base.wire.numbers import OpCode, UserAction
from coord.base.wire.requests import ReconfigRequest
from coord.core.console.pages import FILES
from coord.core.state.passwords import digest_id
from coord.core.status.admin_pages import COMMANDS, PLACES, SYNONYMS
from coord.core.status.four_letter_words import SLICED, WORDS
from coord.programs.admin_requests import alter
from coord.server.driver.admin.console_edits import ConsoleEdits
from tests.console.queues import QueueStage
from tests.console.teams import SUPER, user_change
from tests.ensemble.operating.admin_ports import AdminEnsemble
from tests.support.browser import CHROMIUM, chromium
from tests.support.commands import coord_here, start_coord
from tests.support.processes import wait_for
from tests.support.servers import kazoo

MARK = "mark3d"
"""Marks secret data. Its length is a multiple of 3, so repeats can be found in base64 too."""
THEIRS = f"/teams/{MARK}"
OURS = "/teams/shop"
PATHS = ["/", "/teams", OURS, f"{OURS}/..", "/zookeeper", THEIRS, f"{THEIRS}/{MARK}-config"]


class Teams(AdminEnsemble):
    def settings(self, replica):
        return super().settings(replica) | {
            "super_digest": digest_id(SUPER.encode()),
            "console_editors": ["*"],
            "console_history": str(self.folder / "kept"),
            "history": True,
        }

    def fetch(self, path, login="", body=None):
        headers = {"Content-Type": "application/json"}
        headers |= {"Authorization": f"digest {login}"} if login else {}
        connection = http.client.HTTPConnection("127.0.0.1", self.spare_ports[1], timeout=60)
        try:
            connection.request("POST" if body else "GET", path, body and json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, response.read().decode()
        finally:
            connection.close()

    def administer(self, *changes, mode=""):
        async def send():
            async with client.connect(self.hosts, auth=[("digest", SUPER)]) as zk:
                for change in changes:
                    await zk._requests.write(OpCode.CHANGE_USER, change)
                if mode:
                    await alter(zk, ReconfigRequest(f"access={mode}", None, None, -1))

        trio.run(send)

    def command_line(self, login, *words):
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("COORD_HOSTS", self.hosts)
            patch.setenv("COORD_AUTH", f"digest:{login}")
            return coord_here(*words)


def populate(zk, top, name):
    """Create test data below `top` that contain the team's `name`, so that tests can find leaks.

    The data are a value, a lock, a configuration reader's report, a watch and an ACL.
    """
    config = f"{top}/{name}-config"
    value = name.encode() * 3
    zk.create(config, value)
    zk.get(config, watch=lambda _event: None)
    zk.Lock(f"{top}/{name}-lock", name).acquire()
    zk.create(f"{config}.coord-readers/{name}", value, ephemeral=True, makepath=True)
    zk.set_acls(config, [ACL(31, Id("auth", "")), ACL(31, Id("world", "anyone"))])
    zk.create(f"{top}/{name}-hashed", acl=[make_digest_acl(name, "pw", all=True)])


@pytest.fixture(scope="module")
def teams(tmp_path_factory):
    with Teams(tmp_path_factory.mktemp("coord"), 1) as it, ExitStack() as stack:
        kept = it.folder / "kept"
        logins = {"COORD_HOSTS": it.hosts, "COORD_AUTH": f"digest:{SUPER}"}
        follower = stack.enter_context(start_coord("backup", "--follow", str(kept), **logins))
        stack.callback(follower.kill)
        wait_for(lambda: list(kept.glob("*.backup")), "the backup follows")
        added = [
            user_change(UserAction.ADD, f"{name}:pw", writes=f"/teams/{name}")
            for name in ("shop", MARK)
        ]
        it.administer(*added, mode="warn")
        for name in ("shop", MARK):
            zk = stack.enter_context(kazoo(it.hosts, auth_data=[("digest", f"{name}:pw")]))
            populate(zk, f"/teams/{name}", name)
        zk.exists(f"/{MARK}")
        assert MARK in it.fetch("/metrics")[1]
        it.administer(mode="closed")
        wait_for(lambda: MARK in it.fetch("/console/history", SUPER, {"path": PATHS[-1]})[1], "log")
        yield it


def leaks(answer, asked=""):
    """Return whether a response contains the secret marker, ignoring an echo of the request."""
    rest = answer.replace(asked, "") if MARK in asked else answer
    return MARK in rest or b64encode(MARK.encode()).decode() in rest


def pages_that_tell(teams, login):
    console = QueueStage().visitor.console
    pages = [
        *(place for place, _what in PLACES),
        *("/", "/ready"),
        *(f"/commands/{name}" for name in (*COMMANDS, *SYNONYMS)),
        *(f"/console{name}" for name in FILES),
    ]
    found = {each for each in pages if leaks(teams.fetch(each, login)[1])}
    for path in PATHS:
        for route in console._answers:
            status, answer = teams.fetch(f"/console{route}?{urlencode({'path': path})}", login)
            assert status < 500, answer
            found |= {f"/console{route}"} if leaks(answer, path) else set()
    return found


def test_the_leak_scan_detects_the_marked_data_when_run_as_super_user(teams):
    views = ("znode", "search", "locks", "readers", "sessions", "users")
    lists = ("dump", "wchc", "wchp", "watches", "watches_by_path")
    expected = {*(f"/console/{each}" for each in views), *(f"/commands/{each}" for each in lists)}
    # Ignore `top`, which names a team only if its latest sample includes that team's requests.
    assert pages_that_tell(teams, SUPER) - {"/console/top"} == expected


@pytest.mark.parametrize("login", ["", "shop:pw", "nobody:x"])
def test_no_console_page_leaks_znode_names_or_values_to_an_unauthorized_user(teams, login):
    assert pages_that_tell(teams, login) == set()


@pytest.mark.parametrize("word", [*WORDS, *SLICED])
def test_no_four_letter_word_leaks_a_znode_name(teams, word):
    answer = teams.ask(1, word)
    assert not leaks(answer)
    assert ("(no grant)" in answer) == (word in ("dump", "wchc", "wchp"))


@pytest.mark.parametrize("route", [*ConsoleEdits(None, None, None)._actions])
@pytest.mark.parametrize("login", ["shop:pw", "nobody:x"])
def test_an_unauthorized_post_gets_the_same_error_whether_or_not_the_znode_exists(
    teams, route, login
):
    answers = set()
    for path in ("/teams", THEIRS, PATHS[-1], "/teams/none/at-all"):
        for given in ({"data": ""}, {"zxid": "0x9"}):
            status, answer = teams.fetch(route, login, {"path": path, **given})
            answers.add((status, json.loads(answer)["error"].replace(path, "PATH")))
    [(status, error)] = answers
    assert status == 403
    assert "has no grant to" in error
    assert "coord user grant" not in error


def test_a_team_can_edit_its_subtree_and_history_records_a_verified_author(teams):
    edit = {"path": f"{OURS}/new/limit", "data": b64encode(b"7").decode()}
    assert teams.fetch("/console/create", "shop:pw", edit)[0] == 200

    def authors():
        events = json.loads(teams.fetch("/console/history", "shop:pw", edit)[1])["events"]
        return [each["users"] for each in events if "users" in each]

    assert wait_for(authors, "the backup has the create") == [["digest:shop"]]


@pytest.mark.parametrize("source", ["own", "followed"])
def test_history_records_znodes_created_by_a_grant_and_hides_them_from_other_teams(teams, source):
    where = ("--from", str(teams.folder / "kept")) if source == "followed" else ()
    done = teams.command_line(f"{MARK}:pw", "history", THEIRS, "--recursive", *where)
    lines = [each for each in done.stdout.splitlines() if " by " in each]
    assert f"{THEIRS}  version 0  created by digest:super from" in lines[0], done.stderr
    assert f"{PATHS[-1]}  version 0  created by digest:{MARK} from" in lines[1]
    for path in ("/", "/teams", THEIRS):
        refused = teams.command_line("shop:pw", "history", path, "--recursive")
        assert refused.returncode
        assert not leaks(refused.stdout + refused.stderr, path)


def test_an_export_warns_that_zookeeper_cannot_store_users_and_grants(teams, tmp_path):
    assert teams.command_line(SUPER, "backup", str(tmp_path / "file")).returncode == 0
    said = coord_here(
        "export", str(tmp_path / "file"), str(tmp_path / "out"), "--accept-loss"
    ).stdout
    assert "(users: 2, grants: 2)" in said
    assert "access is closed here" in said
    assert "digest:NAME:# match no password in ZooKeeper (znodes: 2, such as for " in said
    assert "only the password of that hash in ZooKeeper, not a user's later ones (znodes: 2" in said


def test_health_checks_and_status_neither_require_nor_verify_credentials(teams):
    before = teams.metrics(1)["zk_coord_unproven_logins_total"]
    for page in ("/health", "/ready", "/metrics"):
        assert [teams.fetch(page, login)[0] for login in ("", "shop:guess")] == [200, 200]
    assert teams.metrics(1)["zk_coord_unproven_logins_total"] == before
    assert coord_here("status", "--hosts", teams.hosts).returncode == 0


def sign_in(tab, login):
    tab.click("Sign in")
    for field, text in zip(("user", "password"), login.split(":"), strict=True):
        tab.fill(f"[name={field}]", text)
    tab.click("Sign in", "#user form")
    tab.shows("#user", "Sign out")


@pytest.mark.skipif(CHROMIUM is None, reason="chromium is not installed")
def test_in_a_browser_each_view_says_when_it_may_show_only_a_part(teams, tmp_path):
    def notice(view, text, picture):
        tab.run(f"location.hash = '{view}'")
        tab.shows(f".view.{view}", text)
        tab.check_layout(f"partial-{view}-{picture}")
        return "".join(tab.texts(".partial"))

    closed = "This page may show only a part. Access is closed"
    views = {"locks": "holder", "readers": "unknown", "sessions": "watch", "tree": "zookeeper"}
    with chromium(tmp_path) as tab, ExitStack() as stack:
        tab.open(f"http://127.0.0.1:{teams.spare_ports[1]}/console")
        for view, text in (views | dict.fromkeys(("locks", "readers"), "visible to you")).items():
            assert closed in notice(view, text, "visitor")
            assert not re.search(f"Nobody|No program|more session|{MARK}", tab.shows("main"))
        sign_in(tab, "shop:pw")
        for view, text in (views | {"top": "busiest"}).items():
            assert closed in notice(view, text, "team")
            assert not leaks(tab.shows("main"))
        stack.callback(teams.administer, mode="closed")
        teams.administer(mode="open")
        for view in ("locks", "readers", "tree"):
            assert "can hide" in notice(view, views[view], "open")
        stack.close()
        tab.click("Sign out shop")
        sign_in(tab, SUPER)
        for view, text in (views | {"top": "busiest"}).items():
            assert notice(view, text, "super") == ""
        assert tab.errors == []


@pytest.mark.skipif(CHROMIUM is None, reason="chromium is not installed")
def test_in_a_browser_a_team_finds_its_subtree_and_a_super_user_the_grants(teams, tmp_path):
    with chromium(tmp_path) as tab:
        tab.open(f"http://127.0.0.1:{teams.spare_ports[1]}/console#tree/")
        tab.shows(".card", "a visitor who has not signed in has no grant")
        sign_in(tab, "shop:pw")
        tab.shows(".children", "teams")
        tab.run("location.hash = 'tree/teams'")
        tab.shows(".children", "shop")
        assert tab.texts(".children a") == ["shop"]
        tab.check_layout("on-the-way")
        assert "Users" not in tab.texts("nav a")
        tab.click("Sign out shop")
        sign_in(tab, SUPER)
        tab.shows("nav", "Users")
        tab.run("location.hash = 'users'")
        tab.shows(".verdict", "2 users, 2 grants")
        assert tab.rows("main")[1][:2] == ["shop", OURS]
        tab.check_layout("users")
        assert tab.errors == []


@pytest.mark.parametrize("page", ["/console/timeline", "/console/none", "/commands/dump"])
def test_a_wrong_password_is_refused_at_each_page_that_takes_a_login(teams, page):
    status, answer = teams.fetch(page, f"{MARK}:guess")
    assert status == 401
    assert f"the password for {MARK} is wrong" in answer
