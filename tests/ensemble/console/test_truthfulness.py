"""In a real browser, the console shows nothing that it must not, and does not mislead.

The tests share one browser, and three replicas in three sites whose access is closed.
"""

import json
import re
import time
from contextlib import ExitStack
from datetime import datetime

import pytest
import trio
from kazoo.security import make_acl, make_digest_acl

from coord import client
from coord.base.wire.numbers import OpCode, UserAction
from coord.core.state.passwords import digest_id
from tests.console.teams import SUPER, user_change
from tests.ensemble.console.editable_ensemble import EditableEnsemble
from tests.support.browser import CHROMIUM, chromium
from tests.support.commands import CONSOLE_OFFSET, coord_here, dev_port, start_coord
from tests.support.processes import wait_for
from tests.support.servers import kazoo

pytestmark = pytest.mark.skipif(CHROMIUM is None, reason="chromium is not installed")
WITHOUT_HISTORY = 3
IS_FADED = """((it) => {
    while (it && getComputedStyle(it).opacity === "1") it = it.parentElement;
    return it !== null;
})(document.querySelector(%r))"""


class Sites(EditableEnsemble):
    def settings(self, replica):
        return super().settings(replica) | {
            "access": "closed",
            "super_digest": digest_id(SUPER.encode()),
            "console_editors": ["*"],
            "history": replica != WITHOUT_HISTORY,
        }

    def command(self, replica):
        words = super().command(replica)
        file = self.folder / str(replica) / "coord.toml"
        file.write_text(re.sub(r"\]\]\nid = (\d)", r'\g<0>\nsite = "s\1"', file.read_text()))
        return words

    def change_user(self, *arguments, **paths):
        async def send():
            async with client.connect(self.hosts, auth=[("digest", SUPER)]) as zk:
                await zk._requests.write(OpCode.CHANGE_USER, user_change(*arguments, **paths))

        trio.run(send)
        self.agree()

    def forget(self, path):
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("COORD_AUTH", f"digest:{SUPER}")
            done = coord_here("history", "forget", path, "--yes", "--hosts", self.hosts)
        assert done.returncode == 0, done.stderr


@pytest.fixture(scope="module")
def ensemble(tmp_path_factory):
    with Sites(tmp_path_factory.mktemp("coord"), 3, tick_ms=10_000, election_ms="5s") as it:
        it.change_user(UserAction.ADD, "shop:pw", writes="/shop")
        it.change_user(UserAction.ADD, "audit:pw", reads="/shop")
        yield it


@pytest.fixture(scope="module")
def browser(tmp_path_factory):
    with chromium(tmp_path_factory.mktemp("profile")) as it:
        yield it


@pytest.fixture
def tab(browser):
    browser.call("Page.resetNavigationHistory")  # a full history may drop its newest entries
    yield browser
    browser.leave()
    errors, browser.errors = browser.errors, []
    assert errors == []


@pytest.fixture
def zk(ensemble):
    with kazoo(ensemble.hosts_of([ensemble.leader()]), auth_data=[("digest", "shop:pw")]) as it:
        yield it


def submit_login(tab, login):
    if not tab.texts("#user form"):
        tab.click("Sign in")
    for field, text in zip(("user", "password"), login.split(":"), strict=True):
        tab.fill(f"[name={field}]", text)
    tab.click("Sign in", "#user form")


def visit(tab, url, login="shop:pw"):
    tab.open(url)
    submit_login(tab, login)
    tab.shows("#user", "Sign out")


def everything(tab):
    """Return all that the page holds, visible or not: its address, its elements and its fields."""
    fields = "[...document.querySelectorAll('input, textarea')].map((it) => it.value)"
    return tab.run(f"[location.href, document.documentElement.outerHTML, ...{fields}].join()")


# ----------------------------------------------------------------------------- signing in and out


def test_signing_out_leaves_nothing_of_the_user_even_while_the_replica_is_down(ensemble, tab, zk):
    own = ensemble.followers()[0]
    zk.Lock("/shop/private/payroll").acquire()
    ensemble.agree()
    visit(tab, ensemble.console(own, "tree/shop/private"))
    tab.shows(".children", "payroll")
    tab.run("location.hash = 'tree/'")
    tab.shows(".children", "shop")
    tab.fill("[role=search] input", "payroll")
    tab.click("Search")
    tab.shows("main a", "/shop/private/payroll")
    tab.run("location.hash = 'locks?text=payroll'")
    tab.shows(".locks", "/shop/private/payroll")
    tab.run("location.hash = 'locks?text=private'")
    tab.shows(".locks", "/shop/private/payroll")
    ensemble.kill(own)
    try:
        tab.click("Sign out shop")
        assert not re.search("private|payroll|shop", everything(tab))
    finally:
        ensemble.start()
    for text in ("visible to you", "zookeeper", "zookeeper"):
        tab.run("""new Promise((done) => {
            addEventListener("hashchange", done, { once: true });
            history.back();
        }).then(() => {})""")
        tab.shows("main", text)
        assert not re.search("private|payroll|shop", everything(tab))


