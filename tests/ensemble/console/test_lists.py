"""In a real browser, the console shows what the commands show, and reaches each item of a list."""

import json
import os
import re
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from datetime import UTC, datetime

import pytest

from coord.client import blocking
from coord.programs.failover.rules.state import Election, Health, Phase, Report
from coord.programs.failover.znodes import STATE, encoded, member
from tests.ensemble.operating.admin_ports import AdminEnsemble
from tests.support import frames
from tests.support.browser import CHROMIUM, chromium
from tests.support.commands import coord_here
from tests.support.probe import Probe
from tests.support.processes import wait_for

pytestmark = pytest.mark.skipif(CHROMIUM is None, reason="chromium is not installed")
EPHEMERAL, QUEUED = 1, 3
KAZOO = "0" * 32
NAMES = [f"n{number:04}" for number in range(6000)]


@pytest.fixture(scope="module")
def ensemble(tmp_path_factory):
    with AdminEnsemble(tmp_path_factory.mktemp("coord"), 1) as it:
        with Probe(it.address(1)) as client:
            client.create("/wide")
            create_all(client, [f"/wide/{name}" for name in reversed(NAMES)])
        yield it


@pytest.fixture(scope="module")
def browser(tmp_path_factory):
    with chromium(tmp_path_factory.mktemp("profile")) as it:
        it.call("Emulation.setTimezoneOverride", timezoneId="UTC")
        yield it


@pytest.fixture
def tab(browser):
    browser.call("Page.resetNavigationHistory")  # a full history may drop its newest entries
    yield browser
    errors, browser.errors = browser.errors, []
    assert errors == []


@pytest.fixture
def zk(ensemble):
    with Probe(ensemble.address(1)) as client:
        yield client
        client.call(frames.CLOSE_SESSION, b"")


@pytest.fixture
def visit(ensemble, tab):
    return lambda view: tab.open(f"http://127.0.0.1:{ensemble.spare_ports[1]}/console#{view}")


def create_all(client, paths, flags=0):
    for start in range(0, len(paths), 500):
        some = paths[start : start + 500]
        body = frames.multi_body((frames.CREATE, frames.create_body(p, b"", flags)) for p in some)
        client.call(frames.MULTI, body).reader()


def type_into_box(tab, text):
    tab.run("((box) => (box.focus(), box.select()))(document.querySelector('[type=search]'))")
    tab.call("Input.insertText", text=text)


def box(tab):
    return tab.run("document.querySelector('[type=search]').value")


def follow(tab, selector, text):
    tab.shows(selector, text)
    links = f"[...document.querySelectorAll({json.dumps(selector)})]"
    tab.run(f"{links}.find((each) => each.textContent.includes({json.dumps(text)})).click()")


def turn(tab, button, within="main"):
    before = tab.texts(f"{within} .pager .note")
    tab.click(button, f"{within} .pager")
    wait_for(lambda: tab.texts(f"{within} .pager .note") != before, f"the page after {button}")


def on_all_pages(tab, selector):
    """Click Next until the list ends, and return the texts of the elements that match."""
    tab.shows(".pager .note", "1 to ")
    texts = tab.texts(selector)
    while "Next" in tab.texts(".pager button:enabled"):
        turn(tab, "Next")
        wait_for(lambda: "searching" not in str(tab.texts("[role=status]")), "a search pauses")
        texts += tab.texts(selector)
    return texts


# ------------------------------------------------------------------------------------------ locks


def takes_door(client, lease):
    """Take a lock at a lease's path, as when a term begins. That fails while the lease runs."""
    with suppress(ValueError), client.lock(lease):
        return True
    return False


