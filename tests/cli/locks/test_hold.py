"""`coord lock`, mostly on a virtual clock: how it takes its lock, and ends its command.

The *guardian* is a second process, which ends the command before the lock can be lost. *Leftovers*
are processes that the command leaves running when it exits.
"""

import signal
from math import inf
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from coord.base.wire.numbers import OpCode
from coord.cli.child import guardian
from coord.cli.locks.hold import BACKGROUND_S, GRACE_SHARE, SAME_STOP_S, Holding
from coord.client import testing
from tests.cli.scripted import (
    GRACE_S,
    TIMEOUT_S,
    ForeignChild,
    FrailChild,
    NotedChild,
    ScriptedChild,
    ScriptedGuardian,
    SleepyChild,
    fail_after_connect,
    holding,
    stage,
    status_of,
)
from tests.support.episodes import twice_async

__all__ = ["stage"]

RUNNING = {"hosts": "one:1", "path": "/a", "command": ["true"]}
ENDED = "coord: ended process 8 (tar), which job had left running. Check for unfinished work"


@pytest.fixture
def noted_holding(autojump_clock, monkeypatch):
    """The object that runs a `coord lock`, with deadlines on Trio's clock, which starts at 0."""
    monkeypatch.setattr(guardian, "clock", trio.current_time)
    options = {"data": "", "layout": "coord", "wait": True, "session_timeout": None}
    return Holding(hosts="a:1", path="/jobs/lock", command=(), what="lock", **options)


async def test_lock_keeps_nothing_of_a_command_that_has_ended():
    """After its command has ended, `coord lock` keeps no state of it and no ephemeral znode.

    This test runs in real time, because an autojump clock would not wait for the command.
    """
    options = {"data": "me", "layout": "coord", "wait": True, "session_timeout": None}
    holding = Holding(**RUNNING, what="lock", **options)
    async with testing.ensemble(replicas=1) as servers, servers.connect(session_timeout=40) as zk:
        times = {"Holding.<number>": "a clock"}
        await twice_async(holding, lambda holding: holding._work(zk), may_differ=times)
        assert await zk.get_ephemerals("/") == []


async def test_lock_tells_what_the_servers_confirm_and_kills_if_the_guardian_is_dead(noted_holding):
    def tell(line):
        told.append(line)
        return len(told) < 3

    child = NotedChild()
    told = []
    left_s = iter([5, 4, 6])
    held = SimpleNamespace(seconds_left=lambda: next(left_s))
    await noted_holding._prolong(held, child, SimpleNamespace(tell=tell, grace_s=2), 1)
    assert (told, child.signals) == ([5, 5, 8], [signal.SIGKILL])
    assert trio.current_time() <= 3


@pytest.mark.parametrize(("deadline_s", "killed_s"), [(9, 2), (1, 1), (-1, 0)])
async def test_lock_kills_what_is_left_after_the_grace_period_or_at_the_deadline(
    noted_holding, deadline_s, killed_s
):
    child = NotedChild()
    told = []
    noted_holding._deadline = deadline_s
    guard = SimpleNamespace(grace_s=2, tell=lambda line: told.append(line) or True)
    await noted_holding._end(child, guard)
    assert trio.current_time() == pytest.approx(killed_s, abs=0.02)
    assert child.signals == [signal.SIGKILL]
    assert [(word, float(at)) for word, at in map(str.split, told)] == [("end", min(2, deadline_s))]


@pytest.mark.parametrize("chroot", ["", "/app"])
async def test_a_client_with_the_same_hosts_finds_the_znode_of_the_lock(noted_holding, chroot):
    async with testing.ensemble(1) as servers, servers.connect() as whole:
        await whole.create("/app")
        async with servers.connect(chroot=chroot) as zk, zk.lock(noted_holding.path) as held:
            stat = await zk.exists(noted_holding._variables(held)["COORD_LOCK_ZNODE"])
            assert stat.ephemeral_owner == zk.session.id