def test_a_reload_says_that_it_has_signed_the_user_out_and_keeps_the_place(ensemble, tab):
    visit(tab, ensemble.console(1, "tree/shop"))
    tab.call("Page.reload")
    tab.shows("header [role=alert]", "You were signed out, because the page was loaded again")
    tab.check_layout("reloaded")
    assert tab.run("location.hash") == "#tree/shop"


@pytest.mark.parametrize("reloads", [False, True])
def test_after_signing_out_no_earlier_page_of_the_tab_shows_a_filter(ensemble, tab, reloads):
    visit(tab, ensemble.console(1, "locks"))
    tab.type("[type=search]", "payroll")
    if reloads:
        tab.run("location.hash = 'sessions'; location.hash = 'top'")
        tab.call("Page.reload")
        tab.shows("#user", "Sign in")
    else:
        visit(tab, ensemble.console(1, "top"))
        tab.click("Sign out shop")
    history = tab.call("Page.getNavigationHistory")
    earlier = history["entries"][history["currentIndex"] - 2]
    assert "payroll" in earlier["url"]
    tab.call("Page.navigateToHistoryEntry", entryId=earlier["id"])
    tab.shows(".locks", "visible to you")
    assert "payroll" not in everything(tab)


def test_the_form_opens_on_the_screen_and_closes_on_escape_or_a_click_outside(ensemble, tab):
    is_inside = """((box) => box.left >= 0 && box.right <= innerWidth)
        (document.querySelector("#user form").getBoundingClientRect())"""
    tab.open(ensemble.console(1))
    tab.shows("#state", "serves")
    for close in (tab.press_escape, lambda: tab.point_at(5, 500)):
        if not tab.texts("#user form"):
            tab.click("Sign in")
        for width in (*range(320, 1000, 20), 1280):
            size = {"width": width, "height": 800, "deviceScaleFactor": 1, "mobile": False}
            tab.call("Emulation.setDeviceMetricsOverride", **size)
            assert tab.run(is_inside), width
        close()
        assert tab.texts("#user form") == []


def test_a_user_sees_the_request_count_of_its_own_sessions_only(ensemble, tab, zk):
    def requests_seen_by(login):
        visit(tab, ensemble.console(1, "sessions"), login)
        tab.shows(".sessions tbody", "counted")
        column = tab.texts(".sessions thead th").index("Requests")
        [row] = [it for it in tab.rows(".sessions") if f"0x{zk.client_id[0]:x}" in it[0]]
        return row[column]

    zk.create("/shop/counted", ephemeral=True)
    ensemble.agree()
    assert requests_seen_by("audit:pw") == "\u2013"
    wait_for(lambda: requests_seen_by("shop:pw").isdigit(), "the owner sees the count")


@pytest.mark.parametrize("login", ["audit:guess", "nobody:pw"])
def test_a_refused_login_is_explained_beside_the_form_and_sent_only_once(ensemble, tab, login):
    def failed_logins():
        return int(ensemble.metrics(1)["zk_coord_unproven_logins_total"])

    before = failed_logins()
    tab.open(ensemble.console(1, "tree/"))
    submit_login(tab, login)
    assert "ask a super user" in tab.shows("#user form [role=alert]")
    tab.run("location.hash = 'locks'")
    tab.shows(".locks", "visible to you")
    assert not re.search("Sign out|`", tab.shows("body"))
    assert failed_logins() == before + 1
    tab.check_layout(f"refused-{login.partition(':')[0]}")


def test_a_login_that_is_no_users_can_be_used_for_acls_and_is_marked(ensemble, tab):
    tab.open(ensemble.console(1, "tree/"))
    submit_login(tab, "bob:his")
    tab.click("Use this login for ACLs only")
    assert tab.shows("#user", "Sign out bob").startswith("not verified")


def test_a_user_who_is_removed_is_signed_out(ensemble, tab):
    ensemble.change_user(UserAction.ADD, "leaver:pw", reads="/shop")
    visit(tab, ensemble.console(1, "tree/shop"), "leaver:pw")
    tab.shows("h2.path", "/shop")
    ensemble.change_user(UserAction.REMOVE, "leaver")
    tab.shows("#user form [role=alert]", "You were signed out")
    assert not re.search("shop|leaver", everything(tab))


