"""The simulator page in a real browser."""

import json
import re
from functools import partial
from urllib.parse import urlencode

import pytest

from coord.core.console.simulator.stories import STORIES
from tests.console.simulator.films import film_of
from tests.ensemble.operating.admin_ports import AdminEnsemble
from tests.support.browser import CHROMIUM, SCREENS, chromium
from tests.support.processes import wait_for

pytestmark = pytest.mark.skipif(CHROMIUM is None, reason="chromium is not installed")
MOMENT = (
    "document.querySelector('.scene svg').outerHTML.replace(' picked', '')"
    " + document.querySelector('.diary').innerText"
)
FETCHED = "performance.getEntriesByType('resource').map((each) => each.name)"
OVERLAPS = """(async () => {
    const { draw } = await import("/console/simulator.js");
    const root = document.querySelector(".simulator"), found = [];
    await draw(root, %s);
    const next = [...root.querySelectorAll("button")].find((each) => each.textContent === "Step");
    let labels = 0;
    for (let moment = 0; moment < 16; moment++) {
        const frame = root.querySelector("svg").getBoundingClientRect();
        const boxes = [...root.querySelectorAll("svg :is(.node .label, .body, .flight rect)")]
            .map((each) => [each.parentNode.textContent, each.getBoundingClientRect()]);
        labels += root.querySelectorAll(".flight rect").length;
        boxes.forEach(([name, a], place) => {
            if (a.top < frame.top || a.bottom > frame.bottom || a.left < frame.left
                || a.right > frame.right) found.push([name, "the edge"]);
            for (const [other, b] of boxes.slice(0, place))
                if (a.left < b.right && b.left < a.right && a.top < b.bottom && b.top < a.bottom)
                    found.push([name, other]);
        });
        await next.onclick();
    }
    return [labels, found];
})()"""


@pytest.fixture(scope="module")
def tab(tmp_path_factory):
    with chromium(tmp_path_factory.mktemp("profile")) as tab:
        yield tab


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """Yield the URL of a replica's console."""
    with AdminEnsemble(tmp_path_factory.mktemp("replica"), 1) as ensemble:
        yield f"http://127.0.0.1:{ensemble.spare_ports[1]}/console"


def load(tab, url):
    tab.open(url)
    wait_for(lambda: tab.texts(".clock, [role=alert]"), "the run is recorded")


@pytest.fixture
def page(tab, site):
    """A browser tab with the simulator."""
    load(tab, f"{site}#simulator")
    tab.use("desktop", "light")
    yield tab
    assert tab.errors == []
    tab.leave()


def follow(tab, **query):
    tab.run(f"location.hash = {json.dumps(f'#simulator?{urlencode(query)}')}")


def test_an_election_under_flexible_quorums_and_a_link_to_its_moment(page, site):
    page.click("Your own run")
    page.shows(".caption", "No replica leads")
    page.fill("[name=quorums]", "simple L=4 R=2")
    page.click("New run")
    page.shows(".needs", "A write needs any 2 of 5.An election needs any 4 of 5.")
    page.run(
        "(s => (s.value = 4, s.onchange({target: s})))(document.querySelector('.scene select'))"
    )
    page.click("Play")
    old = page.shows(".caption h2", "leads epoch").split()[1]
    wait_for(lambda: len(page.texts(".logs .committed")) == 5, "all know of the founding")
    page.click("Kill")
    page.shows(".diary", f"Replica {old} is killed")
    wait_for(lambda: re.match(f"Replica [^{old}] leads", page.texts(".caption h2")[0]), "an heir")
    page.click("Share")
    link, moment = page.run("document.querySelector('.shared').value"), page.run(MOMENT)
    page.check_layout("simulator-own")
    assert f"kill{old}" in link
    assert [url for url in page.run(FETCHED) if not url.startswith(site)] == []

    load(page, link)
    assert page.run(MOMENT) == moment


def is_at_or_skips_to(page, stop):
    """Return whether the page shows this stop, or a click on "Skip ahead" has succeeded.

    A *stop* is a moment at which a simulated story pauses to explain something. The story keeps
    playing, so it may reach the stop before the click.
    """
    return stop["title"] in page.texts(".stopped h2") or page.try_click("Skip ahead")


