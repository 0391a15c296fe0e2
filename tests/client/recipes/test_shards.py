"""Shards are divided among the live workers, and each is worked on under its lock."""

import math
import re
from collections import Counter
from contextlib import asynccontextmanager
from datetime import timedelta
from functools import partial

import pytest
import trio

from coord import client
from coord.base.wire.numbers import OpCode
from coord.client import testing
from tests.client.conftest import at_real_servers
from tests.support.pages import page


class Crew:
    """Starts shard workers at /w, and records each shard's owner.

    It fails if two holds of a shard are valid at once, unless the older's session is in `expired`.
    """

    def __init__(self, nursery):
        self.nursery = nursery
        self.owners: dict[str, str] = {}
        self.held: dict[str, client.Shard] = {}
        self.starts: Counter[str] = Counter()
        self.stops: dict[str, trio.Event] = {}
        self.expired: set[int] = set()
        """Sessions that the test has expired early. Their holders may overlap with the next."""
        self.ended: dict[str, Exception | None] = {}

    def start(self, who, zk, shards=8, body=client.Shard.wait_stopping, **options):
        async def work(shard):
            earlier = self.held.get(shard.name)
            if earlier is not None and earlier.session.id not in self.expired:
                assert earlier is shard or not earlier.seconds_left()
            assert earlier is None or earlier.token <= shard.token
            self.owners[shard.name], self.held[shard.name] = who, shard
            self.starts[shard.name] += 1
            try:
                await body(shard)
            finally:
                if self.held[shard.name] is shard:
                    del self.owners[shard.name]

        async def run():
            try:
                self.ended[who] = await zk.run_shards("/w", shards, work, who.encode(), **options)
            except (ValueError, ZeroDivisionError, client.ClientClosed) as error:
                self.ended[who] = error

        options = {"restart": None, "stop": self.stops.setdefault(who, trio.Event()), **options}
        self.nursery.start_soon(run)

    async def until(self, **shares):
        await until(lambda: Counter(self.owners.values()) == shares)


async def until(holds):
    while not holds():  # noqa: ASYNC110
        await trio.sleep(0.05)


@asynccontextmanager
async def crew_of():
    async with trio.open_nursery() as nursery:
        yield Crew(nursery)
        nursery.cancel_scope.cancel()


@at_real_servers
async def test_workers_share_the_shards_and_only_those_that_move_are_interrupted(zk, other):
    async with crew_of() as crew:
        crew.start("a", zk)
        await crew.until(a=8)
        assert sorted(crew.owners) == list("01234567")
        crew.start("b", other)
        await crew.until(a=4, b=4)
        assert crew.starts == {name: 1 + (who == "b") for name, who in crew.owners.items()}
        [holder] = (await zk.describe_lock("/w/locks/3")).holders
        assert (holder.data.decode(), holder.token) == (crew.owners["3"], crew.held["3"].token)
        crew.stops["a"].set()
        await crew.until(b=8)
        await until(lambda: crew.ended == {"a": None})
        assert set(crew.starts.values()) == {2}


async def test_a_stopping_worker_leaves_first_and_releases_each_shard_after_its_last_batch(
    zk, other
):
    async def finish(shard):
        assert not await shard.wait_stopping(0.01)
        assert await shard.wait_stopping()
        assert await zk.get_children("/w/members") == []
        await trio.sleep(5 * int(shard.name))
        shard.check()
        await shard.client.create(f"/batch-{shard.name}")

    async with crew_of() as crew:
        crew.start("a", zk, 2, finish)
        await crew.until(a=2)
        await trio.sleep(1)
        crew.stops["a"].set()
        await crew.until(a=1)
        crew.start("b", other, 2)
        await crew.until(a=1, b=1)
        assert not crew.ended
        await crew.until(b=2)
        assert await zk.exists("/batch-0")
        assert await zk.exists("/batch-1")
        assert crew.ended == {"a": None}


async def test_work_is_ended_after_the_grace_period(zk, caplog):
    async with crew_of() as crew:
        crew.start("a", zk, 1, lambda _shard: trio.Event().wait(), grace=3)
        await crew.until(a=1)
        crew.stops["a"].set()
        await trio.sleep(2.9)
        assert crew.owners
        await trio.sleep(0.3)
        assert crew.ended == {"a": None}
    assert "the shard /w/locks/0 has not returned 3 s after" in caplog.text


