"""How `coord lock` and similar commands treat their command's descendants and their session.

In many tests, the processes of a job inherit a pipe or a file lock. When the pipe closes or the
file lock is free, the test knows that those processes have exited.
"""

import fcntl
import os
import resource
import select
import signal
import subprocess
import sys
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest

from coord.cli.child import descendants
from coord.client import blocking
from tests.ensemble.security.sasl_users import CoordWithUsers
from tests.ensemble.support.powercut import strace_missing
from tests.support.certificates import Authority
from tests.support.commands import COORD, ENVIRONMENT, Background, dev_port, run
from tests.support.processes import PATIENCE_S, reserve_ports, wait_for
from tests.support.servers import CoordEnsemble
from tests.support.systems.stubs import LIKE, environment_like

pytestmark = pytest.mark.skipif(LIKE in os.environ, reason="only Linux finds descendants")

HOPPER = """
import os, signal, time
signal.signal(signal.SIGTERM, signal.SIG_IGN)
print("ready", flush=True)
end = time.monotonic() + 300
while time.monotonic() < end and not os.fork():
    os.setsid()
    time.sleep(0.002)
"""
"""A program that is hard to kill: it moves to a new pid and Unix session every 2 ms."""
FLEEING = f"""
exec 9>"$0"; flock 9
timeout 300 sh -c 'echo ready; exec sleep 300' &
setsid sh -c 'trap "" TERM; echo ready; exec sleep 300' &
(setsid sh -c 'echo ready; kill -STOP $$; sleep 300' &)
({sys.executable} -I -S -c '{HOPPER}' &)
echo $PPID $$
wait
"""
"""A shell script whose children try to evade signals. The file `$0` is locked while any lives."""
SAVING = """
import signal, sys, time
ending = {signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT}
signal.pthread_sigmask(signal.SIG_BLOCK, ending)
print("ready", flush=True)
signal.sigwait(ending)
sys.stdin.readline()
print("saved")
"""
LONG = "--session-timeout=600"
"""A session timeout longer than any wait in a test, so only a close frees the lock in time."""


@contextmanager
def started(*words, **environment):
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
    with Background([*COORD, *words], env=ENVIRONMENT | environment, **pipes) as process:
        yield process


@contextmanager
def fleeing(file, *words, **environment):
    """Run the script `FLEEING`, whose children evade signals, as the command of `coord WORDS`.

    Yield coord's process, the pid of its guardian, and the pid of the script. The *guardian* is the
    process between the two, which ends the command and its descendants.
    """
    with started(*words, "--", "sh", "-c", FLEEING, str(file), **environment) as process:
        lines = sorted(process.stdout.readline() for _ in range(5))
        assert lines[1:] == [b"ready\n"] * 4
        yield process, *map(int, lines[0].split())


def is_free(file):
    with open(file, "rb") as opened, suppress(BlockingIOError):
        fcntl.flock(opened, fcntl.LOCK_EX | fcntl.LOCK_NB)
        return True
    return False


def rest_of(process):
    assert select.select([process.stdout], [], [], PATIENCE_S)[0], "a descendant lives"
    return process.stdout.read()


@pytest.mark.parametrize(
    ("victim", "number", "status"),
    [
        ("holder", signal.SIGTERM, 143),
        ("holder", signal.SIGINT, 130),
        ("holder", signal.SIGKILL, -9),
        ("holder", signal.SIGSTOP, 69),
        ("guardian", signal.SIGKILL, 69),
        ("command", signal.SIGKILL, 137),
        ("znode", None, 69),
    ],
)
def test_no_descendant_runs_beside_the_next_holder(brisk, tmp_path, victim, number, status):
    file = tmp_path / "held"
    path = f"/{tmp_path.name}"
    words = "lock", f"--hosts={brisk.hosts}", "--session-timeout=8", "--layout=kazoo", path
    with blocking.connect(brisk.hosts) as zk, fleeing(file, *words) as (holder, guardian, command):
        if victim == "znode":
            zk.delete(f"{path}/{zk.get_children(path)[0]}")
            # A deletion gives no notice, so the command ends only afterwards.
            holder.wait(PATIENCE_S)
        else:
            os.kill(
                {"holder": holder.pid, "guardian": guardian, "command": command}[victim], number
            )
        try:
            with zk.lock(path, layout="kazoo"):
                assert is_free(file)
        finally:
            holder.send_signal(signal.SIGCONT)
        assert holder.wait(PATIENCE_S) == status


