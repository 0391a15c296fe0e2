"""The commands in a pseudo-terminal: the prompt of `coord shell`, and who gets Ctrl-C."""

import os
import signal
import sys

import pytest

from coord.client import blocking
from tests.support.commands import coord_after, dev_port
from tests.support.probe import Probe
from tests.support.processes import wait_for
from tests.support.terminal import CTRL_C, CTRL_Z, SECONDS, PseudoTerminal, coord_in_terminal

COUNTING = """
import os, select, signal, sys
signal.signal(signal.SIGINT, lambda *_: os.write(1, b"interrupted\\n"))
print("ready", sys.stdin.isatty(), flush=True)
while not select.select([0], [], [], 0.1)[0]:
    pass  # Python handles a signal that comes just before a read only after it
for line in sys.stdin:
    print("read", line.strip(), flush=True)
    sys.exit(7)
"""
SLOW_BACKUP = """
import trio
from coord.programs.backup_service import download, source
async def hang(_first, _fetch):
    print("downloading", flush=True)
    await trio.sleep_forever()
download.with_backup = lambda zk, _download: source.with_backup(zk, hang)
"""
LEAVING = """
import os, sys, time
while os.tcgetpgrp(0) != os.getpgrp():
    time.sleep(0.01)
if os.fork():
    sys.exit(3)
while os.tcgetpgrp(0) == os.getpgrp():
    time.sleep(0.01)
print(os.getpid(), "is in the background", flush=True)
time.sleep(300)
"""


def test_the_prompt_completes_prints_events_and_keeps_its_history(coord, base, tmp_path):
    patient = coord_after("from coord.cli.shell import prompt; prompt.COMPLETED_WITHIN_S = 60")
    with PseudoTerminal(*patient, "shell", "--hosts", coord.hosts, home=tmp_path) as terminal:
        terminal.read_until(r"event: Connected")
        terminal.read_until("0>")
        terminal.type(f"create {base}/one{CTRL_C}")  # Ctrl-C discards the line
        terminal.read_until("0>")
        terminal.type(f"create {base}/two first\n")
        terminal.read_until(rf"\n{base}/two")
        terminal.read_until("1>")
        terminal.complete(f"get -w {base}/t", f"get -w {base}/two")
        terminal.type("\n")
        terminal.read_until("first")
        terminal.read_until("2>")
        terminal.type("not done yet")  # an event is written above what is being typed
        terminal.read_until("not done yet")
        with Probe(coord.address(1)) as probe:
            probe.set(f"{base}/two", b"second")
        terminal.read_until(f"event: NodeDataChanged {base}/two")
        terminal.read_until("2> ?not done yet")
        terminal.complete(f"{CTRL_C}wat", "watch")
        terminal.type(f" {base}/two\n")
        terminal.read_until("second")
        terminal.type(CTRL_C)  # ends the command, not the shell
        terminal.read_until("3>")
        terminal.type("addauth digest ann:secret\n")
        terminal.read_until("4>")
        terminal.process.send_signal(signal.SIGTERM)  # acts like Ctrl-D, even amid a line
        assert terminal.end() == 0
    kept = (tmp_path / "coord" / "shell_history").read_text()
    assert f"get -w {base}/two" in kept
    assert "secret" not in kept


@pytest.mark.parametrize("options", [(), ("--json",)])
def test_a_long_command_shows_a_bar_except_with_json_and_ends_at_ctrl_c(
    coord, base, tmp_path, options
):
    command = "shell", "--hosts", coord.hosts, *options, "--", "deleteall", "-b", "1", base
    with blocking.connect(coord.hosts) as zk:
        zk.put_many({f"{base}/{n}": b"" for n in range(3000)})
        with coord_in_terminal(*command, home=tmp_path) as terminal:
            wait_for(lambda: zk.get_all_children_number(base) < 2700, "some are deleted")
            if not options:
                terminal.read_until(r"deleting [\d,]+/3,001 \[")
            terminal.type(CTRL_C)
            assert terminal.end() == 130
            assert "Traceback" not in terminal.screen
            assert not options or "deleting" not in terminal.screen
        zk.sync()
        assert zk.get_all_children_number(base) > 0
        zk.delete(base, recursive=True)
        zk.create(base)


def test_ctrl_c_during_a_backup_is_silent_and_leaves_no_file(coord, tmp_path):
    (folder := tmp_path / "backups").mkdir()
    words = "backup", str(folder / "new"), f"--hosts={coord.hosts}"
    with PseudoTerminal(*coord_after(SLOW_BACKUP), *words, home=tmp_path) as terminal:
        terminal.read_until("downloading")
        terminal.type(CTRL_C)
        assert (terminal.end(), [*folder.iterdir()]) == (130, [])
        assert "Traceback" not in terminal.screen


def test_ctrl_c_and_ctrl_z_reach_a_locked_command_once_and_keys_a_pager(coord, base, tmp_path):
    script = tmp_path / "counting.py"
    script.write_text(COUNTING)
    with PseudoTerminal("bash", "--norc", "--noprofile", "-i", home=tmp_path) as terminal:
        command = f"{sys.executable} -m coord lock --hosts {coord.hosts} {base}/lock -- "
        terminal.type(f"PS1=; {command} {sys.executable} -I -S {script}\n")
        terminal.read_until("ready True")
        terminal.type(CTRL_C)
        terminal.read_until("interrupted")
        terminal.type(CTRL_Z)
        terminal.read_until("Stopped")
        terminal.type("fg\n")
        terminal.type("a line\n")
        assert "interrupted" not in terminal.read_until("(?s).*read a line")[0]
        terminal.type("echo status $?\n")
        terminal.read_until("status 7")
        # In a pipeline, the command must get the terminal only when it reads from it, because a
        # pager reads from it too.
        os.mkfifo(go := tmp_path / "go")
        pager = f'(read held; read typed </dev/tty; echo "<$held $typed>"; : >{go}; cat)'
        terminal.type(f"{command} sh -c 'echo held; : <{go}; head -n 1' | {pager}\nfirst\n")
        terminal.read_until("<held first>")
        terminal.type("second\n")
        terminal.read_until("second\nsecond")


def test_ctrl_c_ends_the_wait_for_a_locked_commands_leftovers(coord, base, tmp_path):
    script = tmp_path / "leaving.py"
    script.write_text(LEAVING)
    patient = coord_after("from coord.cli.locks import hold; hold.BACKGROUND_S = 600")
    words = "lock", f"--hosts={coord.hosts}", f"{base}/lock", "--", sys.executable, str(script)
    with PseudoTerminal(*patient, *words, home=tmp_path) as terminal:
        pid = terminal.read_until(r"(\d+) is in the background")[1]
        terminal.type(CTRL_C)
        terminal.read_until(f"ended process ({pid}|group) ")
        assert terminal.end() == 3


def test_a_command_beside_dev_gets_ctrl_c_once_and_ends_with_the_terminal(tmp_path):
    command = ("sh", "-c", 'trap : INT; "$@"; exec sleep 600', "sh", sys.executable, "-c", COUNTING)
    options = ("--replicas", "1", "--port", str(dev_port(1)))
    with coord_in_terminal("dev", *options, "--", *command, home=tmp_path) as terminal:
        terminal.read_until("ready True")
        terminal.type(CTRL_C)
        terminal.read_until("interrupted")
        terminal.type("a line\n")
        assert "interrupted" not in terminal.read_until("(?s).*read a line")[0]
        os.dup2(0, terminal._ours)  # closes the terminal
        assert terminal.process.wait(SECONDS) == 128 + signal.SIGHUP
