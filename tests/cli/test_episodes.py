"""The commands' long-lived objects do the same the second time, and keep nothing of the first."""

import io
import json
import signal
from contextlib import closing, nullcontext
from types import SimpleNamespace

import pytest
import trio
import trio.testing
from prompt_toolkit.application import create_app_session
from prompt_toolkit.input import DummyInput
from prompt_toolkit.output import DummyOutput

from coord.cli import backup_file, member
from coord.cli.guardian import Guardian
from coord.cli.hold import Holding
from coord.cli.reconfiguration import ReconfigError
from coord.cli.running import UNAVAILABLE
from coord.cli.shell import output, prompt, running
from coord.cli.shell.shell import Shell
from coord.cli.shell.table import COMMANDS
from coord.cli.stderr import StandardError
from coord.cli.watch import Watching
from coord.client import testing
from coord.wire.address import Address
from coord.wire.errors import BadArguments
from tests.cli.test_shell import HOSTS, fake, outcome, shell
from tests.episodes import twice_async

__all__ = ["fake", "shell"]

RUNNING = {"hosts": "one:1", "path": "/a", "command": ["true"]}
WORLD = {
    "_nursery": "the test's tasks",
    "history": "one line per command",
    "client_nowait": "has its own episodes",
}


async def test_a_shell_keeps_no_watch_of_a_closed_session(shell, capfd):
    async def watch_and_reconnect(shell):
        lines = ("create -e /a", "get -w /a", "ls -w /", "addWatch /a", "close")
        said = await outcome(shell, capfd, *lines)
        await outcome(shell, capfd, "connect")
        return said

    await outcome(shell, capfd, "connect")
    await twice_async(shell, watch_and_reconnect, may_grow=WORLD)


async def test_a_watch_outlives_each_loss_of_the_connection(shell, fake, capfd):
    async def watch_over_a_reconnect(shell):
        await outcome(shell, capfd, "get -w /a")
        for connection in [*fake.connections]:
            connection.scope.cancel()
        await trio.sleep(2)
        return await outcome(shell, capfd, "set /a x")

    await outcome(shell, capfd, "create /a")
    said = await twice_async(shell, watch_over_a_reconnect, may_grow=WORLD)
    assert said == ["event: NodeDataChanged /a"]


async def test_a_failed_connect_is_forgotten_with_its_session(shell, capfd):
    await outcome(shell, capfd, "connect one:no-port")
    assert "no-port" in (await outcome(shell, capfd, "ls /"))[-1]
    assert "there is no session" in (await outcome(shell, capfd, "close", "ls /"))[-1]
    assert (await outcome(shell, capfd, "connect", "ls /"))[-1] == "zookeeper"


async def test_a_watch_that_replaces_another_stays(shell, capfd):
    await outcome(shell, capfd, "create /a", "get -w /a")
    shell.watches.remove("/a", ["data"])
    shell.watches._start("/a", "data", trio.sleep_forever)  # before the old task has ended
    assert await outcome(shell, capfd) == []
    assert shell.watches.remove("/a", ["data"])


async def test_a_znode_that_is_replaced_at_once_is_reported_as_deleted(shell, capfd):
    await outcome(shell, capfd, "create /a", "get -w /a")
    transaction = (await shell.zk()).transaction()
    transaction.delete("/a")
    transaction.create("/a")
    await transaction.commit()
    assert "event: NodeDeleted /a" in await outcome(shell, capfd, "sync")


async def test_a_failed_redo_is_not_done_again(shell, capfd):
    said = await outcome(shell, capfd, "redo 0", "redo 0")
    assert said == ["coord: there is no line 0", "coord: line 0 is a redo itself"]


async def test_quit_keeps_the_status_of_the_last_command(shell, capfd):
    await outcome(shell, capfd, "get /missing", "quit")
    assert shell.status == 1


async def test_a_quota_keeps_its_other_limits(shell, capfd):
    await outcome(shell, capfd, "create /a", "setquota -n 3 /a", "setquota -b 9 /a")
    said = await outcome(shell, capfd, "listquota /a")
    assert said[0] == "Output quota for /a count=3,bytes=9"