@pytest.fixture(scope="module")
def brisk(tmp_path_factory):
    """One replica that permits session timeouts from 8 s to 600 s."""
    folder = tmp_path_factory.mktemp("brisk")
    with CoordEnsemble(folder, 1, tick_ms=4000, session_max_ms=600_000) as ensemble:
        yield ensemble


def test_a_command_that_obeys_the_guardian_has_not_ended_by_itself(tmp_path):
    daemon = """setsid sh -c 'trap "" TERM; echo ready; exec sleep 300'"""
    script = f'exec 9>"$0"; flock 9; trap "exit 0" TERM; {daemon} & wait'
    with CoordEnsemble(tmp_path, 1, tick_ms=2000) as ensemble:
        words = "lock", f"--hosts={ensemble.hosts}", "--session-timeout=6", "/l", "--"
        with started(*words, "sh", "-c", script, str(tmp_path / "held")) as holder:
            assert holder.stdout.readline() == b"ready\n"
            with ensemble.paused(1):
                assert (holder.wait(PATIENCE_S), is_free(tmp_path / "held")) == (69, True)


HASTY = """
import fcntl, os, signal, sys, time
fcntl.flock(held := open(sys.argv[1], "w"), fcntl.LOCK_EX)
guardian, (sent, sending) = os.getppid(), os.pipe()
if not os.fork():
    os.kill(guardian, signal.Signals[sys.argv[2]])
    os.write(sending, b".")
    time.sleep(300)
os.read(sent, 1)
"""
"""A command that starts a background child, which at once signals coord's guardian process.

The guardian is the command's parent. Its task is to end the command before the lock expires.
"""
SLOW_FORKS = "strace", "-fD", "-o/dev/null", "-etrace=clone", "-einject=clone:delay_exit=2000000"
"""strace delays the return of each fork by 2 s in the parent, so the child runs first."""


@pytest.mark.skipif(strace_missing() is not None, reason=str(strace_missing()))
@pytest.mark.parametrize(("name", "status"), [("KILL", 69), ("STOP", 0)])
def test_a_signal_before_the_guardian_reports_the_start_treats_the_command_as_running(
    brisk, tmp_path, name, status
):
    file = tmp_path / "held"
    path = f"/{tmp_path.name}"
    words = "lock", f"--hosts={brisk.hosts}", LONG, "--at-least=5m", "--background=4s", path
    hasty = sys.executable, "-ISc", HASTY, str(file), f"SIG{name}"
    command = [*SLOW_FORKS, *COORD, *words, "--", *hasty]
    with Background(command, env=ENVIRONMENT) as holder:
        assert (holder.wait(PATIENCE_S), is_free(file)) == (status, True)
    with blocking.connect(brisk.hosts) as zk:
        assert zk.describe_lock(path).holders


WITHOUT_KILL = "setpriv", "--bounding-set=-kill", "--inh-caps=-kill"
"""Drops CAP_KILL, so that root cannot signal other users' processes, like an ordinary user."""
FOREIGN = "setpriv --reuid=65534 {} sh -c 'echo $$; read line <&3'"


@contextmanager
def with_a_foreign_process(script, *words):
    """Yield the `coord` process and the pid of a descendant that runs as another user.

    The descendant exits when standard input is closed.
    """
    if os.geteuid() or run("sh", "-c", f"{' '.join(WITHOUT_KILL)} setpriv --reuid=1 true").stderr:
        pytest.skip("only root can start a process of another user")
    command = [*WITHOUT_KILL, *COORD, *words, "--", "sh", "-c", f"exec 3<&0; {script}"]
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with Background(command, env=ENVIRONMENT, text=True, **pipes) as holder:
        yield holder, int(holder.stdout.readline())


