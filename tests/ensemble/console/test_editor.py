"""In a real browser, the console's editor loses no typed text, and says truly what has happened."""

import pytest
from kazoo.security import make_acl

from tests.ensemble.operating.admin_ports import AdminEnsemble
from tests.support.browser import CHROMIUM, chromium
from tests.support.processes import wait_for
from tests.support.servers import kazoo

pytestmark = pytest.mark.skipif(CHROMIUM is None, reason="chromium is not installed")
LOSE_A_REPLY = """((real) => { fetch = async (url, options) => {
    const answer = await real(url, options);
    if (!/console.(save|create|delete)$/.test(url)) return answer;
    fetch = real;
    throw new TypeError("Failed to fetch");
} })(fetch.bind(window))"""


@pytest.fixture(scope="module")
def ensemble(tmp_path_factory):
    folder = tmp_path_factory.mktemp("coord")
    with AdminEnsemble(folder, 1, console_editors=["*"], history=True) as it:
        yield it


@pytest.fixture(scope="module")
def browser(tmp_path_factory):
    with chromium(tmp_path_factory.mktemp("profile")) as it:
        yield it


@pytest.fixture
def tab(browser):
    yield browser
    browser.agrees = True
    browser.leave()
    browser.questions.clear()
    errors, browser.errors = browser.errors, []
    assert errors == []


@pytest.fixture
def zk(ensemble):
    with kazoo(ensemble.hosts) as it:
        yield it


@pytest.fixture
def visit(ensemble, tab):
    return lambda path: tab.open(f"http://127.0.0.1:{ensemble.spare_ports[1]}/console#tree{path}")


@pytest.fixture
def edited(visit, tab, zk):
    """Return a function that creates a znode, opens the editor, and types at the text's end."""

    def edit(path, data=b"old", typed=" typed", acl=None):
        zk.create(path, data, acl, makepath=True)
        visit(path)
        tab.click("Edit")
        tab.type("textarea", typed)

    return edit


def until_closed(tab):
    wait_for(lambda: not tab.texts("dialog"), "the dialog closes")


def test_the_browser_asks_before_a_reload_would_lose_typed_text(visit, tab, edited):
    edited("/reloaded")
    tab.point_at(5, 5)  # a browser asks only after a user's click or key
    tab.agrees = False
    tab.run("location.reload()")
    wait_for(lambda: tab.texts("body") and tab.questions == ["beforeunload"], "the browser asks")
    assert tab.value("textarea") == "old typed"
    tab.click("Cancel")
    visit("/")
    assert tab.questions == ["beforeunload"]


def test_the_box_is_locked_while_the_review_loads(ensemble, tab, edited):
    edited("/locked")
    with ensemble.paused(1):
        tab.click("Review")
        tab.type("textarea", " late")
        assert tab.value("textarea") == "old typed"
    tab.click("Back")
    tab.type("textarea", " later")
    assert tab.value("textarea") == "old typed later"


@pytest.mark.parametrize("moment", ["Review", "Save"])
def test_a_znode_that_is_deleted_during_an_edit_can_be_created_with_the_text(
    tab, zk, edited, moment
):
    acl = [make_acl("world", "anyone", read=True, write=True)]
    zk.create(f"/{moment}")
    edited(f"/{moment}/a", b"a=\xfc\r\n", "b=2\n", acl)
    if moment == "Save":
        tab.click("Review")
        tab.shows("dialog ins")
    zk.delete(f"/{moment}", recursive=True)
    tab.click(moment)
    tab.shows("dialog", "it was deleted")
    tab.check_layout("deleted")
    tab.click("Create", "dialog")
    until_closed(tab)
    assert zk.get(f"/{moment}/a")[0] == b"a=\xfc\r\nb=2\r\n"
    assert zk.get_acls(f"/{moment}/a")[0] == acl


def test_a_new_znode_can_have_any_bytes_and_line_ends(visit, tab, zk):
    visit("/pasted")
    tab.click("Create")
    tab.type("textarea", "a=\\xfc\n")
    tab.run("document.querySelectorAll('dialog label').forEach((each) => each.click())")
    tab.click("Create", "dialog")
    until_closed(tab)
    assert zk.get("/pasted")[0] == b"a=\xfc\r\n"


def test_a_pasted_path_leads_to_the_history_and_a_revert_creates_the_parents(visit, tab, zk):
    zk.create("/folder/below/a", b"kept", makepath=True)
    zk.delete("/folder", recursive=True)
    visit("/")
    tab.type("[type=search]", "/folder/below/a")
    tab.click("Search")
    tab.shows(".card", "/folder/below/a does not exist")
    tab.check_layout("deleted-path")
    tab.click("History")
    tab.click("Revert to this")
    tab.click("Save")
    until_closed(tab)
    assert zk.get("/folder/below/a")[0] == b"kept"


def lose_the_reply(tab, button):
    tab.run(LOSE_A_REPLY)
    tab.click(button, "dialog")
    tab.shows("dialog [role=alert]", "The write may have happened")


def test_a_save_whose_reply_was_lost_can_be_repeated(tab, zk, edited):
    edited("/repeated")
    tab.click("Review")
    lose_the_reply(tab, "Save")
    tab.click("Save")
    until_closed(tab)
    data, stat = zk.get("/repeated")
    assert (data, stat.version) == (b"old typed", 1)


def test_a_save_whose_reply_was_lost_is_not_taken_for_somebody_elses(tab, zk, edited):
    edited("/continued")
    tab.click("Review")
    lose_the_reply(tab, "Save")
    tab.click("Back")
    tab.type("textarea", " on")
    tab.click("Review")
    assert "omebody" not in tab.shows("dialog", "Your earlier save has arrived")
    tab.click("Save")
    until_closed(tab)
    assert zk.get("/continued")[0] == b"old typed on"


def test_a_create_and_a_delete_whose_replies_were_lost_can_be_repeated(visit, tab, zk):
    visit("/twice")
    for begin, button, exists in (("Create", "Create", True), ("Delete", "Delete 1 znode", False)):
        tab.click(begin, "main")
        lose_the_reply(tab, button)
        tab.click(button, "dialog")
        until_closed(tab)
        assert bool(zk.exists("/twice")) == exists
