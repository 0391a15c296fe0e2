"""When a time limit expires, the error says what the call was waiting for."""

from datetime import timedelta

import pytest
import trio
import trio.testing

from tests.client.support.waiting import enter, told


async def test_a_timedelta_as_the_limit_of_a_wait_keeps_its_fraction(zk, other):
    async with other.lock("/x"):
        for seconds in (1.5, 1):
            with pytest.raises(trio.WouldBlock, match=f"timed out after {seconds} s"):
                async with zk.lock("/x", timeout=timedelta(seconds=seconds)):
                    pass


async def second(iteration):
    await anext(iteration)
    await anext(iteration)


async def find(zk):
    async with zk.discover("/a") as service:
        await service.wait()


WAITS = {
    "its turn to acquire /held": lambda zk: enter(zk.lock("/held")),
    "an entry of the queue /a": lambda zk: enter(zk.queue("/a").claim()),
    "the opening of the barrier /held": lambda zk: zk.barrier("/held").wait(),
    "the others to enter the barrier /a": lambda zk: enter(zk.double_barrier("/a", 2)),
    "a change of /a": lambda zk: second(zk.watch("/a")),
    "a change of /held": lambda zk: second(zk.observe("/held")),
    "an instance of /a": find,
}


@pytest.mark.parametrize("what", WAITS)
async def test_a_time_limit_of_trio_says_what_was_waited_for(fake, zk, what):
    async with fake.connect() as other, other.lock("/held"):
        with pytest.raises(trio.TooSlowError) as caught, trio.fail_after(2):
            await WAITS[what](zk)
    assert f"\nwaited for {what}\n" in told(caught.value)
    assert "server" not in told(caught.value)


async def test_a_time_limit_says_that_no_server_answered(fake):
    async def unless_down(host, port):
        if is_down:
            raise ConnectionRefusedError(111, "refused")
        return await fake.open_stream(host, port)

    is_down = False
    async with fake.connect(open_stream=unless_down) as zk:
        is_down = True
        fake.cut()
        await trio.sleep(0.1)
        for what, call in {
            "a server to answer get_data /a": zk.get("/a"),
            "a server to answer create /a": zk.create("/a"),
            "its turn to acquire /a": enter(zk.lock("/a")),
            "a session": enter(fake.connect(open_stream=unless_down)),
        }.items():
            with pytest.raises(trio.TooSlowError) as caught, trio.fail_after(1):
                await call
            assert f"waited for {what}\nno server answered: " in told(caught.value)
