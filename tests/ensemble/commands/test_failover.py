"""`coord failover` as processes: its hooks, the guide's story of Redis, and ZooKeeper."""

import json
import signal
import time
from contextlib import ExitStack
from pathlib import Path

import pytest
import trio

from coord.failover.driver import StepError
from coord.failover.hooks import run_hook
from coord.failover.rules import timing
from tests.support import failover_hosts as example
from tests.support.commands import coord_here, run, start_coord
from tests.support.failover_hosts import ELECTION, EXAMPLES, Host, Writer, redis, wait_for_states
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
    with pytest.raises(StepError, match="must print one whole number"):
        await run_hook({"position": line}, "position", {})


async def test_a_hook_that_fails_gives_its_exit_status():
    with pytest.raises(StepError, match="--check has exited with 3"):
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
    words = ["run", "/hanging", f"--hosts={coord.hosts}", "--data=a", "--timeout=60s", *hooks]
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
def lone_redis(tmp_path):
    """A host whose Redis is a primary."""
    if reason := example.missing("redis-server"):
        pytest.skip(reason)
    host = Host(tmp_path / "host", "127.0.0.1", *reserve_ports(1))
    try:
        example.start_redis([host])
        yield host
    finally:
        host.kill()


def demote(host, timeout_s):
    pid_file = str(host.folder / "redis/pid")
    variables = {"COORD_FAILOVER_DATA": host.name, "REDIS_PIDFILE": pid_file}
    return run(str(EXAMPLES / "redis.sh"), "demote", TIMEOUT=str(timeout_s), **variables).returncode


def test_a_hanging_redis_is_killed_sooner_if_the_timeout_is_shorter(lone_redis):
    """The script waits for T/5, which is 2 s by default."""
    lone_redis.processes["redis"].signal(signal.SIGSTOP)
    began = time.monotonic()
    assert demote(lone_redis, timing.TIMEOUT_MIN_S) == 0
    assert timing.TIMEOUT_MIN_S / 5 <= time.monotonic() - began < stretched(2)
    wait_for(lambda: not lone_redis.processes["redis"].running, "Redis is dead")


def test_a_slow_redis_is_spared_for_longer_if_the_timeout_is_longer(lone_redis):
    assert redis(lone_redis.ip, lone_redis.port, "CLIENT", "PAUSE", "2500") == ["OK"]
    assert demote(lone_redis, 600) == 0
    assert redis(lone_redis.ip, lone_redis.port, "ROLE")[0] == "slave"


@pytest.mark.parametrize(("timeout_s", "lifetime_s"), [(10, 7), (60, 42)])
def test_an_address_lapses_before_another_host_can_take_it(timeout_s, lifetime_s):
    """The guide's 6 s for a restart are this lifetime, less the interval of the checks."""
    alone = ("unshare", "--map-root-user", "--net")
    if example.missing("ip", "unshare") or run(*alone, "true").returncode:
        pytest.skip("no network namespace can be made")
    lines = "ip link set lo up; ip address add $ADDRESS/32 dev lo; $0 check; ip -j a s to $ADDRESS"
    variables = {"ADDRESS": "10.0.0.100", "DEVICE": "lo", "COORD_FAILOVER_ROLE": "primary"}
    script = str(EXAMPLES / "address.sh")
    done = run(*alone, "sh", "-ec", lines, script, TIMEOUT=str(timeout_s), **variables)
    [address] = filter(None, json.loads(done.stdout)[0]["addr_info"])
    assert lifetime_s - stretched(2) <= address["valid_life_time"] <= lifetime_s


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
    # A restart must take under 0.8 T, and the load may rise after T is chosen.
    example.start_redis_sidecars([a, b, c], round(stretched(20)))
    assert "is demoted" not in a.processes["sidecar"].output
    example.start_proxy(proxy)
    with Writer(example.redis_session(lambda: (proxy.ip, proxy.port))) as writer:
        writer.wait_for_writes()
        assert example.switch("--to", b.name) == b.name
        writer.wait_for_writes()
        assert example.lost_in_redis(writer.acknowledged, b.ip, b.port) == set()

        token = wait_for_states("primary", "standby", "standby")["token"]
        session = example.session_of(b)
        b.restart_sidecar()
        wait_for(lambda: example.session_of(b) != session, "the new sidecar has taken over")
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