@pytest.mark.parametrize(("rest_s", "released_s"), [(0, 0), (1, 1), (inf, BACKGROUND_S + GRACE_S)])
async def test_the_lock_is_released_when_nothing_of_the_command_is_left(stage, rest_s, released_s):
    async def take_over():
        [name] = await stage.zk.get_children("/a")
        assert ("__lock__" in name, (await stage.zk.get(f"/a/{name}")).data) == (True, b"me")
        async with stage.zk.lock("/a", layout="kazoo"):
            assert not child.has_left_some
            assert trio.current_time() - child.exits_at == pytest.approx(released_s, abs=0.2)

    stage.children.append(child := ScriptedChild(1.5 * TIMEOUT_S, 3, rest_s))
    assert await status_of(holding(layout="kazoo"), take_over) == 3


@pytest.mark.parametrize(
    ("number", "status", "spares", "ended_s"),
    [
        (None, 3, True, BACKGROUND_S + GRACE_S),
        (signal.SIGUSR1, 3, True, BACKGROUND_S + GRACE_S),
        (None, 128 + signal.SIGINT, False, GRACE_S),
        (signal.SIGINT, 0, False, GRACE_S),
        (signal.SIGTERM, 0, False, TIMEOUT_S / 2),
    ],
)
async def test_daemons_stay_only_if_the_command_ends_by_itself(
    stage, number, status, spares, ended_s
):
    async def send():
        if number:
            stage.send(number)

    stage.children.append(child := ScriptedChild(5, status, inf))
    assert (await status_of(holding(), send), child.spares) == (status, spares)
    assert trio.current_time() - child.exits_at == pytest.approx(ended_s, abs=0.2)


@pytest.mark.parametrize("status", [0, 128 + signal.SIGTERM])
async def test_a_supervisors_signal_may_reach_the_command_first(stage, status):
    async def send():
        await trio.sleep_until(child.exits_at + SAME_STOP_S / 2)
        stage.send(signal.SIGTERM)

    stage.children.append(child := ScriptedChild(5, status, inf))
    assert (await status_of(holding(), send), child.spares) == (status, False)
    assert trio.current_time() - child.exits_at == pytest.approx(TIMEOUT_S / 2, abs=0.2)


@pytest.mark.parametrize("options", [{}, {"at_least": 1}, {"limit": 2}])
async def test_leftovers_may_finish_in_silence_for_four_seconds(stage, capsys, options):
    stage.children.append(child := ScriptedChild(2, 3, rest_s=3.9))
    assert await status_of(holding(**options)) == 3
    assert (child.signals, capsys.readouterr().err) == ([], "")


@pytest.mark.parametrize("options", [{}, {"at_least": 1}, {"limit": 2}])
async def test_slow_leftovers_are_named_and_may_finish_within_a_minute(stage, capsys, options):
    stage.children.append(child := ScriptedChild(2, 0, rest_s=59))
    assert (await status_of(holding(**options)), child.signals) == (0, [])
    [line] = capsys.readouterr().err.splitlines()
    assert "for process 8 (tar), which job has left running" in line


@pytest.mark.parametrize(
    ("options", "own", "status", "waited_s"),
    [
        ({}, 0, 124, 60),
        ({}, 3, 3, 60),
        ({}, 141, 141, 0),
        ({"background": 0}, 0, 0, 0),
        ({"background": 80}, 0, 0, 80),
        ({"what": "lead"}, 0, 0, 0),
    ],
)
async def test_leftovers_are_ended_with_a_warning(stage, capsys, options, own, status, waited_s):
    stage.children.append(child := ScriptedChild(2, own, inf))
    assert await status_of(holding(**options)) == status
    assert trio.current_time() - child.exits_at == pytest.approx(waited_s + GRACE_S, abs=0.2)
    *waiting, line = capsys.readouterr().err.splitlines()
    assert (len(waiting), line.startswith(ENDED)) == (bool(waited_s), True)
    assert ("setsid" in line) == child.spares


@pytest.mark.parametrize("options", [{}, {"at_least": 1}, {"limit": 2}, {"background": 80}])
@pytest.mark.parametrize(("status", "working_s"), [(0, 0), (3, 0), (0, 2), (0, 30)])
async def test_a_sleep_is_not_awaited_beyond_the_other_leftovers(
    stage, capsys, options, status, working_s
):
    stage.children.append(child := SleepyChild(status, working_s))
    assert await status_of(holding(**options)) == status
    assert 0 <= trio.current_time() - child.exits_at - working_s < 0.5
    assert "ended" not in capsys.readouterr().err