async def test_watch_keeps_nothing_of_a_command_that_has_ended():
    watching = Watching(**RUNNING, as_json=False, once=False, fail=False)
    await twice_async(watching, lambda watching: watching._handle(None))


async def test_lock_keeps_nothing_of_a_command_that_has_ended():
    """In real time: a clock that jumps would not wait for the command."""
    options = {"data": "me", "layout": "coord", "wait": True, "session_timeout": None}
    holding = Holding(**RUNNING, what="lock", **options)
    async with testing.ensemble(replicas=1) as servers, servers.connect(session_timeout=40) as zk:
        times = {"_deadline": "a clock"}
        await twice_async(holding, lambda holding: holding._work(zk), may_differ=times)
        assert await zk.get_ephemerals("/") == []


def test_the_guardian_reads_lines_that_arrive_in_pieces():
    sent, pieces = [], iter([b"7", b"7\n", b""])
    guardian = Guardian(1.0, lambda *what: sent.append(what))
    assert guardian.watch(lambda _seconds: next(pieces)) == 1
    assert sent == [(77, signal.SIGKILL)]


def test_a_late_request_does_not_hide_that_the_guardian_had_to_act():
    guardian = Guardian(1.0, lambda *_: None)
    guardian.read(b"77")
    guardian.read(b"100.0")
    guardian.act(99.5)
    guardian.read(b"end 100.0")
    assert guardian.watch(lambda _seconds: b"done\n") == 1


async def test_a_download_that_starts_again_replaces_the_first_attempt(monkeypatch):
    attempts = [b"a long first attempt", b"second"]

    async def download(_zk, target, _advance):
        target.write(attempts.pop(0))
        if attempts:
            raise BadArguments

    monkeypatch.setattr(backup_file, "_copy_once", download)
    target = io.BytesIO()
    target.write(b"appended to: ")
    await backup_file.copy(None, target, print)
    assert target.getvalue() == b"appended to: second"


def test_only_an_interrupted_change_may_use_an_id_again():
    new = member.NewMember(4, Address("d", 2888), Address("d", 2181))
    member._require_free(SimpleNamespace(members=[new.told("observer")]), new)
    elsewhere = member.NewMember(4, Address("e", 2888), Address("e", 2181))
    for found in (new.told("voter"), elsewhere.told("observer")):
        with pytest.raises(ReconfigError, match="no id is used twice"):
            member._require_free(SimpleNamespace(members=[found]), new)


def test_each_report_of_lost_lines_counts_only_the_new_ones():
    with closing(StandardError()) as handler:
        handler._lost = 3
        assert handler._lost_lines().startswith(b"3 lines are lost")
        handler._lost += 2
        assert handler._lost_lines().startswith(b"2 lines are lost")


def test_the_log_waits_for_its_last_lines_only_once():
    handler = StandardError()
    handler.close()
    handler._thread = SimpleNamespace(join=lambda _seconds: pytest.fail("it waits again"))
    handler.close()


async def test_each_progress_bar_is_erased_at_its_end(capfd, autojump_clock):
    bar = output.ProgressBar(is_wanted=True)
    bar.is_shown = True

    async def count(bar):
        with bar.counting("deleting", 2) as advance:
            await trio.sleep(2 * output.REDRAW_S)
            advance(1)
        return capfd.readouterr().err.split(output.ERASE)

    before, drawn, after = await twice_async(bar, count)
    assert (before, drawn[:12], after) == ("", "deleting 1/2", "")


async def test_a_subtree_with_several_acls_gets_each_new_one_once(shell, capfd):
    lines = ("create /t", "create /t/a", "create /t/b x world:anyone:ra", "create /t/c")
    await outcome(shell, capfd, *lines)
    assert await outcome(shell, capfd, "setAcl -R -v 0 /t world:anyone:cdra") == []


