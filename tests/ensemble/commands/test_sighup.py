"""What SIGHUP does to services, which reopen their logs, and to the jobs of a shell."""

import os
import resource
import shlex
import shutil
import signal
import ssl
import sys
import time
import tomllib
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from urllib.request import urlopen

import pytest

from coord.cli.child.descendants import below
from coord.cli.sighup import SAME_MOMENT_S
from tests.support.certificates import Authority
from tests.support.commands import ROOT, dev_port, run
from tests.support.processes import PATIENCE_S, ServerProcess, reserve_ports, wait_for
from tests.support.servers import CoordEnsemble, kazoo
from tests.support.systems.stubs import python_path
from tests.support.terminal import PseudoTerminal

OPENED = "SIGHUP: the log is reopened"
AUTH = "digest:super:test"
DIGEST = "super:D/InIHSb7yEEbrWz8b9l71RjZJU="
ROTATION = "{log} {{\nrotate 3\n{creation}\npostrotate\nkill -HUP {pid}\nendscript\n}}\n"
AT_IMPORT = """
import os, runpy, signal, sys

def hang_up(event, given):
    if event == "import" and given[0] in ("click", "trio", "lmdb"):
        os.write(1, b"sent\\n")
        signal.raise_signal(signal.SIGHUP)

sys.addaudithook(hang_up)
runpy.run_module("coord", run_name="__main__")
"""
BEHIND_MANY_FILES = """
import os, resource, runpy

resource.setrlimit(resource.RLIMIT_NOFILE, (2000, 2000))
for _ in range(1100):
    os.open(os.devnull, os.O_RDONLY)
runpy.run_module("coord", run_name="__main__")
"""


@contextmanager
def service(folder, *arguments, start=("-m", "coord"), **environment):
    command = [sys.executable, *start, *arguments]
    process = ServerProcess(command, folder, {"PYTHONPATH": python_path(), **environment})
    process.start()
    try:
        yield process
    finally:
        process.kill()


def rotate(pid, log, *others):
    """Rename `log`, send SIGHUP to `pid`, and wait until it and `others` write to a new log."""
    log.rename(log.with_suffix(".1"))
    os.kill(pid, signal.SIGHUP)
    streams = [Path(f"/proc/{each}/fd/{number}") for each in (pid, *others) for number in (1, 2)]
    wait_for(lambda: {each.readlink() for each in streams} == {log}, "a new log")


@pytest.mark.skipif(not shutil.which("logrotate"), reason="logrotate is not installed")
def test_a_replica_serves_on_after_logrotate_and_writes_its_audit_log_to_the_new_file(tmp_path):
    with CoordEnsemble(tmp_path, 1, audit=True) as ensemble, kazoo(ensemble.hosts) as zk:
        process = ensemble.processes[1]
        rules = tmp_path / "rules"
        log = process.folder / "output"
        for creation in ("create 0640", "nocreate"):
            rules.write_text(ROTATION.format(log=log, creation=creation, pid=process.pid))
            done = run("logrotate", "--force", "--state", str(tmp_path / "state"), str(rules))
            assert done.returncode == 0, done.stderr
            wait_for(lambda: OPENED in process.output, "a new log")
            path = zk.create("/after-", sequence=True)
            wait_for(lambda path=path: path in process.output, "a line of the audit log")
            assert path not in log.with_suffix(".1").read_text()
            assert not log.stat().st_mode & 0o007
        log.rename(old := tmp_path / "old")
        log.mkdir()
        process.signal(signal.SIGHUP)
        wait_for(lambda: f"cannot reopen {log}: Is a directory" in old.read_text(), "a warning")
        log.rmdir()
        assert process.terminate() == 0


