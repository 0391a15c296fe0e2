"""A replica's start and stop: what it logs, and what it waits for, such as a new leader."""

from types import SimpleNamespace

import pytest
import trio

from coord.server.driver import lifecycle
from coord.server.driver.disk.folder_chores import ADDRESSES
from coord.server.driver.lifecycle import HAND_OVER_S, before_a_signal, hand_over
from tests.backups.restores import config
from tests.support.commands import run_python


@pytest.mark.parametrize(("wait_s", "told"), [(0, []), (1.5, ["waiting"])])
async def test_the_service_manager_is_told_of_a_wait_once_there_is_one(
    autojump_clock, wait_s, told
):
    said = []
    service_manager = SimpleNamespace(notify=lambda status, **_rest: said.append(status))

    async def found():
        await trio.sleep(wait_s)
        return "found"

    async def signals():
        await trio.sleep_forever()
        yield

    assert await before_a_signal(found, "waiting", service_manager, signals()) == "found"
    assert said == told


@pytest.mark.parametrize(
    ("linked", "after_s", "waited_s", "told"),
    [
        ({2}, (1, 9), 1, ""),
        ({3}, (1, 9), 0, ""),  # only an observer is connected
        ({2}, (9, 9), HAND_OVER_S, "no successor took over"),
        ({2}, (9, 1), 1, "a second signal came"),
    ],
)
async def test_a_leader_waits_for_a_successor_that_can_come(
    nursery, autojump_clock, linked, after_s, waited_s, told
):
    successor_s, signal_s = after_s

    async def elect():
        await trio.sleep(successor_s)
        node.leader = 2

    async def signals():
        await trio.sleep(signal_s)
        yield 15

    node = SimpleNamespace(established=True, leader=1, resign=lambda: nursery.start_soon(elect))
    node.membership = SimpleNamespace(other_voters=(2,))
    node.stopping = {1}
    replica = SimpleNamespace(id=1, node=node, links=SimpleNamespace(ready=dict.fromkeys(linked)))
    lines = []
    begun = trio.current_time()
    received = signals()
    await hand_over(replica, lambda: None, lines.append, received)
    await received.aclose()
    assert trio.current_time() - begun == pytest.approx(waited_s, abs=0.05)
    assert [line.text[: len(told)] for line in lines] == [told] * bool(told)


def test_no_class_of_an_election_is_left_to_complete_after_the_warm_up():
    program = """
import trio
from coord.base import frozen
from coord.server import main as server
left = lambda: sum(cls.__module__ == "coord.core.consensus.messages" for cls in frozen.incomplete())
before = left()
trio.run(server.lifecycle.warm_up)
print(before > 10, left())
"""
    assert run_python("-c", program).split() == ["True", "0"]


@pytest.mark.parametrize(("began_empty", "reason"), [(False, ""), (True, "no gcc")])
def test_a_start_names_an_empty_folder_and_a_failed_compilation(
    tmp_path, monkeypatch, began_empty, reason
):
    monkeypatch.setattr(lifecycle, "NOT_COMPILED", reason)
    monkeypatch.setattr(lifecycle, "doubts", lambda *_: ["a doubt"])
    lines = []
    warnings = []
    lifecycle.log_start(config(tmp_path), lines.append, warnings.append, began_empty=began_empty)
    assert lines[0].text.startswith(f"started, clients at host1:2181, data in {tmp_path}")
    assert ("an empty folder" in lines[0].text) == began_empty
    failure = ["this installation could not be compiled: no gcc"] * bool(reason)
    assert [line.partition(".")[0] for line in warnings] == [*failure, "a doubt"]


async def test_a_follower_has_nothing_to_hand_over():
    node = SimpleNamespace(established=True, leader=2, resign=pytest.fail)
    node.membership = SimpleNamespace(other_voters=(2,))
    node.stopping = {1}
    replica = SimpleNamespace(id=1, node=node, links=SimpleNamespace(ready={2: None}))
    await hand_over(replica, pytest.fail, pytest.fail, trio.open_memory_channel(0)[1])


@pytest.mark.usefixtures("autojump_clock")
async def test_the_warm_up_does_not_delay_the_start(monkeypatch):
    asked_s = []
    begun = trio.current_time()
    monkeypatch.setattr(
        "coord.base.frozen.incomplete", lambda: asked_s.append(trio.current_time()) or ()
    )
    await lifecycle.warm_up()
    assert asked_s == [pytest.approx(begun + lifecycle.WARM_UP_AFTER_S)]


async def test_a_start_recalls_addresses_then_waits_for_its_own_and_for_its_certificate(
    tmp_path, monkeypatch
):
    async def wait(wanted, _warn):
        steps.append(wanted)

    steps = []
    file = SimpleNamespace(data_dir=tmp_path, places={}, replicas=(), tls="files")
    (tmp_path / ADDRESSES).write_text('{"zk": ["10.0.0.1"]}')
    monkeypatch.setattr(lifecycle.dns, "recall", steps.append)
    for name in ("await_places", "await_certificate"):
        monkeypatch.setattr(lifecycle, name, wait)
    service_manager = SimpleNamespace(notify=dict)
    signals = trio.open_memory_channel(0)
    assert await lifecycle.can_begin(file, print, service_manager, signals[1])
    assert steps == [{"zk": ("10.0.0.1",)}, file.places, file.tls]
