"""The driver for Redis: each step beside a real server, and then whole groups."""

import signal
import socket
import time
from contextlib import ExitStack, closing

import pytest
import trio
from attrs import evolve

from coord.programs.failover.driver import Duty, Order, StepError
from coord.programs.failover.redis.driver import RedisDriver
from coord.programs.failover.redis.link import Login
from coord.programs.failover.redis.position import KEY
from coord.programs.failover.redis.settings import flaws_in
from coord.programs.failover.rules.actions import Cause
from tests.ensemble.failover import redis_rounds
from tests.support import failover_hosts as example
from tests.support.failover_hosts import Host, Writer, redis, wait_for_states
from tests.support.processes import PATIENCE_S, reserve_ports, stretched, wait_for
from tests.support.secure_servers import SecureCoordEnsemble

pytestmark = pytest.mark.skipif(
    bool(MISSING := example.missing("redis-server", "haproxy", "socat")), reason=str(MISSING)
)
SLOW_SCRIPT = "local t = redis.call('TIME')[1] while redis.call('TIME')[1] - t < 600 do end"


class Server(Host):
    """A host with a Redis and its driver."""

    def ask(self, *command):
        return redis(self.ip, self.port, *command)

    async def step(self, name, duty=Duty.STANDBY, **fields):
        order = Order(name=self.name, timeout=4 * PATIENCE_S, duty=duty)
        return await getattr(self.driver, name)(evolve(order, **fields))

    async def flaws(self):
        return (await self.step("probe", Duty.EITHER)).flaws

    def restart(self):
        self.kill()
        self.boot()
        wait_for(lambda: self.ask("ROLE")[:1] == ["slave"], "Redis is back")

    def send(self, *command):
        """Return a connection that has sent a command."""
        link = socket.create_connection((self.ip, self.port), PATIENCE_S)
        link.sendall(" ".join(f'"{each}"' for each in command).encode() + b"\r\n")
        return link


@pytest.fixture
def start(tmp_path):
    """Returns a function that starts a primary and its replicas, with further settings."""
    with ExitStack() as stack:

        def start(count, *lines):
            servers = [Server(tmp_path / str(p), "127.0.0.1", p) for p in reserve_ports(count)]
            for each in servers:
                stack.callback(each.kill)
                each.driver = stack.enter_context(closing(RedisDriver(each.name, Login())))
            example.start_redis(servers, "repl-ping-replica-period 3600", *lines)
            return servers

        yield start


# Probes


async def test_a_failed_probe_says_what_redis_has_answered_but_not_the_password(start):
    [a] = start(1)
    a.ask("CONFIG", "SET", "requirepass", "right")
    with pytest.raises(StepError, match="NOAUTH Authentication required"):
        await a.step("probe")
    a.driver = RedisDriver(a.name, Login(password="username"))
    with pytest.raises(StepError, match=r"WRONGPASS invalid \*\*\*-password pair"):
        await a.step("probe")


async def test_a_server_with_anothers_certificate_gets_no_password(start, tmp_path, monkeypatch):
    variables = example.secure_redis_variables(tmp_path)
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    [a] = start(1)
    password, cacert, cert, _ = variables.values()
    a.driver = RedisDriver(
        f"localhost:{a.port}", Login(password=password, cacert=cacert, cert=cert)
    )
    with pytest.raises(StepError, match="certificate is not valid for 'localhost'"):
        await a.step("probe")


async def test_a_primary_that_is_dead_or_has_restarted_is_gone(start):
    [a] = start(1)
    await a.step("probe", Duty.PRIMARY)
    for fault in (a.kill, a.restart):
        fault()
        with pytest.raises(StepError) as failure:
            await a.step("probe", Duty.PRIMARY)
        assert failure.value.cause is Cause.GONE


async def test_a_copy_that_loads_its_data_is_starting_unless_it_keeps_restarting(start):
    slow = "key-load-delay 100000", "loading-process-events-interval-bytes 1024"
    [a] = start(1, "enable-debug-command yes", "rdbcompression no", *slow)
    a.ask("DEBUG", "POPULATE", "3000", "key", "1100")
    a.ask("BGREWRITEAOF")
    wait_for(lambda: "aof_rewrite_in_progress:0" in a.ask("INFO"), "the AOF has the keys")
    for cause in (Cause.STARTING, Cause.GONE):
        a.restart()
        with pytest.raises(StepError) as failure:
            await a.step("probe")
        assert failure.value.cause is cause
        await a.step("demote")


