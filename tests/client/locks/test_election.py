"""Leader election: a term is a hold like a lock, and any client can observe who leads."""

import itertools
import threading
from functools import partial

import pytest
import trio
import trio.testing

from coord import client
from coord.base.wire.numbers import OpCode, WatcherType
from coord.client import testing
from coord.client._locks.queue.layouts import ELECTIONS
from tests.client.conftest import at_real_servers, layouts
from tests.client.flavours.clients import in_asyncio
from tests.client.support.waiting import contenders, says_nothing, until_quiet

OTHERS = [f"{'0' * 32}-{99:016x}-{number:010d}" for number in (1, 2)]
"""Names of contenders of another client."""


@at_real_servers
@layouts
async def test_leaders_follow_each_other_and_are_seen(zk, layout):
    terms: list[tuple[bytes, int]] = []
    seen = []

    async def stand(name):
        async with zk.lead("/svc", name, layout=layout) as term:
            terms.append((name, term.token))
            await trio.sleep(1)

    async with trio.open_nursery() as nursery, zk.observe("/svc", layout=layout) as leaders:
        assert await anext(leaders) is None
        for name in (b"a", b"b", b"c"):
            nursery.start_soon(stand, name)
            await until_quiet()
        async for leader in leaders:
            if leader is not None:
                seen.append((leader.data, leader.token))
            elif len(seen) == 3:  # an earlier None is only the gap between two leaders
                break
    assert seen == terms == sorted(terms, key=lambda each: each[1])
    assert [name for name, _ in terms] == [b"a", b"b", b"c"]


async def test_a_new_candidate_wakes_no_observer(fake, zk, other):
    async with zk.observe("/svc") as leaders, zk.lead("/svc", b"a"):
        assert (await anext(leaders)).data == b"a"
        [connection] = (each for each in fake.connections if each.session.id == zk.session.id)
        reads = fake.requests[OpCode.GET_CHILDREN2]
        async with trio.open_nursery() as nursery:
            for _ in range(5):
                nursery.start_soon(other.lead("/svc", b"b").__aenter__)
            assert await says_nothing(leaders, 1)
            nursery.cancel_scope.cancel()
        assert not connection.watched(WatcherType.CHILDREN)
        assert fake.requests[OpCode.GET_CHILDREN2] - reads <= 15


@layouts
async def test_a_leader_can_update_its_value(fake, zk, other, layout):
    async with zk.lead("/svc", b"starting", layout=layout) as term:
        leaders = other.observe("/svc", layout=layout)
        assert (await anext(leaders)).data == term.value == b"starting"
        fake.drop_reply(OpCode.SET_DATA)
        await term.update(b"ready")
        assert await anext(leaders) == client.Leader(b"ready", term.token)
        assert term.value == b"ready"
        # The term keeps the new value even if the call is cancelled.
        with trio.CancelScope() as scope:
            fake.before(OpCode.SET_DATA, scope.cancel)
            await term.update(b"busy")
        assert scope.cancelled_caught
        assert await anext(leaders) == client.Leader(b"busy", term.token)
        assert term.value == b"busy"
        fake.expire(other.session.id)
    assert await anext(leaders) is None  # the observer continues in a new session


async def test_a_former_leader_can_neither_update_its_value_nor_name_a_successor(fake, zk):
    with pytest.raises(client.LockLost, match="deleted"):
        async with zk.lead("/svc", b"a") as term:
            fake.before(OpCode.SET_DATA, lambda: fake.tree.delete(term.guard().path))
            with pytest.raises(client.LockLost):
                await term.update(b"b")
            assert term.value == b"a"
            await trio.sleep_forever()
    with pytest.raises(client.LockLost, match="deleted"):
        async with zk.lead("/svc", b"a") as term:
            for name, data in zip(OTHERS, (b"b", b"c"), strict=True):
                fake.tree.put(f"/svc/{name}", data, owner=99)
            fake.before(OpCode.MULTI, lambda: fake.tree.delete(term.guard().path))
            await term.resign_to(b"c")
    assert contenders(fake, "/svc") == OTHERS


MEETINGS = {
    "nothing": lambda fake: None,
    "a lost reply": lambda fake: fake.drop_reply(OpCode.MULTI),
    "a lost request": lambda fake: fake.drop_request(OpCode.MULTI),
    "one who leaves": lambda fake: fake.before(
        OpCode.MULTI, lambda: fake.tree.delete(f"/svc/{contenders(fake, '/svc')[1]}")
    ),
}