@pytest.mark.parametrize(
    ("script", "number", "status"),
    [
        (f"{FOREIGN.format('setsid')} & wait", signal.SIGTERM, 143),
        (f"{FOREIGN.format('setsid')} & wait", signal.SIGKILL, -9),
        (f"trap 'exit 3' USR1; {FOREIGN.format('')} & wait", signal.SIGUSR1, 3),
    ],
    ids=["ended", "killed", "left in the group"],
)
def test_the_lock_stays_held_while_an_unkillable_child_of_another_user_runs(
    brisk, tmp_path, script, number, status
):
    path = f"/{tmp_path.name}"
    words = "lock", f"--hosts={brisk.hosts}", "--session-timeout=8", "--background=4s", path
    with blocking.connect(brisk.hosts) as zk, with_a_foreign_process(script, *words) as both:
        holder, pid = both
        holder.send_signal(number)
        assert f"may not signal process {pid} (sh)" in holder.stderr.readline()
        # Wait longer than the session timeout.
        with pytest.raises(TimeoutError), zk.lock(path, timeout=14):
            pass
        holder.stdin.close()
        with zk.lock(path):
            assert holder.wait(PATIENCE_S) == status


def test_the_guardian_of_a_killed_holder_does_not_claim_to_keep_a_reservation(brisk):
    words = "lock", f"--hosts={brisk.hosts}", "--at-least=1s", "/reserved"
    with with_a_foreign_process(f"{FOREIGN.format('setsid')} & wait", *words) as (holder, pid):
        holder.kill()
        assert f"no lock is kept for it: end process {pid} (sh)" in holder.stderr.readline()


def test_a_daemonized_child_of_another_user_does_not_keep_the_lock(brisk):
    script = f"trap 'exit 0' USR1; {FOREIGN.format('setsid')} & wait"
    with with_a_foreign_process(script, "lock", f"--hosts={brisk.hosts}", "/other") as both:
        holder, pid = both
        holder.send_signal(signal.SIGUSR1)
        assert (holder.wait(PATIENCE_S), Path(f"/proc/{pid}").exists()) == (0, True)


def test_watch_reports_a_child_process_that_it_may_not_signal(brisk):
    script = f"exec 3</proc/$PPID/fd/0; {FOREIGN.format('')} & wait"
    with with_a_foreign_process(script, "watch", f"--hosts={brisk.hosts}", "/") as (watch, pid):
        watch.terminate()
        assert any(f"may not signal process {pid} (sh)" in line for line in watch.stderr)
        assert watch.wait(PATIENCE_S) == 143


def test_a_killed_coord_dev_takes_the_descendants_of_its_command_along(tmp_path):
    words = "dev", "--replicas=1", f"--port={dev_port(1)}", f"--data={tmp_path}/data"
    with fleeing(tmp_path / "held", *words) as (dev, _guardian, _command):
        dev.kill()
        wait_for(lambda: is_free(tmp_path / "held"), "the end of all descendants")


def test_a_daemon_stays_when_the_command_ends_by_itself(brisk):
    daemon = "setsid sh -c 'echo >&4; exec 4>&-; read line <&3; echo stayed'"
    script = f"exec 3<&0; sleep 300 & left=$({daemon} 4>&1 >&5 &)"
    words = "lock", f"--hosts={brisk.hosts}", "--background=0", "/daemon", "--", "sh", "-c"
    with started(*words, f"exec 5>&1; {script}") as holder:
        assert holder.wait(PATIENCE_S) == 0
        holder.stdin.write(b"\n")
        assert rest_of(holder) == b"stayed\n"


def test_a_process_substitution_finishes_after_its_script(brisk):
    late = "while kill -0 $$ 2>&-; do :; done; sleep 0.3; cat"
    words = "lock", f"--hosts={brisk.hosts}", "/dump", "--", "bash", "-c"
    done = run(*COORD, *words, f"echo whole > >({late})")
    assert (done.returncode, done.stdout, done.stderr) == (0, "whole\n", "")


@pytest.mark.parametrize("system", ["linux", "darwin"])
def test_the_sleep_of_a_stopped_heartbeat_is_ended_in_silence(brisk, tmp_path, system):
    like = {} if system == "linux" else environment_like(system, tmp_path)
    script = "(sleep 300 & echo >$0; wait) & until [ -s $0 ]; do :; done; kill $!"
    words = "lock", f"--hosts={brisk.hosts}", "/heartbeat", "--", "sh", "-c", script
    done = run(*COORD, *words, str(tmp_path / "beats"), **like)
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.parametrize("system", ["linux", "darwin"])
def test_a_script_that_is_called_sleep_may_finish_its_work(brisk, tmp_path, system):
    like = {} if system == "linux" else environment_like(system, tmp_path)
    (script := tmp_path / "sleep").write_text("#!/bin/sh\nsleep $1; echo whole")
    script.chmod(0o755)
    words = "lock", f"--hosts={brisk.hosts}", "/late", "--", "sh", "-c", f"{script} 0.5 &"
    done = run(*COORD, *words, **like)
    assert (done.returncode, done.stdout) == (0, "whole\n")