def test_a_replica_reads_certificates_anew_that_look_unchanged(tmp_path):
    authority = Authority(tmp_path)
    certificate, key = files = authority.sign("own")
    port = reserve_ports(1)[0]
    tls = {"tls_certificate": str(certificate), "tls_key": str(key)}
    with CoordEnsemble(tmp_path, 1, tls_client_address=f"127.0.0.1:{port}", **tls) as ensemble:
        times = {path: path.stat().st_mtime_ns for path in files}
        with ensemble.paused(1):
            authority.sign("own")
            for path, at_ns in times.items():
                os.utime(path, ns=(at_ns, at_ns))
        assert ssl.get_server_certificate(("127.0.0.1", port)) not in certificate.read_text()
        ensemble.processes[1].signal(signal.SIGHUP)
        wait_for(lambda: OPENED in ensemble.processes[1].output, "it has the signal")
        new = certificate.read_text()
        wait_for(lambda: ssl.get_server_certificate(("127.0.0.1", port)) in new, "the new one")


def test_a_replica_outlives_signals_throughout_its_start(tmp_path):
    ensemble = CoordEnsemble(tmp_path, 1)
    with service(tmp_path, "serve", ensemble.command(1)[-1], start=("-c", AT_IMPORT)) as process:
        wait_for(lambda: "sent" in process.output, "a signal amid its imports")

        def serves():
            assert process.running, process.output
            process.signal(signal.SIGHUP)
            return "Mode: standalone" in ensemble.ask(1, "srvr")

        wait_for(serves, "it serves")
        assert process.terminate() == 0


def test_dev_and_its_replicas_open_their_log_anew(tmp_path):
    with service(tmp_path, "dev", "-v", "--replicas", "1", "--port", str(dev_port(1))) as process:
        wait_for(lambda: "Ctrl-C" in process.output, "it serves")
        replica = int(process.output.partition("pid ")[2].partition(")")[0])
        rotate(process.pid, tmp_path / "output", replica)
        assert process.terminate() == 0
        assert "ending: SIGTERM" in process.output


@pytest.mark.skipif(resource.getrlimit(resource.RLIMIT_NOFILE)[1] < 2000, reason="too few files")
def test_dev_may_inherit_more_descriptors_than_select_can_watch(tmp_path):
    arguments = "dev", "--replicas", "1", "--port", str(dev_port(1))
    with service(tmp_path, *arguments, start=("-c", BEHIND_MANY_FILES)) as process:
        wait_for(lambda: "Ctrl-C" in process.output, "it serves")
        (console,) = (word for word in process.output.split() if word.endswith("/console"))
        with urlopen(console, timeout=PATIENCE_S) as page:
            assert page.status == 200
        rotate(process.pid, tmp_path / "output")
        assert process.terminate() == 0


def test_commands_that_run_as_services_go_on(tmp_path):
    holder = 'trap "echo reloads" HUP; echo leads; while :; do sleep 0.1; done'
    with ExitStack() as stack:
        ensembles = (CoordEnsemble(tmp_path / name, 1, super_digest=DIGEST) for name in "ab")
        old, new = map(stack.enter_context, ensembles)
        zk = stack.enter_context(kazoo(old.hosts))

        def begin(name, sign, *arguments, hosts=old.hosts):
            environment = {"COORD_HOSTS": hosts, "COORD_AUTH": AUTH, "COORD_FROM_AUTH": AUTH}
            process = stack.enter_context(service(tmp_path / name, *arguments, **environment))
            wait_for(lambda: sign in process.output, f"{name} has begun")
            return process

        relay = ("--from", old.hosts, "--listen", f"127.0.0.1:{reserve_ports(1)[0]}")
        migrate = begin("migrate", "To switch", "migrate", *relay, hosts=new.hosts)
        follow = begin("follow", "znodes", "backup", "--follow", "kept")
        watch = begin("watch", "no such znode", "watch", "/w")
        leader = begin("leader", "leads", "elect", "/e", "--", "sh", "-c", holder)
        before = len(zk.get_children("/e"))
        standby = begin("standby", "", "elect", "/e", "--", "echo", "leads")
        wait_for(lambda: len(zk.get_children("/e")) > before, "the standby waits")
        for process in (migrate, follow, watch, standby):
            rotate(process.pid, process.folder / "output")
        leader.signal(signal.SIGHUP)
        wait_for(lambda: "reloads" in leader.output, "the command has the signal")
        leader.terminate()
        zk.create("/w", b"changed")
        wait_for(lambda: "leads" in standby.output and "changed" in watch.output, "they go on")
        assert migrate.running
        assert follow.running


