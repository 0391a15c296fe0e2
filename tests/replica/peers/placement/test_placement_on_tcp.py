"""Where the leader runs when links are slow, full or lossy: whole replicas on simulated TCP."""

import pytest
import trio

from coord.server.driver.net import peer_links
from tests.simulation import tcp
from tests.simulation.clock import MS
from tests.simulation.liveness.story import Story

pytestmark = pytest.mark.costly


@pytest.fixture(params=["counted by the kernel", "inferred from probes"])
def _losses(request, monkeypatch):
    if request.param == "inferred from probes":
        monkeypatch.setattr(peer_links, "packets_of", lambda _sock: None)


@pytest.mark.parametrize(
    ("delay_ms", "writing", "kib", "per_second"),
    [(200, "the leader", 64, 10), (60, "all", 48, 5)],
)
def test_a_loaded_leader_with_slow_links_hands_over_within_80_s(delay_ms, writing, kib, per_second):
    async def story(run):
        leader, site = run.world.leader, run.leader_site
        for each in "ABC" if writing == "all" else site:
            run.write(each, kib << 10, per_second=per_second)
        await trio.sleep(3)
        run.change_lines(site, delay_us=delay_ms * MS)
        await trio.sleep(25)
        shown_ms = run.replica(leader).placement.round_trips.between(leader, leader % 3 + 1)
        assert 2 * delay_ms - 10 <= shown_ms <= 3 * delay_ms
        run.longest_write_s = 0.0
        assert await run.within(55, lambda: run.leader_site not in (None, site))
        assert run.moves == 1
        assert run.longest_write_s < 35 * delay_ms / 1000

    Story(story).to_the_end()


@pytest.fixture
def _proxies(monkeypatch):
    """Let the network take a whole large write at once, as a proxy with a large buffer does."""
    monkeypatch.setattr(tcp, "QUEUE_US", 60_000 * MS)
    monkeypatch.setattr(tcp, "INITIAL_WINDOW", 1000)


@pytest.mark.usefixtures("_proxies")
@pytest.mark.parametrize("narrow", ["all links", "one link"])
def test_a_leader_stays_if_all_its_links_or_only_one_wait_in_a_proxy(narrow):
    async def story(run):
        leader, site = run.world.leader, run.leader_site
        for (sender, receiver), line in run.world.tcp.lines.items():
            if narrow == "all links" and sender != receiver:
                line.mbit = 1.6
            elif (sender, receiver) == (site, "ABC".replace(site, "")[0]):
                line.mbit = 0.4
        run.write(site, 900_000, per_second=1, at_once=1)
        assert not await run.within(12, lambda: run.world.leader != leader)

    Story(story).to_the_end()


def test_writes_that_fill_the_leaders_links_cause_no_hand_over(monkeypatch):
    monkeypatch.setattr(tcp, "QUEUE_US", 400 * MS)

    async def story(run):
        leader, site = run.world.leader, run.leader_site
        run.change_lines(site, mbit=6, delay_us=10 * MS)
        # Lets the leader measure its round trips, so that it overlaps entries.
        run.write(site, 10, per_second=5)
        await trio.sleep(15)
        for each in "ABC":
            run.write(each, 32 << 10, per_second=7.8, at_once=40)
        assert not await run.within(50, lambda: run.world.leader != leader)
        assert run.replica(leader).placement._quiet_probes.wait_s, "the links never seemed slow"

    Story(story, seed=1).to_the_end()


@pytest.mark.usefixtures("_losses")
@pytest.mark.parametrize(("loss", "both_ways", "per_second"), [(0.15, True, 0), (0.15, False, 1)])
def test_the_leader_returns_to_a_lossy_site_only_after_it_has_healed(loss, both_ways, per_second):
    async def story(run):
        assert await run.within(40, lambda: run.leader_site == "A")
        run.write("B", 100, per_second=per_second)
        await run.restart_leader()
        run.change_lines("A", both_ways=both_ways, loss=loss)
        asked = run.moves
        await run.within(90, lambda: run.leader_site == "A")
        assert run.moves == asked
        run.change_lines("A", loss=0.0)
        assert await run.within(100, lambda: run.leader_site == "A")

    Story(story, "ABC", "A", "regions").to_the_end()


@pytest.mark.usefixtures("_losses")
@pytest.mark.parametrize("losses", [{"A": 0.01}, {"C": 0.1}], ids=str)
def test_slight_loss_or_a_lossy_third_site_does_not_keep_the_leader_away(losses):
    async def story(run):
        assert await run.within(60, lambda: run.leader_site == "A")
        await run.restart_leader()
        for site, loss in losses.items():
            run.change_lines(site, loss=loss)
        assert await run.within(120, lambda: run.leader_site == "A")

    Story(story, "ABC", "AB", "regions").to_the_end()


@pytest.mark.usefixtures("_losses")
def test_a_leader_that_loses_15_percent_of_its_packets_hands_over_within_a_minute():
    async def story(run):
        site = run.leader_site
        run.write("ABC".replace(site, "")[0], 100, per_second=2)
        run.change_lines(site, loss=0.15)
        assert await run.within(60, lambda: run.leader_site not in (None, site))
        assert run.moves == run.world.counts["hand-over for loss"] == 1

    Story(story).to_the_end()


def test_a_lossy_leader_hands_over_under_writes_that_would_fill_a_narrow_line():
    async def story(run):
        site = run.leader_site
        run.write(site, 6000, per_second=10)
        run.change_lines(site, loss=0.15)
        assert await run.within(60, lambda: run.leader_site not in (None, site))
        assert run.moves == run.world.counts["hand-over for loss"] == 1

    Story(story).to_the_end()


def test_packets_that_a_queue_full_of_writes_drops_cause_no_hand_over(monkeypatch):
    monkeypatch.setattr(tcp, "QUEUE_US", 1 * MS)
    monkeypatch.setattr(tcp, "BURST_SEGMENTS", 2)  # a burst loses only one segment

    async def story(run):
        leader, site = run.world.leader, run.leader_site
        run.change_lines(site, mbit=1)
        run.write(site, 10, per_second=2)
        run.write(site, 64 << 10, per_second=8, at_once=2)
        assert not await run.within(40, lambda: run.world.leader != leader)
        links = run.replica(leader).placement.round_trips
        assert all(links.is_lossy(leader, peer) for peer in {1, 2, 3} - {leader})

    Story(story).to_the_end()
