"""`coord failover` as processes: its hooks, the guide's story of Redis, and ZooKeeper."""

import signal
from contextlib import ExitStack
from pathlib import Path

import pytest
import trio

from coord.failover.hooks import HookError, run_hook
from tests.support import failover_hosts as example
from tests.support.commands import coord_here, start_coord
from tests.support.failover_hosts import ELECTION, Host, Writer, redis, wait_for_states
from tests.support.processes import reserve_ports, stretched, wait_for
from tests.support.secure_servers import SecureCoordEnsemble


def is_running(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


def pid_in(file):
    return int(wait_for(lambda: file.exists() and file.read_text(), "the hook runs"))


async def test_a_position_is_the_number_that_its_hook_prints():
    assert await run_hook({"position": 'echo " $N"'}, "position", {"N": "12"}) == 12


@pytest.mark.parametrize("line", ["true", "echo -1", "echo 1; echo 2", "seq -s '' 99999"])
async def test_any_other_output_is_no_position(line):
    with pytest.raises(HookError, match="must print one whole number"):
        await run_hook({"position": line}, "position", {})


async def test_a_hook_that_fails_gives_its_exit_status():
    with pytest.raises(HookError, match="--check has exited with 3"):
        await run_hook({"check": "exit 3"}, "check", {})


async def test_a_hook_that_is_interrupted_is_killed_with_its_process_group(tmp_path):
    lines = {"promote": f"sleep 600 & echo $! > {tmp_path}/pid; wait"}
    async with trio.open_nursery() as nursery:
        nursery.start_soon(run_hook, lines, "promote", {})
        pid = await trio.to_thread.run_sync(pid_in, tmp_path / "pid")
        nursery.cancel_scope.cancel()
    wait_for(lambda: not is_running(pid), "the hook's child is gone")


def test_a_hook_does_not_outlive_its_sidecar(coord, tmp_path):
    promote = f"echo $$ > {tmp_path}/pid; exec sleep 600"
    hooks = ["--check=true", f"--promote={promote}", "--demote=true"]
    words = ["run", "/hanging", f"--hosts={coord.hosts}", "--data=a", "--timeout=600s", *hooks]
    with start_coord("failover", *words) as sidecar:
        pid = pid_in(tmp_path / "pid")
        sidecar.kill()
    wait_for(lambda: not is_running(pid), "the hook is gone")


def test_a_switch_and_sigint_move_the_primary(ensemble, monkeypatch):
    """It also runs against ZooKeeper."""
    monkeypatch.setenv("COORD_HOSTS", ensemble.hosts)
    words = ["run", ELECTION, f"--hosts={ensemble.hosts}", "--timeout=60s"]
    words += ["--check=true", "--promote=true", "--demote=true"]
    with ExitStack() as stack:
        sidecars = {
            name: stack.enter_context(start_coord("failover", *words, f"--data={name}"))
            for name in "ab"
        }
        first = wait_for_states("primary", "standby")["primary"]
        second = example.switch()
        assert {first, second} == {"a", "b"}
        for name in (second, first):
            assert wait_for_states(*["primary", "standby"][: len(sidecars)])["primary"] == name
            sidecars[name].send_signal(signal.SIGINT)
            assert sidecars.pop(name).wait() == 130
    assert coord_here("get", ELECTION).stdout == ""


@pytest.fixture
def hosts(tmp_path, monkeypatch):
    """Three hosts for Redis and one for HAProxy, with a team's login at a secure replica."""
    if reason := example.missing("redis-server", "haproxy", "socat"):
        pytest.skip(reason)
    with SecureCoordEnsemble(tmp_path / "coord", 1) as servers, ExitStack() as stack:
        login = {"COORD_AUTH": f"digest:{servers.add_user('cache', '/service')}"}
        for name, value in (servers.super_variables | login).items():
            monkeypatch.setenv(name, value)
        made = [Host(tmp_path / str(port), "127.0.0.1", port) for port in reserve_ports(4)]
        for each in made:
            stack.callback(each.kill)
        yield made


def test_redis_behind_haproxy_is_adopted_switched_deployed_and_replaced(hosts):
    a, b, c, proxy = hosts
    example.start_redis([a, b, c])
    example.start_redis_sidecars([a, b, c], round(stretched(10)))
    assert "is demoted" not in a.processes["sidecar"].output
    example.start_proxy(proxy)
    with Writer(example.redis_session(lambda: (proxy.ip, proxy.port))) as writer:
        writer.wait_for_writes()
        assert example.switch("--to", b.name) == b.name
        writer.wait_for_writes()
        assert example.lost_in_redis(writer.acknowledged, b.ip, b.port) == set()

        token = wait_for_states("primary", "standby", "standby")["token"]
        b.restart_sidecar()
        writer.wait_for_writes()
        proxy.processes["haproxy"].kill()
        proxy.boot()
        writer.wait_for_writes()
        assert example.status()["token"] == token

        b.processes["redis"].kill()
        primary = wait_for_states("primary", "standby", "sick")["primary"]
        writer.wait_for_writes()
    last = a if primary == a.name else c
    assert last.stop_sidecar() == 130
    assert redis(last.ip, last.port, "ROLE")[0] == "slave"