async def test_stuck_work_keeps_its_shard_delays_no_other_and_is_not_started_twice(fake, zk, other):
    freed = trio.Event()

    async def stick(shard):
        with trio.CancelScope(shield=shard.name == "0"):
            await (freed.wait() if shard.name == "0" else shard.wait_stopping())

    async with crew_of() as crew:
        crew.start("a", zk, 4, stick, grace=1)
        await crew.until(a=4)
        fake.expire(zk.session.id)
        await until(lambda: crew.starts.total() == 7)
        await trio.sleep(5)
        lock = await zk.describe_lock("/w/locks/0")
        assert (crew.starts["0"], len(lock.holders), crew.held["0"].stopping) == (1, 0, True)
        freed.set()
        freed = trio.Event()
        await until(lambda: crew.starts["0"] == 2)
        crew.stops["a"].set()
        crew.start("b", other, 4)
        await trio.sleep(20)
        assert crew.owners == {"0": "a", "1": "b", "2": "b", "3": "b"}
        freed.set()
        await crew.until(b=4)


async def test_a_shard_that_returns_during_its_hand_over_is_worked_on_again(zk, other):
    async def slow(shard):
        await shard.wait_stopping()
        await trio.sleep(5)

    async with crew_of() as crew:
        crew.start("a", zk, 2, slow)
        await crew.until(a=2)
        crew.start("b", other, 2)
        await trio.sleep(1)
        crew.stops["b"].set()
        await trio.sleep(5)
        assert sorted(crew.starts.values()) == [1, 2]
        assert [each.stopping for each in crew.held.values()] == [False, False]


@pytest.mark.parametrize("late", [0, -0.1, -1, -math.inf, timedelta(seconds=-1)])
async def test_a_batch_that_is_late_does_not_wait_and_keeps_its_shard(zk, late):
    async def work(shard):
        began = trio.current_time()
        answers.append(await shard.wait_stopping(late))
        assert trio.current_time() == began
        stop.set()
        await shard.wait_stopping()
        answers.append(await shard.wait_stopping(late))

    answers, stop = [], trio.Event()
    await zk.run_shards("/w", 1, work, stop=stop, restart=None)
    assert answers == [False, True]


async def test_a_worker_joins_again_after_a_lost_session(fake, zk, other):
    async with crew_of() as crew:
        crew.start("a", zk)
        crew.start("b", other)
        await crew.until(a=4, b=4)
        former = [crew.held[name] for name, who in crew.owners.items() if who == "a"]
        assert not any(each.stopping for each in former)
        crew.expired.add(zk.session.id)
        fake.expire(zk.session.id)
        await trio.sleep(5)
        assert all(each.stopping and each.lost for each in former)
        await crew.until(a=4, b=4)
        assert not crew.ended


async def queued(zk, shards=8):
    """Count, for each worker, the shards' locks that it holds or waits for."""
    locks = [await zk.describe_lock(f"/w/locks/{number}") for number in range(shards)]
    return Counter(each.data.decode() for lock in locks for each in (*lock.holders, *lock.waiting))


async def test_a_restarted_worker_waits_for_its_predecessors_place_and_takes_no_second_share(
    fake, zk, other
):
    async with crew_of() as crew, fake.connect() as crashed:
        await crashed.create("/w/members/bad", ephemeral=True, makepath=True)
        crew.start("a", zk, name="good")
        await crew.until(a=4)
        crew.start("b", other, name="bad")
        await trio.sleep(5)
        assert await queued(zk) == {"a": 4}
        fake.expire(crashed.session.id)
        await crew.until(a=4, b=4)
        assert sorted(await zk.get_children("/w/members")) == ["bad", "good"]


async def passes():
    return True


@pytest.mark.parametrize("check", [None, passes])
async def test_a_second_worker_of_a_name_waits_and_says_so_until_it_is_stopped_or_the_first_leaves(
    zk, other, caplog, check
):
    async with crew_of() as crew:
        crew.start("a", zk, name="host")
        await crew.until(a=8)
        crew.start("b", other, name="host", check=check)
        await trio.sleep(30)
        assert await queued(zk) == {"a": 8}
        [line] = caplog.messages
        assert "/w/members/host waits, because another session" in line
        crew.stops["b"].set()
        await until(lambda: crew.ended == {"b": None})
        assert await zk.get_children("/w/members") == ["host"]
        crew.start("c", other, name="host", check=check)
        await trio.sleep(1)
        crew.stops["a"].set()
        await crew.until(c=8)


@pytest.mark.parametrize("loses", ["its session", "its znode"])
async def test_a_worker_whose_name_was_taken_meanwhile_gives_up_its_shards(fake, zk, other, loses):
    async with crew_of() as crew:
        crew.start("a", zk, name="host")
        await crew.until(a=8)
        async with other.transaction() as both:
            both.delete("/w/members/host")
            both.create("/w/members/host", ephemeral=True)
        if loses == "its session":
            fake.expire(zk.session.id)
        await trio.sleep(5)
        assert (await queued(other), crew.starts.total()) == ({}, 8)
        await other.delete("/w/members/host")
        await crew.until(a=8)