def test_readers_writers_limits_and_times_are_shown_as_coord_locks_does(ensemble, visit, tab, zk):
    for path in ("/kinds", "/kinds/shared", "/kinds/read", "/kinds/over"):
        zk.create(path)
    for tag in ("lock", "rlock", "lock"):
        last = zk.create(f"/kinds/shared/{KAZOO}__{tag}__", flags=QUEUED)
    zk.create(f"/kinds/read/{KAZOO}__rlock__", flags=QUEUED)
    zk.create(f"/kinds/over/term-{KAZOO}", b"0.001\nformer")
    with blocking.connect(ensemble.hosts) as own, own.semaphore("/kinds/pool", 3):
        own.set("/kinds/over", f"term-{KAZOO}".encode())
        wait_for(lambda: takes_door(own, "/kinds/over"), "the end of the lease")
        visit("locks?text=/kinds")
        tab.shows("[data-key=uncontended]", "/kinds/pool semaphore of 3 holds")
        tab.shows("[data-key=uncontended]", "/kinds/read read/write lock reads")
        rows = tab.rows("[data-key='/kinds/shared']")
        assert [row[0] for row in rows] == ["writes", "waits to read", "waits to write"]
        joined = datetime.fromtimestamp(own.exists(last).ctime_ms // 1000, UTC)
        assert re.fullmatch(rf"\d+ s since .*{joined:%H:%M:%S}", rows[-1][1])
        tab.shows("[data-key=expired]", "former")
        tab.check_layout("lock-kinds")
        own.delete("/kinds/over", recursive=True)


def test_an_age_has_two_units(visit, tab, zk):
    zk.create("/aged")
    zk.create(f"/aged/{KAZOO}__lock__", flags=QUEUED)
    visit("locks?text=/aged")
    tab.run("""{ const parse = Response.prototype.json;
        Response.prototype.json = async function () {
            const told = await parse.call(this);
            told.queues?.forEach((queue) => { queue.contenders[0].age_ms = [7140e3, 7140e3]; });
            return told;
        }; }""")
    tab.shows("td", "1 h 59 min since")


def test_the_box_agrees_with_the_filter_and_takes_a_pasted_path(visit, tab, zk):
    zk.create("/pasted")
    for name in ("a", "ab"):
        zk.create(f"{zk.create(f'/pasted/{name}')}/{KAZOO}__lock__", flags=QUEUED)

    def lists(*paths):
        wait_for(lambda: tab.texts(".card th a.path") == [*paths], str(paths))

    visit("locks")
    lists("/pasted/a", "/pasted/ab")
    for text, path in (("/pasted/ab ", "/pasted/ab"), (" /pasted/a/", "/pasted/a")):
        type_into_box(tab, text)
        lists(path)
    follow(tab, "nav a", "Locks")
    lists("/pasted/a", "/pasted/ab")
    assert box(tab) == ""
    tab.run("history.back()")
    lists("/pasted/a")
    assert box(tab) == " /pasted/a/"


def test_a_fail_over_is_shown_as_its_status_does(ensemble, visit, tab, zk):
    vacancy = Election(Phase.VACANT, "", 7, last_primary="a", candidates=("a", "b"), floor=5)
    zk.create("/db")
    zk.create(f"/db{STATE}", encoded(vacancy))
    reports = {"b": Report(position=1), "c": Report(health=Health.SICK, why="--check fails")}
    for name, report in reports.items():
        zk.create(f"/db{member(name)}", encoded(report), flags=EPHEMERAL)
    visit("locks")
    tab.shows(".failover", "no primary")
    done = coord_here("failover", "status", "/db", "--json", "--hosts", ensemble.hosts)
    members = json.loads(done.stdout)["members"]
    assert tab.rows(".failover") == [[str(e or "\u2013") for e in row.values()] for row in members]
    assert tab.shows(".failover .warning", "no copy is fit") in done.stderr
    tab.check_layout("failover")
    zk.delete(f"/db{STATE}")


def test_each_waiter_can_be_reached(visit, tab, zk):
    zk.create("/line")
    create_all(zk, [f"/line/{KAZOO}__lock__"] * 2100, QUEUED)
    visit("locks?text=/line")
    tab.shows(".pager", "1 to 100 of 2,100")
    turn(tab, "Last")
    rows = tab.run("[...document.querySelectorAll('tbody tr')].map((each) => each.dataset.key)")
    assert rows == [f"{KAZOO}__lock__{number:010}" for number in range(2000, 2100)]
    turn(tab, "Previous")
    tab.shows(".pager", "1,901 to 2,000")


# --------------------------------------------------------------------------------------- sessions


def test_each_session_can_be_reached_and_found(ensemble, visit, tab):
    with ExitStack() as stack, ThreadPoolExecutor(16) as threads:
        clients = [*map(stack.enter_context, threads.map(Probe, [ensemble.address(1)] * 327))]
        ids = [f"{each.session.id:#x}" for each in clients]
        clients[300].create("/owned-by-one", flags=EPHEMERAL)
        visit("sessions")
        assert set(on_all_pages(tab, "tbody th")) >= set(ids)
        tab.check_layout("sessions-paged")
        address = "{}:{}".format(*clients[250].socket.getsockname())
        for text, session in (
            (address, ids[250]),
            ("/owned-by-one ", ids[300]),
            (ids[-1], ids[-1]),
        ):
            type_into_box(tab, text)
            wait_for(lambda s=session: tab.texts("tbody th") == [s], f"only the session of {text}")


def test_a_holder_links_to_its_session_with_its_host_and_process(ensemble, visit, tab):
    with blocking.connect(ensemble.hosts) as own, own.lock("/linked"):
        session = f"{own.session.id:#x}"
        visit("locks?text=/linked")
        follow(tab, "td a", session)
        tab.shows(".sessions td", f"{socket.gethostname()}, pid {os.getpid()}")
        assert tab.texts("tbody th") == [session]
    tab.shows("main", f"The session {session} has ended")


def test_a_client_that_only_writes_is_found_by_the_pid_that_the_page_shows(ensemble, visit, tab):
    with blocking.connect(ensemble.hosts) as own:
        own.set("/", b"")
        visit("sessions")
        tab.shows(".sessions td", f"{socket.gethostname()}, pid {os.getpid()}")
        type_into_box(tab, f"pid {os.getpid()}")
        tab.shows("[role=status]", "1 session matches")
        assert tab.texts("tbody th") == [f"{own.session.id:#x}"]


def test_a_lease_names_its_holder_and_a_label_finds_a_hold_and_its_session(ensemble, visit, tab):
    with (
        blocking.connect(ensemble.hosts) as own,
        own.lease("/named/lease", 600, b"Blue"),
        own.lock("/named/lock", b"green"),
    ):
        for label, path in (("blue", "/named/lease"), ("green", "/named/lock")):
            visit(f"locks?text={label}")
            tab.shows("td", f"pid {os.getpid()}")
            assert tab.texts("th a.path") == [path]
            tab.check_layout(f"holder-{label}")
            visit(f"sessions?text={label}")
            tab.shows("tbody th", f"{own.session.id:#x}")
    with blocking.connect(ensemble.hosts) as own:
        own.delete("/named", recursive=True)


def test_the_sessions_say_that_they_are_ordered_by_id_while_no_load_is_known(ensemble, visit, tab):
    with Probe(ensemble.address(1)) as busy, Probe(ensemble.address(1)):
        visit("sessions")
        tab.shows(".sessions > .note", "so the sessions are in the order of their ids")
        tab.check_layout("unmeasured")
        wait_for(lambda: busy.set("/", b"") and not tab.texts(".sessions > .note"), "a load shows")


# ------------------------------------------------------------------------------------------- tree


def test_each_child_can_be_reached(visit, tab):
    visit("tree/wide")
    tab.shows(".pager", "1 to 100 of 6,000")
    for button, start in (("Next", 100), ("Last", 5900), ("Previous", 5800), ("First", 0)):
        turn(tab, button)
        assert tab.texts(".children a") == NAMES[start : start + 100]
    tab.check_layout("children-paged")


def test_a_search_goes_on_to_its_last_match_and_takes_a_pasted_path(visit, tab):
    def search(text):
        type_into_box(tab, text)
        tab.click("Search")

    visit("tree/wide")
    tab.shows(".children a")
    search("n1")
    tab.shows("[role=status]", "found so far")
    assert on_all_pages(tab, ".names a[href*='/wide/']") == [
        f"/wide/{n}" for n in NAMES if "n1" in n
    ]
    search("n00 ")
    tab.shows("[role=status]", "100 found among 6,000")
    search("wide/n599")
    tab.shows("[role=status]", "10 found")
    search(" /zookeeper/config/ ")
    tab.shows("h2.path", "/zookeeper/config")
    assert box(tab) == ""


def test_the_last_page_of_a_search_takes_one_click_and_its_link_waits_for_it(visit, tab):
    last = [f"/wide/{name}" for name in NAMES[-100:]]
    visit("tree/wide?text=n")
    tab.shows("[role=status]", "found so far")
    tab.click("Last", ".pager")
    tab.shows(".pager", "5,901 to 6,000 of 6,000")
    assert tab.texts(".names a") == last
    visit("top")
    tab.run("""seen = ""; new MutationObserver(() => { seen += document.body.innerText; })
        .observe(document.body, { subtree: true, childList: true, characterData: true });
        location.hash = "tree/wide?text=n&after=5900";""")
    tab.shows(".pager", "5,901 to 6,000 of 6,000")
    assert not tab.run("seen.includes('Past the end')")


def test_a_search_from_a_leaf_covers_the_whole_tree_and_any_other_offers_that(visit, tab):
    for path in ("/wide/n0001", "/zookeeper"):
        visit(f"tree{path}")
        tab.shows("h2.path", path)
        type_into_box(tab, "n5999")
        tab.click("Search")
        if path == "/zookeeper":
            tab.shows("[role=status]", "0 found")
            tab.check_layout("search")
            tab.click("Search the whole tree")
        tab.shows(".names a", "/wide/n5999")


def test_spaces_at_the_ends_of_a_name_show_and_can_be_searched(visit, tab, zk):
    create_all(zk, ["/spaced", "/spaced/ a", "/spaced/a", "/spaced/a ", "/spaced/a b"])
    visit("tree/spaced")
    tab.shows(".children a")
    assert tab.texts(".children a") == ["␣a", "a", "a␣", "a b"]
    type_into_box(tab, "/spaced/a␣")
    tab.click("Search")
    tab.shows("h2.path", "/spaced/a␣")


def test_back_returns_to_the_place_in_a_list_and_a_new_page_begins_at_its_top(visit, tab):
    offsets = "[scrollY, document.querySelector('.children')?.scrollTop ?? 0]"

    def scroll_down():
        tab.run("scrollTo(0, 1e6); document.querySelector('.children')?.scrollTo(0, 700)")
        place = tab.run(offsets)
        assert any(place)
        return place

    for view, link in (("tree/wide", ".children a"), ("tree/wide?text=n0", ".names a")):
        visit(view)
        tab.shows(".pager", "1 to 100")
        scroll_down()
        turn(tab, "Next")
        assert tab.run(offsets) == [0, 0]
        place = scroll_down()
        follow(tab, link, "n0150")
        tab.shows("h2.path", "/wide/n0150")
        follow(tab, "nav a", "Top")
        tab.shows(".view.top p")
        tab.run("history.go(-2)")
        tab.shows(".pager", "101 to 200")
        assert tab.run(offsets) == place