def test_only_the_edits_that_grants_and_acls_allow_are_offered(ensemble, tab, zk):
    def offered(path):
        tab.run(f"location.hash = 'tree{path}'")
        tab.shows(".heading", path)
        return tab.texts(".heading button")

    zk.create("/shop/open")
    zk.create("/shop/frozen", acl=[make_acl("world", "anyone", read=True)])
    ensemble.agree()
    visit(tab, ensemble.console(1), "audit:pw")
    assert offered("/shop/open") == offered("/shop/missing") == ["History"]
    visit(tab, ensemble.console(1))
    assert offered("/shop/open") == ["Edit", "New child", "History", "Delete"]
    assert offered("/shop/frozen") == ["History", "Delete"]
    assert offered("/shop/missing") == ["Create", "History"]


# ---------------------------------------------------------------------------------------- history


def history(tab):
    tab.click("History")
    return tab.shows("dialog:has(.versions)")


@pytest.mark.parametrize("replica", [1, WITHOUT_HISTORY])
def test_the_replicas_history_is_shown_without_what_was_forgotten(ensemble, tab, zk, replica):
    path = zk.create(f"/shop/key{replica}", b"hunter2")
    ensemble.agree()
    visit(tab, ensemble.console(replica, f"tree{path}"))
    tab.shows("pre", "hunter2")
    zk.set(path, b"replaced")
    assert "- hunter2+ replaced" in history(tab)
    tab.click("Close")
    ensemble.forget(path)
    zk.set(path, b"newest")
    zk.set(path, b"newest")
    assert "- replaced+ newest" in history(tab)
    assert tab.texts("dialog li button") == ["Revert to this"] * 2
    tab.check_layout("forgotten")
    assert "hunter2" not in everything(tab)


def test_the_tree_drops_the_last_value_that_it_shows_once_that_is_forgotten(ensemble, tab, zk):
    path = zk.create("/shop/watched", b"hunter2")
    ensemble.agree()
    visit(tab, ensemble.console(1, f"tree{path}"))
    tab.shows("pre", "hunter2")
    zk.set(path, b"replaced")
    tab.shows("pre del", "hunter2")
    ensemble.forget(path)
    wait_for(lambda: "hunter2" not in everything(tab), "the old value is gone")


def test_another_replica_gives_a_user_none_of_the_rights_of_the_consoles_host(ensemble, tab, zk):
    acl = [make_acl("ip", "127.0.0.1", all=True), make_digest_acl("bob", "his", all=True)]
    path = zk.create("/shop/local", b"for this host", acl)
    zk.delete(path)
    visit(tab, ensemble.console(WITHOUT_HISTORY, f"tree{path}"))
    tab.click("History")
    tab.shows("dialog [role=alert]", "does not let this user read it")


def test_a_backup_that_has_stopped_obeys_a_later_forget_and_says_where_it_ends(tmp_path, tab):
    class BackedUp(Sites):
        def settings(self, replica):
            return super().settings(replica) | {"history": False, "access": "open"}

    kept = tmp_path / "kept"
    with BackedUp(tmp_path, 1) as alone, kazoo(alone.hosts) as zk, ExitStack() as stack:
        options = ("--follow", str(kept), "--hosts", alone.hosts)
        follower = stack.enter_context(
            start_coord("backup", *options, COORD_AUTH=f"digest:{SUPER}")
        )
        stack.callback(follower.kill)
        wait_for(lambda: list(kept.glob("*.backup")), "it follows")
        zk.create("/key", b"hunter2")
        wait_for(lambda: any(b"hunter2" in it.read_bytes() for it in kept.glob("*.log")), "kept")
        stack.close()
        zk.set("/key", b"replaced")
        alone.forget("/key")
        tab.open(alone.console(1, "tree/key"))
        shown = history(tab)
        assert "hunter2" not in shown
        assert re.search("backup, which ends at 2.*The znode has changed since", shown)
        tab.check_layout("stopped-backup")


def test_coord_dev_has_a_history_and_once_it_ends_no_other_console_to_advise(tab):
    port = dev_port(3)
    with start_coord("dev", f"--port={port}") as dev:
        assert any("Ctrl-C" in line for line in dev.stdout)
        with kazoo(f"127.0.0.1:{port}") as zk:
            zk.create("/a", b"first")
        tab.open(f"http://127.0.0.1:{port + CONSOLE_OFFSET}/console#tree/a")
        assert "+ first" in history(tab)
        dev.terminate()
    assert "another replica" not in tab.shows("#old", "does not answer")
    tab.click("Close")
    tab.click("Edit")
    assert "another replica" not in tab.shows("dialog [role=alert]", "does not answer")
    assert "Loading" not in tab.shows("dialog")
    for view in ("locks", "simulator"):
        tab.run(f"location.hash = '{view}'")
        assert not re.search("Loading|Counting", tab.shows(f".{view}", "does not answer"))