async def test_an_idle_primary_keeps_its_position_and_most_of_it_through_a_restart(start):
    a, _ = start(2)
    a.ask("PUBLISH", "events", "x" * 1000)
    idle = await a.step("probe", Duty.PRIMARY)
    assert await a.step("probe", Duty.PRIMARY) == idle
    a.restart()
    cold = await a.step("probe")
    assert 1000 < cold.position == idle.lasting < idle.position
    assert (idle.is_cold, cold.is_cold) == (False, True)


async def test_the_key_keeps_the_floor_when_a_promotion_begins_a_new_count(start):
    [a] = start(1)
    await a.step("probe", Duty.PRIMARY, floor=5000)
    assert a.ask("GET", KEY) == ["5000"]


@pytest.mark.parametrize(
    ("setting", "line"),
    [
        ("appendonly no", "appendonly yes"),
        ("replica-read-only no", "replica-read-only yes"),
        ("slave-serve-stale-data no", "replica-serve-stale-data yes"),
    ],
)
async def test_a_harmful_setting_is_named_with_its_line_also_if_only_the_file_has_it(
    start, setting, line
):
    [a] = start(1)
    assert await a.flaws() == ""
    a.ask("CONFIG", "SET", *setting.split())
    assert f"write `{line}` in {a.folder}/redis.conf, and apply it" in await a.flaws()
    a.ask("CONFIG", "SET", *line.split())
    (a.folder / "more.conf").write_text(setting.upper())
    with (a.folder / "redis.conf").open("a") as file:
        file.write(f'include "{a.folder}/more*"\n')
    assert (await a.flaws()).endswith(f"write `{line}` in {a.folder}/redis.conf")


async def test_config_rewrite_is_noticed_on_the_primary_and_on_a_standby(start):
    for each in start(2):
        each.ask("CONFIG", "REWRITE")
        assert "write `replicaof 127.0.0.1 1`" in await each.flaws()


async def test_an_acl_user_is_told_which_right_it_lacks(start):
    [a] = start(1, "user sidecar on >secret ~* +@all -replicaof")
    with closing(RedisDriver(a.name, Login(user="sidecar", password="secret"))) as a.driver:
        assert "no permissions to run the 'replicaof' command" in await a.flaws()


@pytest.mark.parametrize(
    ("rights", "said"),
    [
        ("~* +get +set +replicaof +client|kill", ""),
        ("~* +get +set +replicaof", "'client|kill' command"),
        ("~* +get +set +client|kill", "'replicaof' command"),
        ("~* +get +replicaof +client|kill", "'set' command"),
        ("~app:* +get +set +replicaof +client|kill", "key"),
    ],
)
async def test_a_user_that_may_not_read_its_rights_is_told_too(start, rights, said):
    a, b = start(2, f"user sidecar on >secret +info {rights}")
    for each in (a, b):
        login = Login(user="sidecar", password="secret")
        with closing(RedisDriver(each.name, login)) as each.driver:
            flaws = await each.flaws()
        assert said in flaws if said else not flaws
    assert (a.ask("ROLE")[0], a.ask("EXISTS", KEY)) == ("master", ["0"])


async def test_a_renamed_command_is_named(start):
    [a] = start(1, "rename-command CLIENT hidden")
    assert "remove `rename-command CLIENT`" in await a.flaws()


async def test_a_restarted_copy_without_stale_reads_is_told_its_line(start):
    [a] = start(1, "replica-serve-stale-data no")
    a.restart()
    assert "write `replica-serve-stale-data yes`" in await a.flaws()
    with pytest.raises(StepError, match="write `replica-serve-stale-data yes`"):
        await a.step("probe")


async def test_a_copy_that_could_not_log_in_at_its_primary_is_told_so(start):
    [a] = start(1, "user sidecar on >secret ~* +@all")
    with closing(RedisDriver(a.name, Login(user="sidecar", password="secret"))) as a.driver:
        assert await a.flaws() == ""
        a.ask("ACL", "SETUSER", "default", "off")
        assert "write `masterauth PASSWORD`" in await a.flaws()


@pytest.mark.parametrize(
    ("running", "written", "line"),
    [
        ({"masterauth": "x"}, {"requirepass": "x"}, "masterauth PASSWORD"),
        ({"tls-replication": "no"}, {}, "tls-replication yes"),
        ({"tls-replication": "yes"}, {"tls-port": "6379"}, "tls-replication yes"),
        ({"tls-replication": "yes", "masterauth": "x"}, {}, None),  # from the command line
    ],
)
def test_a_copy_must_be_able_to_follow_also_after_a_restart(running, written, line):
    written |= {"appendonly": "yes", "replicaof": "127.0.0.1 1"}
    flaws = flaws_in(running, written, "redis.conf", uses_tls=True)
    assert [each.split("`")[1] for each in flaws] == ([line] if line else [])