async def test_a_worker_whose_znode_is_deleted_registers_again_and_is_not_interrupted(zk, other):
    async with crew_of() as crew:
        crew.start("a", zk, name="host")
        await crew.until(a=8)
        await other.delete("/w/members/host")
        await trio.sleep(5)
        assert await other.exists("/w/members/host")
        assert (len(crew.owners), crew.starts.total()) == (8, 8)


async def test_a_worker_hands_over_while_its_check_fails_and_nothing_runs_if_all_checks_fail(
    zk, other
):
    healthy, last_batches = {"a"}, []

    async def check(who):
        return who in healthy

    async def finish(shard):
        await shard.wait_stopping()
        last_batches.append(await shard.client.create("/batch-", sequence=True))

    async with crew_of() as crew:
        for who, each in (("a", zk), ("b", other)):
            crew.start(who, each, 8, finish, check=partial(check, who), check_seconds=1)
        await trio.sleep(5)
        assert (await queued(zk), crew.starts.total()) == ({"a": 8}, 8)
        for now, shares in (("ab", {"a": 4, "b": 4}), ("b", {"b": 8}), ("", {}), ("a", {"a": 8})):
            healthy = set(now)
            await trio.sleep(2)
            assert Counter(crew.owners.values()) == await queued(zk) == shares
            assert len(await zk.get_children("/w/members")) == len(now)
        assert len(last_batches) == 4 + 4 + 8
        crew.stops["b"].set()
        await until(lambda: crew.ended == {"b": None})


async def test_a_time_limit_around_a_worker_logs_no_failure_and_counts_its_shards_as_released(
    fake, caplog
):
    async with fake.connect(instruments=[counting := client.CountingInstrument()]) as zk:
        with pytest.raises(trio.TooSlowError), trio.fail_after(5):
            await zk.run_shards("/w", 8, client.Shard.wait_stopping)
    assert (counting.counts().lock_holds.count, caplog.messages) == (8, [])


async def test_the_log_of_a_lost_shard_warns_of_an_overlap(zk, other, caplog):
    async with crew_of() as crew:
        crew.start("a", zk, 1)
        await crew.until(a=1)
        await other.delete("/w/locks/0", recursive=True)
        await until(lambda: crew.starts["0"] == 2)
    assert "the shard 0 is lost. Its work may have overlapped" in caplog.text


@at_real_servers
async def test_the_children_of_a_list_are_shards_that_come_and_go(zk, other, caplog):
    async def finish(shard):
        await shard.wait_stopping()
        await shard.client.create(f"/done-{shard.name}")

    async with crew_of() as crew:
        crew.start("a", zk, "/tenants", finish)
        await until(lambda: "/tenants does not exist" in caplog.text)
        await other.put_many({"/tenants/acme": b"", "/tenants/zoë": b""})
        await crew.until(a=2)
        await other.delete("/tenants/acme")
        await crew.until(a=1)
        assert await zk.exists("/done-acme")
        assert crew.starts == {"acme": 1, "zoë": 1}
        assert await zk.get_children("/tenants") == ["zoë"]


async def test_a_list_beyond_the_limit_refuses_new_workers_and_stops_no_running_one(
    zk, other, caplog, monkeypatch
):
    monkeypatch.setattr("coord.client._recipes.shards.SHARDS_MAX", 1)
    await zk.ensure_path("/tenants/a")
    async with crew_of() as crew:
        crew.start("a", zk, "/tenants")
        await crew.until(a=1)
        await zk.create("/tenants/b")
        crew.start("b", other, "/tenants")
        await trio.sleep(1)
        assert "2 shards exceed the limit of 1" in str(crew.ended["b"])
        assert "ignore new shards" in caplog.text
        assert (crew.owners, crew.starts) == ({"a": "a"}, {"a": 1})


@pytest.mark.parametrize("shards", [4, "/tenants"])
async def test_another_definition_is_refused_even_if_no_worker_lives(fake, zk, shards):
    fake.drop_reply(OpCode.CREATE2)
    with trio.move_on_after(5):
        await zk.run_shards("/w", 8, client.Shard.wait_stopping)
    with pytest.raises(ValueError, match=r'"shards": 8.*stop all the old workers'):
        await zk.run_shards("/w", shards, pytest.fail)


@pytest.mark.parametrize("loses", ["its session", "a lock"])
async def test_no_work_begins_again_under_another_definition(fake, zk, other, loses):
    async with crew_of() as crew:
        crew.start("a", zk, 1)
        await crew.until(a=1)
        await other.set("/w/definition", b'{"shards": 2}')
        if loses == "a lock":
            await other.delete("/w/locks/0", recursive=True)
        else:
            fake.expire(zk.session.id)
        await until(lambda: crew.ended)
        assert "two owners" in str(crew.ended["a"])
        assert crew.starts == {"0": 1}