@pytest.mark.parametrize("meet", MEETINGS.values(), ids=MEETINGS)
async def test_a_resigning_leader_can_name_its_successor(fake, zk, meet):
    """The contenders ahead of the named successor move behind it, and tokens still rise."""
    led: list[tuple[bytes, int]] = []

    async def stand(data):
        async with fake.connect() as own, own.lead("/svc", data) as term:
            led.append((data, term.token))
            await trio.sleep(1)
            assert len(contenders(fake, "/svc")) == 4 - len(led)

    async with trio.open_nursery() as nursery, zk.lead("/svc", b"a") as first:
        for data in (b"b", b"c", b"d"):
            nursery.start_soon(stand, data)
            await trio.sleep(1)
        meet(fake)
        await first.resign_to(b"c")
        await trio.sleep_forever()
    assert [data for data, _ in led] == [b"c", b"d", b"b"]
    tokens = [first.token, *(token for _, token in led)]
    assert tokens == sorted(tokens)


async def test_a_leader_keeps_its_term_if_it_cannot_resign_to_the_successor(fake, zk):
    async with zk.lead("/svc", b"a") as term:
        with pytest.raises(LookupError):
            await term.resign_to(b"a")
        fake.tree.put(f"/svc/{OTHERS[0]}", b"b")
        fake.tree.put(f"/svc/{OTHERS[1]}", b"c", owner=99)
        fake.tree.put(f"/svc/{OTHERS[0]}/child", b"")  # so it cannot be deleted
        with pytest.raises(client.NotEmpty):
            await term.resign_to(b"c")
        await trio.sleep(1)
        term.check()
    async with zk.lead("/other", b"a", layout="kazoo") as term:
        with pytest.raises(ValueError, match="layout"):
            await term.resign_to(b"b")


def test_both_of_curators_elections_recognise_our_candidates():
    names = ELECTIONS["coord"].paths("", "write", "marker", 1)
    assert {"latch", "lock"} <= {name.split("-")[-2] for name in names}


# `run_leader`, which joins the election again after each term.
async def test_run_leader_rejoins_the_election_after_each_loss(fake, zk):
    terms = []

    async def work(term):
        terms.append(term.token)
        if len(terms) == 1:
            fake.expire(zk.session.id)
        elif len(terms) == 2:
            term.resign()
        else:
            return "done"
        await trio.sleep_forever()
        raise AssertionError

    assert await zk.run_leader("/svc", work) == "done"
    assert await zk.run_leader("/svc", lambda _term: 5, restart=client.Backoff(times=1)) == 5
    assert terms == sorted(terms)
    assert fake.tree.names("/svc") == []


async def test_the_loss_of_another_lock_is_an_error_of_the_work_and_ends_it(fake, zk):
    terms = []

    async def work(term):
        terms.append(term)
        async with zk.lock("/other") as held:
            fake.tree.delete(held.guard().path)
            await trio.sleep_forever()

    with pytest.raises(client.LockLost) as caught:
        await zk.run_leader("/svc", work)
    assert caught.value.path == "/other"
    assert len(terms) == 1
    assert fake.tree.names("/svc") == []


async def test_an_error_of_the_work_is_followed_by_another_term_after_a_pause(zk):
    began = []

    async def work(term):
        began.append(trio.current_time())
        raise KeyError("mine")

    with pytest.raises(KeyError):
        await zk.run_leader("/svc", work, restart=client.Backoff(first=1, longest=2, times=3))
    pauses = [late - early for early, late in itertools.pairwise(began)]
    assert len(pauses) == 3
    assert 0.5 <= pauses[0] <= 1.1
    assert all(1 <= each <= 2.1 for each in pauses[1:])


def in_trio(program):
    async def main():
        async with testing.ensemble(replicas=1) as servers, servers.connect() as zk:
            await program(zk)

    trio.run(main)


def in_threads(program):
    with client.blocking.entered(testing.ensemble(replicas=1)) as servers, servers.connect() as zk:
        program(zk)