# ------------------------------------------------------------------------------------- the editor


def review(tab, change):
    """Open the editor, apply the JavaScript function `change` to its text, and go to the review."""
    tab.click("Edit")
    wait_for(lambda: tab.texts("textarea"), "the editor")
    tab.run(f"((area) => area.value = ({change})(area.value))(document.querySelector('textarea'))")
    tab.click("Review")
    tab.shows("dialog button", "Save")


@pytest.fixture
def editing(ensemble, tab, zk):
    """Return a function that creates a znode, and shows it in the console of a follower."""
    own = ensemble.followers()[0]

    def show(data):
        path = zk.create("/shop/edited-", data, sequence=True)
        ensemble.agree()
        visit(tab, ensemble.console(own, f"tree{path}"))
        return path, own

    return show


def test_a_review_shows_and_marks_a_change_far_into_a_long_line(tab, editing):
    editing(b"a" * 5000)
    review(tab, "(text) => `${text.slice(0, 2999)}X${text.slice(3000)}`")
    assert "aXa" in tab.shows("dialog ins")
    assert tab.texts("dialog mark") == ["a", "X"]
    tab.check_layout("long-line")


def test_a_save_that_cannot_be_cancelled_says_so_and_tells_its_outcome(ensemble, tab, zk, editing):
    path, own = editing(b"old")
    review(tab, "() => 'new'")
    with ensemble.paused(own):
        tab.click("Save")
        tab.click("Cancel")
        assert "cannot be cancelled" in "".join(tab.texts("dialog"))
    tab.shows("dialog", "The znode has been saved.")
    assert zk.get(path)[0] == b"new"
    tab.click("Close")
    assert tab.texts("dialog") == []


def test_escape_loses_neither_a_refusal_nor_the_typed_text(ensemble, tab, zk, editing):
    path, own = editing(b"old")
    review(tab, "() => 'typed'")
    zk.set(path, b"theirs")
    with ensemble.paused(own):
        tab.click("Save")
        for _ in range(3):
            tab.press_escape()
        assert tab.texts("dialog")
    tab.shows("dialog [role=alert]", "nothing was written")
    tab.press_escape()
    tab.click("Back")
    wait_for(lambda: tab.texts("textarea"), "the editor")
    assert tab.run("document.querySelector('textarea').value") == "typed"


@pytest.mark.parametrize(
    "data", [b"\xef\xbb\xbfa=1\r\n", b"a=\x1b\\\r\n", b"a=caf\xe9\r\n"], ids=["bom", "esc", "latin"]
)
def test_an_added_line_ends_as_the_others_do(tab, zk, editing, data):
    path, _own = editing(data)
    review(tab, r"(text) => `${text}b=2\n`")
    tab.click("Save")
    wait_for(lambda: not tab.texts("dialog"), "it is saved")
    assert zk.get(path)[0] == data + b"b=2\r\n"


# -------------------------------------------------------------------------------------- staleness


def test_without_a_quorum_each_view_fades_and_says_since_when(ensemble, tab, zk):
    def stale_since():
        moment = tab.run("document.querySelector('#old:not([hidden]) time')?.dateTime")
        return moment and datetime.fromisoformat(moment).timestamp()

    zk.Lock("/shop/lock").acquire()
    ensemble.agree()
    own = ensemble.followers()[0]
    visit(tab, ensemble.console(own), SUPER)
    tab.shows(".sites", "writes go on")
    assert not tab.run(IS_FADED % ".sites")
    healthy = time.time()
    try:
        for replica in {*ensemble.ids} - {own}:
            ensemble.kill(replica)
        tab.shows(".verdict", "Writes have stopped.")
        tab.shows("#old", "has no leader")
        noticed = time.time()
        assert "writes go on" not in tab.shows(".sites")
        assert [tab.run(IS_FADED % each) for each in (".sites", ".summary")] == [True, False]
        tab.check_layout("stale-ensemble")
        # A page that is opened later knows the moment too.
        visit(tab, ensemble.console(own), SUPER)
        views = tab.run("[...document.querySelectorAll('nav a')].map((it) => it.hash.slice(1))")
        for view in sorted({*views} - {"ensemble", "simulator"}):
            tab.run(f"location.hash = {json.dumps(view)}")
            tab.shows(f".view.{view} > *")
            assert tab.run(IS_FADED % f".view.{view} > :last-child"), view
            assert healthy - 5 < stale_since() < noticed  # the lease lasts 5 s
        tab.run("location.hash = 'locks'")
        tab.shows(".locks", "/shop/lock")
        tab.check_layout("stale-locks")
    finally:
        ensemble.start()
    wait_for(lambda: not tab.run(IS_FADED % ".locks .card"), "the locks are fresh again")