def test_a_job_that_leaves_only_a_daemon_gets_no_warning(brisk):
    words = "lock", f"--hosts={brisk.hosts}", "/silent", "--", "sh", "-c"
    done = run(*COORD, *words, "echo $(setsid sh -c 'echo $$; exec sleep 300 >&- 2>&-' &)")
    os.kill(int(done.stdout), signal.SIGKILL)
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.parametrize(
    ("command", "system", "status"),
    [("lock", "linux", 0), ("lock", "linux", 141), ("elect", "linux", 3), ("elect", "darwin", 0)],
)
def test_a_leftover_is_named_where_the_system_tells(brisk, tmp_path, command, system, status):
    like = {} if system == "linux" else environment_like(system, tmp_path)
    script = "tail -f /dev/null & until grep -q tail /proc/$!/comm; do :; done; echo $$ $!"
    words = command, f"--hosts={brisk.hosts}", *["--background=0.2"] * (command == "lock"), "/left"
    done = run(*COORD, *words, "--", "sh", "-c", f"{script}; exit {status}", **like)
    group, pid = done.stdout.split()
    name = f"{pid} (tail)" if system == "linux" else f"group {group}"
    assert f"coord: ended process {name}, which sh had left running." in done.stderr
    assert done.returncode == status


@pytest.mark.parametrize("system", ["linux", "darwin"])
@pytest.mark.parametrize("name", ["SIGTERM", "SIGINT", "SIGHUP", "SIGQUIT"])
def test_a_signal_to_every_process_lets_the_command_save_its_work(brisk, tmp_path, name, system):
    like = {} if system == "linux" else environment_like(system, tmp_path)
    words = "elect", f"--hosts={brisk.hosts}", LONG, "/unit", "--", sys.executable, "-Sc", SAVING
    with started(*words, **like) as unit:
        assert unit.stdout.readline() == b"ready\n"
        for pid in [unit.pid, *descendants.below(unit.pid)]:
            os.kill(pid, signal.Signals[name])
        unit.stdin.write(b"\n")
        assert (rest_of(unit), unit.wait()) == (b"saved\n", 0)


def test_a_program_below_a_script_may_save_its_work_too(brisk):
    script = '"$@"; echo unreached', "sh", sys.executable, "-Sc", SAVING
    with started("lock", f"--hosts={brisk.hosts}", LONG, "/s", "--", "sh", "-c", *script) as unit:
        assert unit.stdout.readline() == b"ready\n"
        _guardian, shell, _program = descendants.below(unit.pid)
        unit.terminate()
        wait_for(lambda: not Path(f"/proc/{shell}").exists(), "the end of the script")
        unit.stdin.write(b"\n")
        assert (rest_of(unit), unit.wait()) == (b"saved\n", 143)


def test_a_signal_from_the_time_of_waiting_does_not_reach_the_command(brisk):
    job = f"{sys.executable} -Sc 'import time; time.sleep(0.3)'; echo unharmed"
    words = "elect", f"--hosts={brisk.hosts}", LONG, "/standby", "--", "sh", "-c", job
    with blocking.connect(brisk.hosts) as zk, ExitStack() as leading:
        leading.enter_context(zk.lead("/standby"))
        with started(*words) as standby:
            wait_for(lambda: zk.describe_lock("/standby").waiting, "a standby")
            (guardian,) = descendants.below(standby.pid)
            run("sh", "-c", f"kill -HUP {guardian}")  # as logrotate's `killall` does
            leading.close()
            assert (rest_of(standby), standby.wait()) == (b"unharmed\n", 0)


def is_passed_on(hosts, path, **environment):
    """Kill a `coord lock` that has a long session timeout; return whether the lock is then free."""
    words = "lock", f"--hosts={hosts}", LONG, path, "--", "sh", "-c", "echo ready; exec sleep 300"
    with started(*words, **environment) as holder:
        assert holder.stdout.readline() == b"ready\n"
        holder.kill()
        assert rest_of(holder) == b""  # waits for the guardian, which shares the pipe
    done = run(*COORD, "lock", f"--hosts={hosts}", "--no-wait", path, "--", "true", **environment)
    return done.returncode == 0