@pytest.mark.parametrize(("number", "status"), [(None, 69), (signal.SIGTERM, 143)])
async def test_a_job_whose_leftovers_are_interrupted_fails(stage, number, status):
    async def interrupt():
        if number:
            stage.send(number)
        else:
            await stage.zk.delete(child.variables["COORD_LOCK_ZNODE"])

    stage.children.append(child := FrailChild(0, 0, inf))
    assert await status_of(holding(), interrupt) == status


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
@pytest.mark.parametrize(
    ("kind", "after_s", "ended_s"),
    [(FrailChild, SAME_STOP_S / 2, 0), (FrailChild, 1, 1), (ScriptedChild, 1, 1 + GRACE_S)],
)
async def test_a_signal_ends_the_wait_for_leftovers(stage, capsys, number, kind, after_s, ended_s):
    async def send():
        await trio.sleep_until(child.exits_at + after_s)
        stage.send(number)

    stage.children.append(child := kind(2, 3, inf))
    assert await status_of(holding(), send) == 3
    assert trio.current_time() - child.exits_at == pytest.approx(ended_s, abs=0.2)
    assert capsys.readouterr().err.count(ENDED) == 1


@pytest.mark.parametrize("number", [signal.SIGUSR1, signal.SIGHUP])
async def test_a_signal_to_reload_does_not_reach_leftovers(stage, number):
    async def send():
        stage.send(number)

    run = holding()
    run._hangups = SimpleNamespace(take=lambda: False)  # as if logrotate had sent the SIGHUP
    stage.children.append(child := FrailChild(0, 0, rest_s=3))
    assert (await status_of(run, send), child.signals) == (0, [])


@pytest.mark.parametrize("after_s", [SAME_STOP_S / 2, 1])
async def test_a_loss_ends_the_wait_for_leftovers_and_keeps_the_status(stage, capsys, after_s):
    async def delete():
        await trio.sleep_until(child.exits_at + after_s)
        await stage.zk.delete(child.variables["COORD_LOCK_ZNODE"])

    stage.children.append(child := ScriptedChild(2, 3, inf))
    assert await status_of(holding(), delete) == 3
    assert trio.current_time() - child.exits_at == pytest.approx(after_s + GRACE_S, abs=0.2)
    ended, lost = capsys.readouterr().err.splitlines()
    assert ended.startswith(ENDED)
    assert lost.startswith("coord: /a was lost: ")
    assert "had already exited" in lost


async def test_leftovers_that_the_guardian_has_ended_are_named(stage, monkeypatch, capsys):
    monkeypatch.setattr(ScriptedGuardian, "loss", "no server confirmed it")
    stage.children.append(ScriptedChild(2, 3, rest_s=1))
    assert await status_of(holding()) == 3
    assert ENDED in capsys.readouterr().err


@pytest.mark.parametrize("what", ["lock", "lead"])
async def test_leftovers_do_not_hide_that_the_command_has_obeyed_the_guardian(
    stage, monkeypatch, what
):
    async def stand_still():
        """Act as if `coord lock` had stalled, so that its guardian process ended the command.

        The clock jumps past the deadline by which the command had to end. Only that old deadline
        shows the stall: one that `coord lock` computes afterwards is in the future again.
        """
        monkeypatch.setattr(guardian, "clock", lambda: trio.current_time() + TIMEOUT_S)
        monkeypatch.setattr(ScriptedGuardian, "loss", "no server confirmed it")

    stage.children.append(ScriptedChild(2.5, 0, rest_s=1))
    assert await status_of(holding(what=what), stand_still) == 69


async def test_a_lost_lock_ends_the_command(stage, capsys):
    async def delete():
        await stage.zk.delete(child.variables["COORD_LOCK_ZNODE"])

    stage.children.append(child := ScriptedChild(inf))
    assert (await status_of(holding(), delete), child.has_left_some) == (69, False)
    assert "/a was lost: " in capsys.readouterr().err


@pytest.mark.parametrize("what", ["lock", "lead"])
@pytest.mark.parametrize(("runs_s", "rest_s"), [(4, 70), (72, 0)])
async def test_the_lock_is_held_until_an_unkillable_process_of_the_command_exits(
    stage, capsys, what, runs_s, rest_s
):
    async def take_over():
        stage.send(signal.SIGTERM)
        await trio.sleep(3)
        assert "this user may not signal process 8 (tar). /a is kept" in capsys.readouterr().err
        async with getattr(stage.zk, what)("/a"):
            assert not child.has_left_some

    stage.children.append(child := ForeignChild(runs_s, 143, rest_s))
    assert (await status_of(holding(what=what), take_over), capsys.readouterr().err) == (143, "")