@pytest.mark.parametrize("name", STORIES)
def test_a_story_stops_and_explains(page, name):
    if name != "lost-leader":  # the page begins with that story
        page.click(STORIES[name].title)
    for number, stop in enumerate(film_of(story=name)["stops"]):
        if number:
            page.click("Continue")
            wait_for(partial(is_at_or_skips_to, page, stop), "the next stop")
        page.shows(".stopped h2", stop["title"])
        assert page.texts(".stopped p, .clock") == [stop["text"], f"{stop['at']} ms"]
        if number == 2:
            page.check_layout(f"simulator-{name}")


def test_a_story_plays_to_its_next_stop_slowly_enough_to_follow(page):
    first, second, *_ = film_of(story="two-writes")["stops"]
    follow(page, story="two-writes", at=first["at"])
    page.shows(".stopped h2", first["title"])
    page.run(
        "(s => (s.value = 4, s.onchange({target: s})))(document.querySelector('.scene select'))"
    )
    began = page.run("performance.now()")
    page.click("Continue")
    page.shows(".stopped h2", second["title"])
    assert page.run("performance.now()") - began > 2 * 1000 / 4  # two messages of a second each


@pytest.mark.parametrize("voters", range(3, 10))
def test_no_label_touches_another_or_a_replica(page, voters):
    link = f"?voters={voters}&do=250write2_250write3_260cut3_270kill1&at=100"
    for screen in SCREENS:
        page.use(screen, "light")
        labels, overlaps = page.run(OVERLAPS % json.dumps(f"{link}&on={screen}"))
        assert overlaps == []
        assert labels > 5
    if voters == 9:
        page.check_layout("simulator-nine")


@pytest.mark.parametrize(
    ("query", "message"),
    [
        ({"do": "<img src=x onerror=alert(1)>"}, "'<img src=x onerror=alert(1)>' is not an action"),
        ({"quorums": "simple L=1 R=1"}, "This link does not work"),
        ({"story": "__proto__"}, "story must be one of"),
        ({"at": "999999999"}, "from 0 to 20000"),
        ({"at": "-1"}, "not a number of milliseconds"),
        ({"do": "1write1_" * 10_000}, "too long"),
    ],
)
def test_a_broken_link_gives_a_message_as_text(page, query, message):
    follow(page, **query)
    page.shows("[role=alert]", message)
    assert page.run("document.images.length") == 0
    page.click("A lost leader")
    wait_for(lambda: not page.texts("[role=alert]"), "the message is gone")


def test_the_console_of_a_replica_explains_at_once_and_opens_a_link_too(tab, tmp_path):
    stop = film_of(story="new-disk")["stops"][1]
    with AdminEnsemble(tmp_path, 1) as ensemble:
        console = f"http://127.0.0.1:{ensemble.spare_ports[1]}/console"
        tab.open(f"{console}#simulator")
        tab.shows(".stopped p", film_of(story="lost-leader")["stops"][0]["text"])
        tab.shows(".about", "This is a simulation.")
        tab.open(f"{console}#simulator?story=new-disk&at={stop['at']}")
        tab.shows(".stopped p", stop["text"])
        tab.shows(".logs", "3 no vote")
        tab.check_layout("simulator-console")
        tab.click("Write")
        tab.shows(".diary", "A client sends write C")
    assert tab.errors == []


def test_a_link_waits_for_its_turn_while_the_replica_computes_other_runs(tab, tmp_path):
    query = "voters=3&do=300kill1"
    with AdminEnsemble(tmp_path, 1) as ensemble:
        tab.open(f"http://127.0.0.1:{ensemble.spare_ports[1]}/console#top")
        statuses = tab.run(f"""(async () => {{
            const others = [1, 2, 3].map((n) => fetch(`/console/simulator?until=2000&seed=${{n}}`));
            location.hash = "simulator?{query}&at=400";
            return (await Promise.all(others)).map((each) => each.status);
        }})()""")
        tab.shows(".diary", "Replica 1 is killed")
        assert (statuses, tab.texts("[role=alert]")) == ([200] * 3, [])
        tab.leave()