@pytest.mark.parametrize("run", [in_trio, in_asyncio, in_threads])
def test_each_failure_logs_the_path_and_a_new_error_logs_its_traceback(run, caplog):
    def charge(order):
        return order["price"]

    def refund(order):
        return -order["price"]

    steps = [charge, charge, refund, refund, charge, len]

    def work(_term):
        steps.pop(0)({})

    async def async_work(term):
        work(term)

    chosen = work if run is in_threads else async_work
    run(lambda zk: zk.run_leader("/svc", chosen, restart=client.Backoff(longest=0.001)))
    lines = [each for each in caplog.records if "KeyError('price')" in each.message]
    assert all("/svc" in each.message for each in lines)
    assert [bool(each.exc_info) for each in lines] == [True, False, True, False, True]
    assert "in refund" in caplog.text


async def test_the_pauses_start_over_after_a_term_that_has_lasted(zk):
    began = []

    async def work(term):
        began.append(trio.current_time())
        await trio.sleep(60 if len(began) == 3 else 0)
        raise OSError

    with pytest.raises(OSError, match=r"^$"):
        await zk.run_leader("/svc", work, restart=client.Backoff(first=1, longest=60, times=2))
    assert len(began) == 5
    assert began[3] - began[2] <= 61.1


async def test_a_candidate_whose_client_is_closed_does_not_try_again(fake, caplog):
    async with fake.connect() as zk:
        pass
    with trio.fail_after(60), pytest.raises(client.ClientClosed):
        await zk.run_leader("/service", print, restart=client.Backoff())
    assert caplog.messages == []


async def test_an_observer_takes_no_persistent_child_for_a_candidate(fake, zk):
    await zk.create("/svc/block-0000000000", makepath=True)
    for _ in range(10):  # an observer that keeps listing fails
        fake.before(OpCode.GET_CHILDREN2, lambda: None)
    fake.refuse_next(OpCode.GET_CHILDREN2, client.NoAuth.code)
    assert await anext(zk.observe("/svc")) is None


def test_not_even_the_first_pause_is_longer_than_the_longest():
    assert max(client.Backoff(first=10, longest=1, times=3).pauses()) <= 1


async def test_a_leader_that_has_resigned_rejoins_the_election_after_a_second(zk):
    began = []

    async def work(term):
        began.append(trio.current_time())
        if len(began) == 1:
            term.resign()
            await trio.sleep_forever()

    await zk.run_leader("/svc", work)
    assert began[1] - began[0] == pytest.approx(1)


async def test_a_leader_writes_all_its_znodes_and_goes_on_watching_them(fake, zk):
    with trio.fail_after(1), pytest.raises(client.LockLost, match="deleted"):
        async with zk.lead("/e", b"old") as term:
            await zk.create("/e/news", b"new")  # from now on the leader watches each of its znodes
            await until_quiet()
            await term.update(b"new")
            await zk.delete("/e/news")
            await until_quiet()
            published = [znode.data for _path, znode in fake.tree.items("/e")[1:]]
            fake.tree.delete(f"/e/{contenders(fake, '/e')[0]}")
            await trio.sleep_forever()
    assert published == [b"new"] * 4


async def test_work_that_meets_another_client_that_is_closed_is_run_again(zk):
    errors = [client.ClientClosed("another client")]

    async def work(_term):
        if errors:
            raise errors.pop()
        return "done"

    assert await zk.run_leader("/svc", work, restart=client.Backoff()) == "done"


async def test_a_term_keeps_its_value_when_the_write_is_refused(fake, zk):
    async with zk.lead("/svc", b"old") as term:
        fake.refuse_next(OpCode.SET_DATA, client.NoAuth.code)
        with pytest.raises(client.NoAuth):
            await term.update(b"new")
        assert term.value == b"old"


async def test_a_leader_whose_znode_goes_as_it_names_a_successor_loses_its_term(fake, zk):
    await zk.create("/e")
    with pytest.raises(client.LockLost, match="deleted") as lost:
        async with zk.lead("/e") as term:
            await until_quiet()
            (own,) = contenders(fake, "/e")
            fake.tree.put("/e/next__lock__0000000099", b"next")
            fake.before(OpCode.MULTI, partial(fake.tree.delete, f"/e/{own}"))
            fake.before(OpCode.MULTI, partial(fake.tree.delete, "/e/next__lock__0000000099"))
            with trio.CancelScope(shield=True):
                await term.resign_to(b"next")
    assert isinstance(lost.value.__cause__, client.LockLost), "it does not try again"


