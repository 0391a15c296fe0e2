"""When replies are slow, the client's deadlines and measured durations err on the safe side."""

from contextlib import suppress

import pytest
import trio

from coord import client
from tests.client.support.slow_line import SlowLine

DELAY = 2.0
HOLDS = {
    "lock": lambda zk, **how: zk.lock("/x", **how),
    "kazoo's lock": lambda zk, **how: zk.lock("/x", layout="kazoo", **how),
    "read lock": lambda zk, **how: zk.read_lock("/x", **how),
    "semaphore": lambda zk, **how: zk.semaphore("/x", 1, **how),
    "lead": lambda zk, **how: zk.lead("/x", **how),
    "lease": lambda zk, **how: zk.lease("/x", 30, **how),
    "claim": lambda zk, **how: zk.queue("/jobs").claim(**how),
}
holds = pytest.mark.parametrize("hold", HOLDS.values(), ids=HOLDS)


@pytest.fixture
async def line(servers):
    async with servers.connect() as zk:
        await zk.queue("/jobs").put(b"")
    return SlowLine(servers)


async def most_left(held, seconds):
    """Sample `held.seconds_left()` for `seconds`, and return the largest value."""
    most = 0
    for _ in range(seconds * 4):
        most = max(most, held.seconds_left())
        await trio.sleep(0.25)
    return most


@holds
async def test_a_proof_counts_from_the_request_also_when_it_is_renewed(line, hold):
    async with line.connect() as zk, hold(zk) as held:
        if_quick = await most_left(held, 40)
    async with line.connect(close_timeout=20) as zk:
        await zk.queue("/jobs").put(b"")
        line.delay = DELAY
        async with hold(zk) as held:
            assert 0 < await most_left(held, 40) <= if_quick - DELAY + 0.25


@holds
async def test_the_limit_of_a_wait_is_for_its_requests_too(line, servers, hold):
    async with line.connect() as zk, servers.connect() as other:
        line.delay, began = DELAY, trio.current_time()
        with pytest.raises(trio.WouldBlock):
            async with hold(zk, timeout=0.5 * DELAY):
                pass
        assert trio.current_time() - began <= 0.5 * DELAY + 1
        with trio.fail_after(25):  # shorter than an expiry of the session would take
            async with hold(other):
                pass


async def test_instruments_hear_durations_with_the_delay_in_them(line):
    heard = {}

    class Stopwatch(client.Instrument):
        def reply(self, call, error, seconds):
            heard[call.path] = seconds

        def lock_waited(self, path, token, seconds):
            heard["waited"] = seconds

        def lock_held(self, path, token, seconds):
            heard["held"] = seconds

    async with line.connect(instruments=[Stopwatch()]) as zk:
        zk.session.is_introduced = True  # on this line, each reply delays the next
        line.delay = DELAY
        await zk.create("/single")
        async with zk.batch() as batch:
            batch.create("/batched")
        began = trio.current_time()
        async with zk.lock("/x"):
            waited = trio.current_time() - began
            await trio.sleep(5)
    assert (heard["/single"], heard["/batched"]) == pytest.approx((DELAY, DELAY))
    assert heard["waited"] == pytest.approx(waited)
    assert 5 <= heard["held"] + 1e-6 < 5 + waited


async def test_a_pending_request_is_as_old_as_its_call(line, nursery):
    async with line.connect() as zk:
        line.delay = DELAY
        nursery.start_soon(zk.exists, "/a")
        await trio.sleep(DELAY / 2)
        (pending,) = zk.pending()
        assert pending.seconds == pytest.approx(DELAY / 2)
        await trio.sleep(DELAY)


async def test_connecting_and_closing_end_at_their_limits(line):
    line.delay, began = 4, trio.current_time()
    with pytest.raises(client.Away):
        async with line.connect(connect_timeout=3):
            pass
    assert trio.current_time() - began == pytest.approx(3)
    async with line.connect(close_timeout=2):
        began = trio.current_time()
    assert trio.current_time() - began == pytest.approx(2)


async def test_an_instance_rests_from_the_end_of_its_slow_failure(servers):
    async with (
        servers.connect() as zk,
        zk.member("/web", client.Instance("a:1").encode()),
        zk.discover("/web", eject_after=1, eject_seconds=10) as web,
    ):
        with suppress(OSError), web.using() as instance:
            await trio.sleep(20)
            raise OSError
        await trio.sleep(9)
        assert web.is_ejected(instance)
        await trio.sleep(2)
        assert not web.is_ejected(instance)


async def test_a_slow_registration_is_no_failed_health_check(line, servers):
    async def is_well():
        await trio.sleep(0.9)

    async with line.connect() as zk:
        line.delay = DELAY
        async with zk.member("/group", check=is_well, check_seconds=1) as member:
            await member.registered()
            for _ in range(40):
                await trio.sleep(0.5)
                assert member.is_registered


async def test_a_kept_znode_is_not_renewed_during_its_slow_release(line, servers):
    async with line.connect() as zk, servers.connect() as other:
        async with zk.keep("/x", b"ours", 30):
            await trio.sleep(9.8)  # a renewal is due after 10 s
            await other.set("/x", b"theirs")
            line.delay = 0.4
        await trio.sleep(5)
        assert (await other.get("/x")).data == b"theirs"