@pytest.mark.parametrize("cause", ["deleted", "outage"])
async def test_the_lost_lock_message_names_an_unkillable_process_that_still_runs(
    stage, servers, capsys, caplog, cause
):
    async def lose():
        if cause == "deleted":
            await stage.zk.delete(child.variables["COORD_LOCK_ZNODE"])
        else:
            for replica in servers.replicas:
                servers.stop(replica)

    stage.children.append(child := ForeignChild(inf))
    assert await status_of(holding(), lose) == 69
    last = capsys.readouterr().err.splitlines()[-1]
    assert "The command still runs" in last
    assert "process 8 (tar)" in last
    assert "hold.py" not in caplog.text


async def test_a_session_resumed_after_an_outage_holds_the_lock_until_an_unkillable_process_exits(
    stage, servers, capsys
):
    async def take_over():
        for replica in servers.replicas:
            servers.stop(replica)
        await trio.sleep(TIMEOUT_S)
        for replica in servers.replicas:
            servers.start(replica)
        async with servers.connect() as zk, zk.lock("/a"):
            assert not child.has_left_some

    stage.children.append(child := ForeignChild(70))
    assert await status_of(holding(), take_over) == 69
    assert "The command ran on until now" in capsys.readouterr().err


@pytest.mark.parametrize("is_at_coord", [True, False])
@pytest.mark.parametrize("what", ["lock", "lead"])
async def test_at_coords_servers_the_grace_period_follows_the_loss(
    stage, servers, monkeypatch, what, is_at_coord
):
    def tell(_guardian, line):
        told.append((trio.current_time(), line))
        return True

    told, grace_s = [], stage.zk.session.timeout * GRACE_SHARE
    monkeypatch.setattr(ScriptedGuardian, "tell", tell)
    if not is_at_coord:
        monkeypatch.setattr("coord.client._session.introduction.WHEREABOUTS", "unknown")
    stage.children.append(ScriptedChild(inf))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(holding(what=what)._work, stage.zk)
        await trio.sleep(3)
        servers.partition(stage.zk)
    *_, (told_at, deadline), (lost_at, _end) = told
    assert deadline - lost_at == pytest.approx(grace_s * is_at_coord, abs=0.001)
    assert lost_at - told_at < 0.02


async def test_the_lock_counts_as_lost_if_the_guardian_ended_the_command(stage, monkeypatch):
    monkeypatch.setattr(ScriptedGuardian, "loss", "no server confirmed it")
    stage.children.append(ScriptedChild(2))
    assert await status_of(holding()) == 69


@pytest.mark.parametrize("what", ["lock", "lead"])
@pytest.mark.parametrize("timeout", [0, 3])
async def test_the_timeout_limits_the_wait_and_not_the_command(stage, what, timeout):
    async with getattr(stage.zk, what)("/a"):
        began = trio.current_time()
        assert await holding(what=what, timeout=timeout).run() == 75
        assert trio.current_time() - began == pytest.approx(timeout, abs=0.5)
    stage.children.append(ScriptedChild(9, 3))
    assert await status_of(holding(what=what, timeout=timeout)) == 3


async def test_a_command_that_waits_for_the_lock_never_starts_if_it_gives_up(stage):
    async def interrupt():
        stage.send(signal.SIGINT)

    async with stage.zk.lock("/a"):
        own = await stage.zk.get_children("/a")
        assert await status_of(holding(wait=False)) == 75
        assert await status_of(holding(), interrupt) == 130
        assert await stage.zk.get_children("/a") == own


def test_without_the_option_the_environment_sets_the_session_timeout(monkeypatch):
    monkeypatch.setenv("COORD_SESSION_TIMEOUT", "9s")
    assert holding()._settings().session_timeout == 9


def test_the_servers_do_not_release_the_lock_before_the_guardian_has_ended_the_command(monkeypatch):
    monkeypatch.setenv("COORD_RELEASE_ON_CRASH", "true")
    assert not holding()._settings().release_on_crash