@pytest.mark.parametrize("line", ["connect", "close"])
async def test_a_watch_ends_with_its_session(shell, capfd, line):
    await outcome(shell, capfd, "addWatch /a")
    await shell.run_line(line)
    assert not shell.watches.remove("/a", ["persistent", "recursive"])


@pytest.mark.parametrize("between", [(), ("removewatches /a",)])
@pytest.mark.parametrize("old", ["PERSISTENT", "PERSISTENT_RECURSIVE"])
@pytest.mark.parametrize("new", ["PERSISTENT", "PERSISTENT_RECURSIVE"])
async def test_a_persistent_watch_replaces_the_one_before(shell, capfd, old, between, new):
    await outcome(shell, capfd, "create -p /a/b", f"addWatch -m {old} /a")
    assert await outcome(shell, capfd, *between, f"addWatch -m {new} /a") == []
    said = await outcome(shell, capfd, "set /a x", "set /a/b x")
    assert [line.split()[2] for line in said] == (["/a"] if new == "PERSISTENT" else ["/a", "/a/b"])


async def test_a_script_that_leaves_a_watch_ends(shell, monkeypatch):
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"addWatch /a\n")))
    assert await running._run(HOSTS, shell.output, None, ()) == 0


@pytest.fixture
def asking(nursery):
    """A prompt without a terminal. Use it in real time: a jumping clock skips its threads."""
    shell = Shell(nursery, COMMANDS, "one:1", output.Output(as_json=False, colours=False))
    with create_app_session(DummyInput(), DummyOutput()):
        yield prompt.Prompt(shell, None)


async def test_a_prompt_ends_at_the_end_of_its_input(asking):
    def ended(*_arguments, **_options):
        raise EOFError

    asking._session.prompt = ended
    await asking.run()
    assert asking._shell.output.aside is None


@pytest.mark.parametrize(("number", "ends"), [(signal.SIGINT, False), (signal.SIGTERM, True)])
async def test_a_signal_cancels_the_command_and_only_ctrl_c_spares_the_shell(
    asking, monkeypatch, number, ends
):
    async def arriving():
        yield number

    monkeypatch.setattr(trio, "open_signal_receiver", lambda *_: nullcontext(arriving()))
    await asking._take_signals()
    assert (asking._command.cancel_called, asking._shell.has_quit) == (True, ends)


async def test_a_command_whose_servers_do_not_answer_ends(monkeypatch, capsys, autojump_clock):
    def connected(_config):
        raise trio.TooSlowError

    monkeypatch.setattr("coord.cli.running.connected", connected)
    with trio.fail_after(60):
        assert await Watching(**RUNNING, as_json=False, once=False, fail=False).run() == UNAVAILABLE
    assert "no server of one:1 answers" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("number", "is_hangup", "status"),
    [(signal.SIGHUP, True, 129), (signal.SIGHUP, False, 0), (signal.SIGTERM, False, 143)],
)
async def test_each_signal_but_a_reload_ends_a_command(monkeypatch, number, is_hangup, status):
    async def arriving():
        yield number

    monkeypatch.setattr(trio, "open_signal_receiver", lambda *_: nullcontext(arriving()))
    watching = Watching(**RUNNING, as_json=False, once=False, fail=False)
    watching._hangups, everything = SimpleNamespace(take=lambda: is_hangup), trio.CancelScope()
    await watching._take_signals(everything, task_status=trio.TASK_STATUS_IGNORED)
    assert (watching._status, everything.cancel_called) == (status, status != 0)


@pytest.mark.parametrize(
    ("line", "shown"),
    [
        ("delete /a", {"deleted": "/a"}),
        ("setAcl -R /a world:anyone:r", {"paths": ["/a"]}),
        ("delquota /a", {"path": "/a"}),
    ],
)
async def test_a_silent_command_has_a_result_as_json(shell, capfd, line, shown):
    await outcome(shell, capfd, "create /a", "setquota -n 3 /a")
    shell.output.as_json = True
    assert [*map(json.loads, await outcome(shell, capfd, line))] == [shown]
