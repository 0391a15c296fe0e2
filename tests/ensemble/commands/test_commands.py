"""The exit statuses and messages of `coord dev`, `serve`, `shell` and `status`.

Scripts outside the project rely on them.
"""

import os
import re
import signal
import socket
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

from kazoo.security import make_digest_acl

from tests.support import frames
from tests.support.commands import CONSOLE_OFFSET, coord_here, dev_port, run_coord, start_coord
from tests.support.probe import ClosedError, Probe
from tests.support.processes import PATIENCE_S, wait_for
from tests.support.servers import CoordEnsemble, kazoo


def state_of(pid):
    """Return a process's state letter from /proc, and the bit mask of its pending signals."""
    text = Path(f"/proc/{pid}/status").read_text()
    found = re.search(r"^State:\s(\w).*^ShdPnd:\s(\w+)", text, re.MULTILINE | re.DOTALL)
    assert found, text
    return found[1], int(found[2], 16)


@contextmanager
def dev(*options):
    """Run `coord dev` with one replica; yield its process, the replica's pid and its address."""
    hosts = f"127.0.0.1:{dev_port(1)}"
    port = hosts.partition(":")[2]
    with start_coord("dev", "--replicas", "1", "--port", port, *options) as process:
        assert process.stdout is not None
        lines: list[str] = []
        while "Ctrl-C" not in "".join(lines):
            lines.append(process.stdout.readline())
            assert lines[-1], lines
        text = "".join(lines)
        assert f"Serving on {hosts}" in text
        assert "coord lock" in text
        yield process, int(text.partition("pid ")[2].partition(")")[0]), hosts
        process.communicate(timeout=PATIENCE_S)
        assert process.returncode == 0


def test_dev_has_a_super_user_if_asked():
    with dev("--super-password", "sécret") as (process, _replica, hosts):
        with kazoo(hosts, auth_data=[("digest", "super:sécret")]) as zk:
            zk.create("/closed", b"x", acl=[make_digest_acl("ann", "other", read=True)])
            assert zk.get("/closed")[0] == b"x"
        process.terminate()


def test_dev_serves_its_console_ends_at_any_signal_and_keeps_its_tree_with_data(tmp_path):
    kept = ("--data", str(tmp_path / "kept"))
    with dev(*kept, "--console") as (process, _replica, hosts):
        with kazoo(hosts) as zk:
            zk.create("/kept")
        port = int(hosts.partition(":")[2]) + CONSOLE_OFFSET
        direct = build_opener(ProxyHandler({}))  # ignores http_proxy
        with direct.open(f"http://127.0.0.1:{port}/console", timeout=PATIENCE_S) as response:
            assert b'<script type="module" src="/console/console.js">' in response.read()
        process.send_signal(signal.SIGSTOP)  # so that all signals are pending when it resumes
        for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM, signal.SIGCONT):
            process.send_signal(number)
    with dev(*kept) as (process, replica, hosts):
        with kazoo(hosts) as zk:
            assert zk.exists("/kept")
        os.kill(replica, signal.SIGSTOP)  # so that the replica cannot obey SIGTERM
        wait_for(lambda: state_of(replica)[0] == "T", "it stands still")
        process.send_signal(signal.SIGINT)
        asked = 1 << (signal.SIGTERM - 1)
        wait_for(lambda: state_of(replica)[1] & asked, "dev asks its replica to end")
        assert process.poll() is None
        process.send_signal(signal.SIGINT)  # a second SIGINT ends dev at once
    place = ("--replicas", "1", "--port", hosts.partition(":")[2])
    with start_coord("dev", *place, "--", "sh", "-c", "sleep 600 & echo on; wait") as process:
        assert "on\n" in (process.stdout or ())
        process.kill()
        process.communicate(timeout=PATIENCE_S)  # returns once all writers of the pipe have exited


def test_dev_refuses_quorums_that_miss_each_other_ports_in_use_and_folders(tmp_path):
    (tmp_path / "replica-1.toml").mkdir()
    for lost_others in (tmp_path, tmp_path / "kept"):
        (lost_others / "replica-2" / "identity.json").mkdir(parents=True)
    (tmp_path / "kept" / "replica-1.toml").write_text("[[replicas]]\n" * 5)
    with socket.create_server(("127.0.0.1", dev_port(1))) as taken:
        port = str(taken.getsockname()[1])
        for word, *options in (
            ("{", "--replicas", "5", "--quorums", "simple L=3 R=2"),
            (f"port {port}", "--replicas", "1", "--port", port),
            ("cannot write", "--port", str(dev_port()), "--data", str(tmp_path)),
            ("--replicas 5", "--port", str(dev_port()), "--data", str(tmp_path / "kept")),
        ):
            done = coord_here("dev", *options)
            assert (done.returncode, done.stderr.count("\n")) == (2, 1)
            assert word in done.stderr