async def test_an_observer_that_is_cancelled_while_it_reads_sees_the_leader_later(fake, zk, other):
    async with zk.observe("/svc") as leaders:
        assert await anext(leaders) is None
        async with other.lead("/svc", b"me"):
            await until_quiet()
            with trio.CancelScope() as reading:
                fake.before(OpCode.GET_CHILDREN2, reading.cancel)
                await anext(leaders)
            assert reading.cancelled_caught
            with trio.fail_after(1):
                assert (await anext(leaders)).data == b"me"


async def test_an_observer_sees_a_leader_that_comes_just_before_its_watch(fake, zk):
    await zk.create("/e")
    fake.before(OpCode.GET_CHILDREN2, list)  # the first listing sets no watch
    fake.before(OpCode.GET_CHILDREN2, partial(fake.tree.put, "/e/a__lock__0000000000", b"new"))
    async with zk.observe("/e") as leaders:
        assert (await anext(leaders)).data == b"new"


async def test_a_leader_that_rejoins_the_election_logs_its_loss(fake, zk, caplog):
    async def work(term):
        if zk.session is first:
            fake.expire(zk.session.id)
            await trio.sleep(20)

    first = zk.session
    await zk.run_leader("/svc", work)
    assert caplog.text.count("leadership lost") == 1


async def test_run_leader_passes_its_data_layout_and_prove_to_the_election(fake, zk):
    async def work(term):
        (name,) = contenders(fake, "/svc")
        return name[:3], fake.tree[f"/svc/{name}"].data, term.prove

    found = await zk.run_leader("/svc", work, b"me", layout="curator", prove="ping")
    assert found == ("_c_", b"me", "ping")


def candidate(fake, number, name="c002d000{0:024x}-{0:016x}-{0:010d}"):
    """Create another client's candidate znode, with `number` as its data, and return its path."""
    path = f"/svc/{name.format(number)}"
    fake.tree.put(path, b"%d" % number, owner=77)
    return path


async def test_an_observer_lists_the_candidates_again_only_after_several_have_gone(fake, zk):
    await zk.create("/svc")
    paths = [candidate(fake, number) for number in range(10)]
    async with zk.observe("/svc") as leaders:
        assert (await anext(leaders)).data == b"0"
        for gone, listings in ([0], 0), ([1], 0), ([3, 2], 0), ([6, 5, 4], 1), ([7], 0):
            fake.requests.clear()
            for number in gone:
                fake.tree.delete(paths[number])
            assert (await anext(leaders)).data == b"%d" % (max(gone) + 1)
            assert fake.requests[OpCode.GET_CHILDREN2] == listings


async def test_an_observer_sees_the_reader_that_a_writer_of_curator_leaves_behind(fake, zk):
    await zk.create("/svc")
    writer = candidate(fake, 0, "_c_a-__WRIT__{:010d}")
    candidate(fake, 1)
    async with zk.observe("/svc") as leaders:
        await anext(leaders)
        reader = candidate(fake, 0, "_c_b-__READ__{:010d}")
        fake.tree.delete(writer)
        assert (await anext(leaders)).token == (await zk.exists(reader)).czxid


# Stopping.
async def never(_term):
    raise AssertionError("a term has begun")


async def set_after(seconds, stop):
    await trio.sleep(seconds)
    stop.set()


async def test_a_candidate_that_is_stopped_already_writes_nothing(zk):
    (stop := trio.Event()).set()
    assert await zk.run_leader("/svc", never, stop=stop) is None
    assert not await zk.exists("/svc")


@pytest.mark.parametrize("is_cut_off", [False, True])
async def test_a_stopped_standby_returns_none_and_leaves(autojump_clock, nursery, is_cut_off):
    async def stop_later():
        await trio.sleep(1)
        if is_cut_off:
            servers.partition(zk)
        await set_after(1, stop)

    stop = trio.Event()
    async with (
        testing.ensemble(1) as servers,
        servers.connect() as zk,
        servers.connect() as other,
        other.lead("/svc"),
    ):
        nursery.start_soon(stop_later)
        began = trio.current_time()
        with trio.fail_after(60):
            assert await zk.run_leader("/svc", never, stop=stop) is None
        assert trio.current_time() - began < 3.2
        servers.heal()
        await trio.sleep(20)
        assert not (await other.describe_lock("/svc")).waiting


