"""A signal for the switch acts soon or never: nobody would expect a switch later."""

import pytest
import trio

from coord.base.wire.numbers import OpCode
from coord.programs.migration.trigger import ANSWERED_S, LOOK_EVERY_S, Trigger

DROPPED = "not switched: coord does not answer; send SIGUSR1 again when it does"


@pytest.fixture
async def zk(servers):
    async with servers.connect(session_timeout=40) as zk:
        yield zk


@pytest.fixture
def said():
    return []


@pytest.fixture
async def trigger(zk, said):
    made = Trigger({"coord": zk}, said.append)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(made.drop_while_away)
        yield made
        nursery.cancel_scope.cancel()


async def test_a_signal_outlasts_a_long_scan_while_both_ensembles_answer(trigger, said):
    trigger.ask()
    await trio.sleep(60)
    assert (trigger.take(), said) == (True, [])


async def test_a_signal_is_dropped_if_an_ensemble_is_disconnected(servers, trigger, said):
    for replica in servers.replicas:
        servers.stop(replica)
    trigger.ask()
    await trio.sleep(LOOK_EVERY_S + 0.1)
    assert (trigger.take(), said) == (False, [DROPPED])
    for replica in servers.replicas:
        servers.start(replica)


async def test_a_signal_is_dropped_if_an_ensemble_keeps_its_connection_but_does_no_work(
    servers, zk, trigger, said
):
    """Replicas whose disks stall still answer pings."""
    servers.ignore_next_request(zk, OpCode.SYNC)
    trigger.ask()
    await trio.sleep(LOOK_EVERY_S + ANSWERED_S + 0.1)
    assert (trigger.take(), said) == (False, [DROPPED])
    servers.disconnect(zk)


async def test_a_signal_outlasts_a_hung_follower_that_the_client_must_first_leave(servers, said):
    followers = sorted({*servers.replicas} - {await servers.elected()})
    async with servers.connect(*followers) as zk, trio.open_nursery() as nursery:
        trigger = Trigger({"coord": zk}, said.append)
        nursery.start_soon(trigger.drop_while_away)
        for hung in followers:
            servers.pause(hung)
            trigger.ask()
            await trio.sleep(20)
            assert (trigger.take(), said) == (True, [])
            trigger.finish()
            servers.resume(hung)
            await trio.sleep(20)
        nursery.cancel_scope.cancel()


async def test_a_switch_that_has_begun_is_not_reported_as_dropped(servers, zk, trigger, said):
    servers.ignore_next_request(zk, OpCode.SYNC)
    trigger.ask()
    await trio.sleep(LOOK_EVERY_S + 1)
    assert trigger.take()
    await trio.sleep(ANSWERED_S)
    assert said == []
    servers.disconnect(zk)


async def test_a_signal_during_a_switch_starts_no_second_one_after_a_refusal(trigger, said):
    trigger.ask()
    trigger.ask()
    assert (trigger.take(), said) == (True, [])
    trigger.ask()
    trigger.finish()
    assert not trigger.take()
    assert said == ["not switched by this signal: an earlier one is still being handled"]