def test_commands_for_a_running_ensemble_say_in_one_line_why_they_fail(coord):
    for status, words, *arguments in (
        (1, "NoNode", "get", "/missing"),
        (2, "unknown command", "frobnicate"),
        (2, "write: get [-s] [-w] [-b|-x] PATH", "get"),
        (2, "a version must be a whole number", "set", "/zookeeper", "x", "seven"),
        (1, "NoAuth", "set", "/zookeeper/config", "x"),
    ):
        done = coord_here("shell", "--hosts", coord.hosts, "--", *arguments)
        assert (done.returncode, done.stderr.count("\n")) == (status, 1)
        assert words in done.stderr
    for status, words, other in ((0, "leader", ""), (1, "answer", f",127.0.0.1:{dev_port(1)}")):
        done = coord_here("status", "--hosts", coord.hosts + other)
        assert done.returncode == status
        assert words in done.stdout


def test_serve_says_in_one_line_why_it_cannot_start(tmp_path):
    ensemble = CoordEnsemble(tmp_path, 1)
    config = Path(ensemble.command(1)[-1])
    config.write_text('colour = "red"\nheartbeat_ms = "fast"\n' + config.read_text())
    faulty = run_coord("serve", str(config))
    assert (faulty.returncode, len(faulty.stderr.splitlines())) == (2, 2)
    assert "colour: unknown key" in faulty.stderr
    assert not (config.parent / "data").exists()
    ensemble.command(1)  # restores the configuration file
    with socket.create_server(ensemble.address(1)):
        done = run_coord("serve", str(config))
    assert (done.returncode, len(done.stderr.splitlines())) == (2, 1)
    assert "cannot listen" in done.stderr


def test_clients_over_the_limit_of_descriptors_are_turned_away(tmp_path):
    with (
        CoordEnsemble(tmp_path, 1, wrapper=lambda _: ["prlimit", "--nofile=64"]) as ensemble,
        kazoo(ensemble.hosts) as zk,
        ExitStack() as stack,
    ):
        address = ensemble.address(1)
        clients = [stack.enter_context(socket.create_connection(address)) for _ in range(100)]
        for client in clients[-10:]:
            client.settimeout(PATIENCE_S)
            assert client.recv(1) == b""
        assert zk.exists("/") is not None


def test_a_disk_that_fails_ends_the_replica_with_one_line_and_loses_nothing(tmp_path):
    acknowledged = 0
    with CoordEnsemble(tmp_path, 1, wrapper=lambda _: ["prlimit", "--fsize=8000000"]) as ensemble:
        replica = ensemble.processes[1]
        # kazoo would wait for ever if the replica ended between two writes.
        with suppress(ClosedError, ConnectionError), Probe(ensemble.address(1)) as probe:
            while True:
                probe.create(f"/{acknowledged}", b"x" * 500_000)
                acknowledged += 1
        wait_for(lambda: not replica.running, "its end")
        assert replica.status == 1
        assert replica.output.splitlines()[-1].startswith("coord: a write in ")
        assert "Traceback" not in replica.output
        replica.command = replica.command[2:]  # without the limit
        ensemble.start()
        with kazoo(ensemble.hosts) as zk:
            there = set(zk.get_children("/"))
            assert {str(number) for number in range(max(acknowledged, 1))} <= there


def explained(ensemble):
    done = coord_here("status", "--hosts", ensemble.hosts, "--explain")
    return done.stdout + done.stderr


def test_an_entry_that_only_the_leader_has_is_explained(tmp_path):
    with CoordEnsemble(tmp_path, 3) as ensemble, ExitStack() as drops:
        wait_for(lambda: "no uncommitted entry is known" in explained(ensemble), "a quiet log")
        leader = ensemble.leader()
        # Connect only now: a Probe sends no pings, so its session could have expired during the
        # wait.
        probe = Probe(ensemble.address(leader))
        drops.callback(probe.drop)
        for follower in ensemble.followers():
            ensemble.kill(follower)
        probe.send(frames.CREATE, frames.create_body("/unknown", b"", 0))
        wait_for(lambda: "Maybe" in explained(ensemble), "the leader's entry")
        text = explained(ensemble)
        assert f"replica {leader}" in text
        assert re.search(r"Maybe \d+\.", text)
        assert "can be decided: it may be written next" in text