async def poisoned(shard):
    await trio.sleep(1)
    await shard.wait_stopping(1000 / int(shard.name))
    await shard.client.create("/finished")


async def test_a_poisonous_shard_is_retried_with_pauses_and_disturbs_no_other(zk, caplog):
    starts = Counter()

    async def work(shard):
        starts[shard.name] += 1
        await poisoned(shard)

    with trio.move_on_after(30):
        await zk.run_shards("/w", 2, work)
    assert starts["1"] == 1
    assert 6 < starts["0"] < 12
    assert "the shard 0 of /w has failed" in caplog.text


@pytest.mark.parametrize("restart", [None, client.Backoff(times=2)])
async def test_an_error_without_a_pause_left_is_raised_after_the_other_shards_finish(zk, restart):
    with pytest.raises(ZeroDivisionError):
        await zk.run_shards("/w", 2, poisoned, restart=restart)
    assert await zk.exists("/finished")
    assert await zk.get_ephemerals() == []


async def test_the_log_promises_no_retry_after_an_error_in_a_hand_over(zk, caplog):
    stop = trio.Event()

    async def work(shard):
        stop.set()
        await shard.wait_stopping()
        raise ZeroDivisionError

    await zk.run_shards("/w", 1, work, stop=stop)
    [line] = [each for each in caplog.messages if "ZeroDivisionError" in each]
    assert "the shard 0 of /w has failed during its hand-over" in line


async def test_work_that_returns_keeps_its_shard_and_is_called_again_each_second(zk):
    tokens = []
    with trio.move_on_after(3.5):
        await zk.run_shards("/w", 1, lambda shard: tokens.append(shard.token))
    assert tokens == tokens[:1] * 4


async def test_a_worker_outlasts_an_outage_and_can_be_stopped_during_one(autojump_clock):
    with trio.fail_after(300):
        async with (
            testing.ensemble(replicas=1) as servers,
            servers.connect(when_away="fail") as zk,
            crew_of() as crew,
        ):
            crew.start("a", zk)
            await crew.until(a=8)
            servers.stop(1)
            await trio.sleep(30)
            assert (crew.owners, crew.ended) == ({}, {})
            servers.start(1)
            await crew.until(a=8)
            servers.stop(1)
            crew.stops["a"].set()
            await trio.sleep(3)
            assert crew.ended == {"a": None}


async def test_a_worker_ends_with_its_client(fake):
    async with crew_of() as crew:
        async with fake.connect() as zk:
            crew.start("a", zk, restart=client.Backoff())
            await crew.until(a=8)
        await until(lambda: crew.ended)
        assert isinstance(crew.ended["a"], client.ClientClosed)


@pytest.mark.parametrize(
    ("given", "message"),
    [
        *(({"shards": each}, "shards must be") for each in (0, True, 2.5, "64", ["a"])),
        *(({"shards": each}, "separate znode") for each in ("/", "/w", "/w/list")),
        ({"shards": 4097}, "limit of 4096"),
        ({"work": None}, "work must be a function"),
        *(({"name": each}, "name must be") for each in ("a/b", 7)),
        ({"check": True}, "check must be a function"),
        ({"check": print, "check_seconds": 0}, "seconds' must be > 0"),
        ({"check": print, "check_seconds": "10"}, "check_seconds must be"),
        ({"grace": -1}, "grace must be"),
        ({"restart": 3}, "restart must be"),
        *(({"stop": each}, "stop must be an Event") for each in (True, trio.Event)),
        ({"prove": "hope"}, "prove must be"),
    ],
)
async def test_an_invalid_argument_is_refused_before_anything_is_stored(zk, given, message):
    with pytest.raises(ValueError, match=message):
        await zk.run_shards("/w", **{"shards": 2, "work": print, **given})
    assert await zk.exists("/w") is None


def test_the_manuals_test_vectors_give_the_shard_of_a_key():
    rows = re.findall(r'\| `"(.*)"` \| `(\w+)` \| (\d+) \| (\d+) \|', page("guide/shards"))
    assert len(rows) == 4
    for key, first_bytes, *names in rows:
        assert [client.shard_of(key, count) for count in (64, 1000)] == names
        assert client.shard_of(key, 2**32) == str(int(first_bytes, 16))


def test_a_key_has_the_same_shard_as_text_bytes_or_number():
    assert {client.shard_of(key, 1000) for key in (42, "42", b"42")} == {str(0x73475CB4 % 1000)}
    for key, count in ((1.5, 8), (None, 8), ("a", 0)):
        with pytest.raises(ValueError, match="must be"):
            client.shard_of(key, count)