@contextmanager
def job(tmp_path, launcher):
    """Run a replica as a background job of bash; yield the terminal, the pid and the log's path."""
    command = shlex.join(CoordEnsemble(tmp_path, 1).command(1))
    log = tmp_path / "log"
    log.touch()
    with PseudoTerminal("bash", "--norc", "-i", home=tmp_path) as terminal:
        terminal.type(f'{launcher} {command} >>{log} 2>&1 & echo "<$!>"\n')
        pid = int(terminal.read_until(r"<(\d+)>")[1])
        # A pid can be reused, but this descriptor always refers to the same process.
        process = os.open(f"/proc/{pid}", os.O_RDONLY)
        try:
            wait_for(lambda: "started" in log.read_text(), "its start")
            yield terminal, pid, log
        finally:
            with suppress(ProcessLookupError, FileNotFoundError):
                os.stat("stat", dir_fd=process)
                os.kill(pid, signal.SIGKILL)
            os.close(process)


def hang_up(terminal):
    os.dup2(0, terminal._ours)


@pytest.mark.parametrize("end", [hang_up, lambda shell: shell.process.send_signal(signal.SIGHUP)])
def test_a_job_outlives_logrotate_and_ends_in_order_with_its_terminal(tmp_path, end):
    with job(tmp_path, "") as (terminal, pid, log):
        rotate(pid, log)
        time.sleep(2 * SAME_MOMENT_S)
        assert "ending" not in log.read_text()
        end(terminal)
        wait_for(lambda: "ending" in log.read_text(), "its end")


@pytest.mark.parametrize(
    ("launcher", "end"), [("nohup", hang_up), ("", lambda shell: shell.type("exit\n"))]
)
def test_a_job_that_has_outlived_its_shell_is_a_service(tmp_path, launcher, end):
    with job(tmp_path, launcher) as (terminal, pid, log):
        end(terminal)
        terminal.process.wait(60)
        time.sleep(2 * SAME_MOMENT_S)
        rotate(pid, log)
        wait_for(lambda: OPENED in log.read_text(), "a line in the new log")
        assert "ending" not in log.read_text() + log.with_suffix(".1").read_text()


def test_the_command_of_a_lock_inherits_nohup(tmp_path):
    with CoordEnsemble(tmp_path, 1) as ensemble:
        lock = (sys.executable, "-m", "coord", "lock", "--hosts", ensemble.hosts, "/l", "--")
        assert run("nohup", *lock, "sh", "-c", "kill -HUP $$; echo lives").stdout == "lives\n"


def test_a_lock_is_kept_when_every_process_of_its_service_gets_the_signal(tmp_path):
    holder = 'trap "" HUP; echo holds; until [ -e over ]; do sleep 0.1; done; echo done'
    with (
        CoordEnsemble(tmp_path, 1) as ensemble,
        service(tmp_path, "lock", "--hosts", ensemble.hosts, "/l", "--", "sh", "-c", holder) as it,
    ):
        wait_for(lambda: "holds" in it.output, "the lock")
        for pid in (it.pid, *below(it.pid)):
            with suppress(ProcessLookupError):  # a `sleep` may have ended
                os.kill(pid, signal.SIGHUP)
        (tmp_path / "over").touch()
        wait_for(lambda: not it.running, "its end")
        assert (it.status, it.output.split()[-2:]) == (0, ["holds", "done"])


EARLY = """
import os, signal, sys
from {} import {} as main
signal.signal(signal.SIGHUP, signal.SIG_DFL)
def hang_up(event, details):
    if event == "import" and details[0] == "click":
        os.kill(os.getpid(), signal.SIGHUP)
sys.addaudithook(hang_up)
main()
"""


@pytest.mark.parametrize(("command", "status"), [("serve", 0), ("status", -signal.SIGHUP)])
def test_a_signal_during_the_first_import_ends_all_but_a_service(command, status):
    script = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["scripts"]["coord"]
    program = EARLY.format(*script.split(":"))
    assert run(sys.executable, "-c", program, command, "--help").returncode == status