def test_the_guardian_of_a_killed_holder_closes_its_session(ensemble, base):
    assert is_passed_on(ensemble.hosts, f"{base}/lock")


@pytest.mark.parametrize("login", ["sasl:bob:secret", "digest:ann:secret"])
def test_the_guardian_closes_a_session_that_needs_tls_and_a_login(tmp_path, login):
    authority = Authority(tmp_path)
    (port,) = reserve_ports(1)
    certificate, key = map(str, authority.sign("both"))
    files = {"tls_certificate": certificate, "tls_key": key, "tls_authority": str(authority.path)}
    settings = files | {
        "tls_client_address": f"127.0.0.1:{port}",
        "require_auth": [login.split(":")[0]],
    }
    with CoordWithUsers(tmp_path, 1, **settings):
        url = f"zks://127.0.0.1:{port}/?tls_ca={authority.path}"
        url += f"&tls_certificate={certificate}&tls_key={key}"
        assert is_passed_on(url, "/lock", COORD_AUTH=login)


def test_where_descendants_cannot_be_found_the_session_of_a_killed_holder_stays(brisk, tmp_path):
    like = environment_like("darwin", tmp_path)
    assert not is_passed_on(brisk.hosts, "/elsewhere", **like)


@pytest.mark.parametrize("command", ["lock", "watch --once", "dev"])
def test_the_command_gets_the_inherited_descriptors_and_no_others(brisk, command):
    words = (
        f"--replicas=1 --port={dev_port(1)}" if command == "dev" else f"--hosts={brisk.hosts} /d"
    )
    looks = 'cat "$0" >&7; ls /proc/$$/fd; exec grep ^Sig[BI] /proc/self/status'
    job = f"sh -c '{looks}' <(echo kept)"
    alone, below = (
        run("bash", "-c", f"{before} {job} 7>&1", "bash", *COORD).stdout
        for before in ("", f'"$@" {command} {words} --')
    )
    assert alone.startswith("kept\n")
    assert below == alone


@pytest.mark.parametrize(
    ("command", "system", "given"),
    [
        *((each, "linux", {}) for each in ("lock", "elect", "watch --once", "dev", "entrypoint")),
        ("lock", "linux", {"LC_CTYPE": "C", "LANG": "C.UTF-8"}),
        ("lock", "linux", {"LC_CTYPE": "C.UTF-8"}),
        ("lock", "darwin", {}),
        ("lock", "darwin", {"LC_CTYPE": "C.UTF-8"}),
    ],
)
def test_the_command_gets_the_callers_environment(brisk, tmp_path, command, system, given):
    words = {"dev": f"--replicas=1 --port={dev_port(1)}", "entrypoint": ""}.get(
        command, f"--hosts={brisk.hosts} /e"
    )
    given = given | {name: ENVIRONMENT[name] for name in ("PATH", "PYTHONPATH")}
    given |= {} if system == "linux" else environment_like(system, tmp_path)
    line = [sys.executable, "-m", "coord", *f"{command} {words} -- env".split()]
    lines = subprocess.check_output(line, env=given, text=True, timeout=PATIENCE_S).splitlines()
    got = dict(each.split("=", 1) for each in lines)
    # Coord cannot see that Python itself has set LC_CTYPE.
    if system != "linux":
        given.setdefault("LC_CTYPE", "C.UTF-8")
    if command == "dev":
        given["COORD_ENV_FILE"] = ""  # it outranks a file that the application's .env names
    ours = "COORD_HOSTS", "COORD_LOCK_", "COORD_TERM_", "COORD_WATCH_"
    assert {name: got[name] for name in got if not name.startswith(ours)} == given


@pytest.mark.skipif(resource.getrlimit(resource.RLIMIT_NOFILE)[1] < 2000, reason="too few files")
def test_the_command_may_inherit_more_descriptors_than_select_can_watch(brisk):
    opening = 'ulimit -Sn 2000; for n in {3..1100}; do eval "exec $n</dev/null"; done; exec "$@"'
    words = "lock", f"--hosts={brisk.hosts}", "/many", "--", "test", "-e", "/dev/fd/1100"
    assert run("bash", "-c", opening, "bash", *COORD, *words).returncode == 0