@pytest.mark.parametrize(
    ("take", "what", "verb"),
    [
        (lambda zk: zk.lock("/a", b"host-7"), "lock", "held"),
        (lambda zk: zk.lock("/a", b"host-7", layout="kazoo"), "lock", "held"),
        (lambda zk: zk.lead("/a", b"host-7"), "lead", "led"),
    ],
)
async def test_a_waiting_and_a_refused_command_name_the_holder(stage, capsys, take, what, verb):
    async with take(stage.zk) as held:
        assert await status_of(holding(what=what, timeout=3)) == 75
    waiting, refused = capsys.readouterr().err.splitlines()
    holder = f"/a is {verb} by another client, host-7 (token {held.token}, joined "
    assert waiting.startswith(f"coord: waiting: {holder}")
    assert refused.startswith(f"coord: {holder}")


async def test_the_search_for_the_holder_ends_quietly_with_its_client(autojump_clock, capsys):
    async with testing.ensemble(1) as servers, servers.connect() as zk:
        pass
    await holding()._tell_of_wait(zk, trio.CancelScope())
    assert capsys.readouterr().err == ""


async def test_a_free_lock_is_taken_silently(stage, capsys):
    stage.children.append(ScriptedChild(5))
    assert (await status_of(holding()), capsys.readouterr().err) == (0, "")


async def test_skip_succeeds_silently_while_another_client_holds(stage, capsys):
    async with stage.zk.lock("/a"):
        assert (await status_of(holding(skip=True)), capsys.readouterr().err) == (0, "")


async def test_skip_runs_the_command_if_the_lock_is_free(stage):
    stage.children.append(ScriptedChild(5, status=3))
    assert await status_of(holding(skip=True)) == 3


async def test_skip_does_not_take_an_outage_for_a_holder(stage, servers, monkeypatch, capsys):
    fail_after_connect(servers, monkeypatch)
    assert await status_of(holding(skip=True)) == 75
    assert "no server answered" in capsys.readouterr().err


@pytest.mark.parametrize("at_least", [None, 60])
async def test_a_timeout_below_one_round_trip_takes_a_free_lock(stage, capsys, at_least):
    stage.children.append(ScriptedChild(1, status=3))
    run = holding(at_least=at_least, timeout=0.001)
    async with testing.ensemble(1, latency=0.02) as far, far.connect() as zk:
        await run._work(zk)
    assert (run._status, capsys.readouterr().err) == (3, "")


async def test_a_short_timeout_leaves_a_second_for_the_first_renewal(stage, nursery, capsys):
    async def delay_its_reply():
        while not far.requests[OpCode.CHANGE_RESERVATION]:  # noqa: ASYNC110 - there is no event
            await trio.sleep(0.001)
        far.partition(zk)
        await trio.sleep(0.9)
        far.heal()

    stage.children.append(ScriptedChild(1, status=3))
    run = holding(at_least=60, timeout=0.001)
    async with testing.ensemble(1, latency=0.02) as far, far.connect() as zk:
        nursery.start_soon(delay_its_reply)
        await run._work(zk)
    assert (run._status, capsys.readouterr().err) == (3, "")


@pytest.mark.parametrize("unanswered", [OpCode.RESERVE, OpCode.CHANGE_RESERVATION])
async def test_a_silent_server_is_not_taken_for_another_client(stage, servers, capsys, unanswered):
    async def fall_silent(ignored):
        await ignored.wait()
        servers.partition(stage.zk)

    began = trio.current_time()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(fall_silent, servers.ignore_next_request(stage.zk, unanswered))
        await holding(at_least=60, timeout=0.1)._work(stage.zk)
    assert trio.current_time() - began < 2.2
    assert "no server answered" in capsys.readouterr().err


async def test_a_waiter_that_is_cut_off_does_not_advise_removing_the_lock(stage, servers, caplog):
    async def fall_silent():
        servers.partition(*servers.replicas, stage.zk)

    async with stage.zk.lock("/a"):
        assert await status_of(holding(at_least=60, timeout=2), fall_silent) == 75
    assert "below /a stays behind" in caplog.text
    assert "coord rm" not in caplog.text


@pytest.mark.parametrize("timeout", [0, 0.1])
async def test_a_refused_reservation_names_the_holder(stage, capsys, timeout):
    async with stage.zk.lock("/a", b"host-7"):
        assert await status_of(holding(at_least=60, timeout=timeout)) == 75
    assert "held by another client, host-7" in capsys.readouterr().err