async def test_a_standby_that_wins_just_after_the_stop_begins_no_term(fake, zk, other):
    stop = trio.Event()
    async with trio.open_nursery() as nursery, other.lead("/svc"):
        nursery.start_soon(partial(zk.run_leader, "/svc", never, stop=stop))
        await trio.sleep(1.001)
        stop.set()
    assert fake.tree.names("/svc") == []


async def test_a_standby_whose_client_closes_just_after_the_stop_returns_none(fake, other):
    async def stand():
        results.append(await zk.run_leader("/svc", never, stop=stop))

    stop, results = trio.Event(), []
    async with other.lead("/svc"), trio.open_nursery() as nursery, fake.connect() as zk:
        nursery.start_soon(stand)
        await trio.sleep(1.001)
        stop.set()
    assert results == [None]


async def test_a_stop_ends_the_pause_between_restarts(zk, nursery):
    nursery.start_soon(set_after, 1, stop := trio.Event())
    with trio.fail_after(2):
        restart = client.Backoff(100, 100)
        assert await zk.run_leader("/svc", lambda _: 1 / 0, restart=restart, stop=stop) is None


async def test_a_stopped_leader_finishes_its_work(zk):
    async def work(term):
        stop.set()
        await trio.sleep(3)
        term.check()
        return "done"

    stop = trio.Event()
    assert await zk.run_leader("/svc", work, stop=stop) == "done"


@pytest.mark.parametrize("error", [KeyError(), ExceptionGroup("", [KeyError()]), SystemExit()])
async def test_an_error_of_the_last_work_is_raised_as_it_is_despite_restart(zk, error):
    async def work(_term):
        stop.set()
        await trio.sleep(1)
        raise error

    with pytest.raises(type(error)) as caught:
        await zk.run_leader("/svc", work, restart=client.Backoff(), stop=(stop := trio.Event()))
    assert repr(caught.value) == repr(error)


async def test_a_candidate_rejoins_after_a_loss_only_until_it_is_stopped(fake, zk, caplog):
    async def work(term):
        terms.append(term)
        if len(terms) == 2:
            stop.set()
        fake.expire(zk.session.id)
        await trio.sleep_forever()

    stop, terms = trio.Event(), []
    assert await zk.run_leader("/svc", work, stop=stop) is None
    assert len(terms) == 2
    assert caplog.text.count("joins the election again") == 1


async def lose_the_last_term(fake, zk, error):
    async def work(_term):
        stop.set()
        fake.expire(zk.session.id)
        try:
            await trio.sleep_forever()
        finally:
            raise error

    return await zk.run_leader("/svc", work, restart=client.Backoff(), stop=(stop := trio.Event()))


async def test_the_loss_of_the_last_term_does_not_hide_an_error_of_its_work(fake, zk):
    with pytest.raises(KeyError):
        await lose_the_last_term(fake, zk, KeyError())


@pytest.mark.parametrize("is_grouped", [False, True])
@pytest.mark.parametrize(
    "error", [client.LockLost("/inner", 1, "expired"), client.SessionChanged()]
)
async def test_last_work_that_only_meets_the_loss_has_not_failed(fake, zk, error, is_grouped):
    error = ExceptionGroup("", [error]) if is_grouped else error
    assert await lose_the_last_term(fake, zk, error) is None


async def test_a_candidate_with_a_stop_can_still_time_out_and_be_cancelled(zk, other):
    async with other.lead("/svc"):
        with pytest.raises(client.TimedOut):
            await zk.run_leader("/svc", never, stop=trio.Event(), timeout=1)
        with pytest.raises(trio.TooSlowError), trio.fail_after(1):
            await zk.run_leader("/svc", never, stop=trio.Event())


@pytest.mark.parametrize("odd", [True, False, 0, trio.Event, print])
async def test_a_stop_must_be_an_event(zk, odd):
    with pytest.raises(ValueError, match="stop must be an Event"):
        await zk.run_leader("/svc", never, stop=odd)


@pytest.mark.parametrize("run", [in_asyncio, in_threads])
def test_threads_and_asyncio_get_the_error_of_the_last_work(run):
    def work(_term):
        stop.set()
        raise KeyError

    async def async_work(term):
        work(term)

    stop, chosen = threading.Event(), work if run is in_threads else async_work
    with pytest.raises(KeyError):
        run(lambda zk: zk.run_leader("/svc", chosen, restart=client.Backoff(), stop=stop))