# Changes of role


async def test_a_new_primary_that_crashes_at_once_keeps_the_position_of_its_election(start):
    a, b = start(2)
    await a.step("probe", Duty.PRIMARY)
    a.ask("SET", "order", "1")
    wait_for(lambda: b.ask("GET", "order") == ["1"], "the standby has the write")
    elected = await b.step("probe")
    await b.step("promote", Duty.PRIMARY, unfenced=(a.name,))
    assert (a.ask("ROLE")[0], b.ask("ROLE")[0]) == ("slave", "master")
    b.restart()
    assert (await b.step("probe")).position >= elected.position


async def test_a_slow_old_primary_has_its_time_also_with_the_least_timeout(start):
    a, b = start(2)
    await b.step("probe")
    with a.send("CLIENT", "PAUSE", "10000") as pauser:
        assert pauser.recv(100) == b"+OK\r\n"
        began = time.monotonic()
        await b.step("promote", Duty.PRIMARY, unfenced=(a.name,), timeout=4)
    assert time.monotonic() - began >= 0.3


async def test_a_demotion_cuts_the_clients_of_a_primary_but_leaves_a_standby_alone(start):
    a, b = start(2)
    with a.send("PING") as writer, b.send("PING") as reader:
        assert writer.recv(100) == reader.recv(100) == b"+PONG\r\n"
        for each in (a, b):
            await each.step("demote")
        reader.sendall(b"PING\r\n")
        assert (writer.recv(100), reader.recv(100)) == (b"", b"+PONG\r\n")
    assert (a.ask("ROLE")[0], b.ask("ROLE")[2]) == ("slave", str(a.port))


@pytest.mark.parametrize("writes", [False, True], ids=["reads", "writes"])
async def test_a_demotion_ends_a_slow_script_and_kills_redis_only_if_that_has_written(
    start, writes
):
    [a] = start(1, "busy-reply-threshold 10")
    await a.step("probe", Duty.PRIMARY)
    with a.send("EVAL", "redis.call('SET', 'x', 1) " * writes + SLOW_SCRIPT, 0):
        wait_for(lambda: a.ask("PING")[0].startswith("BUSY"), "the script runs")
        await a.step("demote")
    assert a.ask("ROLE")[:1] == ([] if writes else ["slave"])


async def test_a_hanging_redis_is_killed_after_a_fifth_of_the_timeout(start):
    [a] = start(1)
    await a.step("probe", Duty.PRIMARY)
    a.processes["redis"].signal(signal.SIGSTOP)
    began, timeout = time.monotonic(), stretched(4)
    await a.step("demote", timeout=timeout)
    assert timeout / 5 <= time.monotonic() - began < timeout
    wait_for(lambda: not a.processes["redis"].running, "Redis is dead")


async def test_a_silent_redis_is_spared_while_it_may_run_a_script_and_the_session_lasts(start):
    [a] = start(1, "busy-reply-threshold 600000")
    await a.step("probe", Duty.PRIMARY)
    assert a.ask("CLIENT", "PAUSE", "1000") == ["OK"]
    await a.step("demote", timeout=1, spare_s=PATIENCE_S)
    assert a.ask("ROLE")[0] == "slave"


async def test_a_cancelled_promotion_sends_nothing_later(start):
    [a] = start(1)
    await a.step("demote")
    a.processes["redis"].signal(signal.SIGSTOP)
    with trio.move_on_after(0.1):
        await a.step("promote", Duty.PRIMARY)
    a.processes["redis"].signal(signal.SIGCONT)
    await a.step("probe", Duty.STANDBY)


async def test_a_standby_follows_only_a_primary(start):
    a, b, c = start(3)
    with pytest.raises(StepError, match="is a replica, and is not followed"):
        await c.step("follow", primary=b.name)
    await b.step("promote", Duty.PRIMARY)
    await a.step("demote")
    await c.step("follow", primary=b.name, timeout=stretched(20))
    assert c.ask("ROLE")[2:4] == [str(b.port), "connected"]


# Groups


def test_a_short_round_of_faults_with_tls_and_a_password_loses_no_switch_and_no_primary():
    timeout_s = min(round(stretched(5)), 40)
    played = redis_rounds.run(seed=55, bursts=2, timeout_s=timeout_s, is_secure=True)
    assert [each.split()[0] for each in played.story[:2]] == ["second_crash", "power_cut"]
    assert played.switches


@pytest.fixture
def hosts(tmp_path, monkeypatch):
    """Three hosts for Redis and one for HAProxy, with a team's login at a secure replica."""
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
    example.start_redis_sidecars([a, b, c], min(round(stretched(20)), 40))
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
