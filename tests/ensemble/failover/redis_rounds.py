"""Puts three real Redis servers and their sidecars through seeded faults, on loopback.

    python3 -m tests.ensemble.failover.redis_rounds --seeds 0:30 [--secure]

PATH decides which `redis-server` runs. --secure adds TLS and a password. A round has several
bursts of faults. The seed fixes the faults, but not the timing of the processes. The checks:

* After each burst, a primary and two standbys return unaided, and writes succeed.
* A switch that exits with 0 has lost no write of the term that it has ended.
* No sidecar exits by itself, and no log or znode has the password.
"""

import logging
import os
import random
import signal
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from redis import RedisError

from coord import client
from tests.support import failover_hosts as example
from tests.support.commands import run_coord
from tests.support.failover_hosts import ELECTION, SIDECAR, Host, Writer, redis_client
from tests.support.processes import PATIENCE_S, reserve_ports, wait_for
from tests.support.runs import options
from tests.support.secure_servers import TICK_MS
from tests.support.servers import CoordEnsemble

FAULTS = (
    "crash", "second_crash", "hang", "lose_host", "power_cut", "kill_sidecar", "restart_sidecar",
    "pause_sidecar", "restart_coord", "slow_script", "flush", "nothing",
)  # fmt: skip
SLOW_SCRIPT = "local t = redis.call('TIME')[1] while redis.call('TIME')[1] - t < 20 do end"


class Round:
    """The hosts, a client that writes to the announced primary, and the faults."""

    def __init__(self, seed, servers, hosts, timeout_s):
        self.chance, self.servers, self.timeout_s = random.Random(seed), servers, timeout_s
        self.hosts = {each.name: each for each in hosts}
        self.terms = []
        """For each announcement: the primary, and the numbers that it has acknowledged."""
        self.announced, self.story, self.switches = "", [], 0

    def listen(self, zk):
        with suppress(client.ClientClosed):
            for znode in zk.watch(ELECTION):
                name = znode.data.decode() if znode else ""
                if name and name != self.announced:
                    self.terms.append((self.hosts[name], set()))
                self.announced = name

    def session(self, writer):
        if not self.announced:
            return
        term = host, numbers = self.terms[-1]

        def store(number):
            link.sadd("log", number)
            numbers.add(number)
            link.publish("events", "x" * 100)  # it moves the offset, but reaches no AOF
            return self.terms[-1] is term

        with suppress(RedisError), redis_client(host.name, 1) as link:
            while writer.write(store):
                pass

    # Faults. Each gets its victim and a duration.

    def crash(self, host, seconds):
        host.processes["redis"].kill()
        time.sleep(seconds)

    def second_crash(self, host, _):
        count = len(self.terms)
        self.crash(host, 0)
        with suppress(TimeoutError):
            wait_for(lambda: len(self.terms) > count, "a successor", seconds=self.timeout_s)
            self.crash(self.terms[-1][0], 0)

    def hang(self, host, seconds, process="redis"):
        host.processes[process].signal(signal.SIGSTOP)
        time.sleep(seconds)
        host.processes[process].signal(signal.SIGCONT)

    def lose_host(self, host, seconds):
        host.kill()
        time.sleep(seconds)

    def power_cut(self, _, seconds):
        for name in (SIDECAR, "redis"):
            for each in self.hosts.values():
                each.processes[name].kill()
        time.sleep(seconds)

    def kill_sidecar(self, host, seconds):
        host.processes[SIDECAR].kill()
        time.sleep(seconds)

    def restart_sidecar(self, host, _):
        host.restart_sidecar()

    def pause_sidecar(self, host, seconds):
        self.hang(host, seconds, SIDECAR)

    def restart_coord(self, _, seconds):
        self.servers.kill(1)
        time.sleep(seconds)
        self.servers.restart(1)

    def slow_script(self, host, _):
        with suppress(RedisError), redis_client(host.name, PATIENCE_S) as link:
            link.eval(SLOW_SCRIPT, 0)

    def flush(self, host, _):
        """Delete the position's key, as FLUSHALL does."""
        with suppress(RedisError), redis_client(host.name, 1) as link:
            link.delete("coord:position")

    def nothing(self, *_):
        pass

    def burst(self, writer, faults=FAULTS):
        """Run one fault, often beside a switch. Then start what has ended, as systemd would."""
        chance, primary = self.chance, self.terms[-1][0]
        standbys = [each for each in self.hosts.values() if each is not primary]
        fault, seconds = chance.choice(faults), chance.choice([0, 0.3, 0.7, 1.4]) * self.timeout_s
        victim, target = chance.choice([primary, primary, *standbys]), chance.choice(standbys)
        has_switch, delay_s = fault == "nothing" or chance.random() < 0.6, chance.uniform(-0.2, 0.3)
        self.story.append(f"{fault} {victim.port} {seconds:.1f} s" + has_switch * ", switch")
        # The fault runs in this thread, for a process ends with the thread that has started it.
        with ThreadPoolExecutor() as operator:
            switch = operator.submit(self.switch, target) if has_switch else None
            if switch and delay_s > 0:  # aim at the moments after the demotion has begun
                wait_for(lambda: not self.announced or switch.done(), "the switch begins")
                time.sleep(delay_s / 3)
            getattr(self, fault)(victim, seconds)
            if switch:
                switch.result()
        for each in self.hosts.values():
            sidecar = each.processes[SIDECAR]
            assert sidecar.status in (None, -signal.SIGKILL), "a sidecar has exited by itself"
        wait_for(self.is_whole, "a primary and two standbys return")
        writer.wait_for_writes()

    def is_whole(self):
        for each in self.hosts.values():
            each.boot()
        time.sleep(0.3)  # each look costs a session
        shown = example.status()
        states = sorted(each["state"] for each in shown["members"])
        # The reports of killed sidecars last until their sessions expire.
        roles = [example.redis(each.ip, each.port, "ROLE") for each in self.hosts.values()]
        is_linked = sum("connected" in each for each in roles) == 2
        return states == ["primary", "standby", "standby"] and is_linked

    def switch(self, target):
        count = len(self.terms)
        words = (
            f"--hosts={self.servers.hosts}",
            "--to",
            target.name,
            f"--wait={2 * self.timeout_s}s",
        )
        done = run_coord("failover", "switch", ELECTION, *words)
        if done.returncode or done.stderr:  # or it says that a fail-over has come first
            return
        with suppress(TimeoutError, RedisError), redis_client(target.name, 1) as link:
            wait_for(lambda: len(self.terms) > count, "the announcement", seconds=1)
            stored = set(map(int, link.smembers("log")))
            (_, acknowledged), (successor, _) = self.terms[-2:]
            if len(self.terms) == count + 1 and successor is target:
                assert not acknowledged - stored, f"a switch has lost {acknowledged - stored}"
                self.switches += 1

    def check_secrets(self, zk):
        if password := os.environ.get("REDISCLI_AUTH"):
            said = [each.processes[SIDECAR].output for each in self.hosts.values()]
            said += [str(zk.get(f"{ELECTION}/{each}")) for each in zk.get_children(ELECTION)]
            assert password not in "".join(said)


@contextmanager
def environment(variables) -> Iterator[None]:
    before = dict(os.environ)
    os.environ.update(variables)
    try:
        yield
    finally:
        os.environ.clear()
        os.environ.update(before)


def run(seed, bursts, timeout_s, *, is_secure):
    """Play a round, and return it. Raises AssertionError or TimeoutError."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory()))
        servers = stack.enter_context(CoordEnsemble(folder / "coord", 1, tick_ms=TICK_MS))
        secrets = example.secure_redis_variables(folder) if is_secure else {}
        stack.enter_context(environment({"COORD_HOSTS": servers.hosts, **secrets}))
        hosts = [Host(folder / str(port), "127.0.0.1", port) for port in reserve_ports(3)]
        for each in hosts:
            stack.callback(each.kill)
        this = Round(seed, servers, hosts, timeout_s)
        try:
            example.start_redis(hosts)
            example.start_redis_sidecars(hosts, timeout_s)
            _play(this, bursts)
        except (AssertionError, TimeoutError) as error:
            error.add_note(f"{this.story}\n{example.status()}")
            for each in hosts:
                if SIDECAR in each.processes:
                    error.add_note(f"--- {each.name}\n{each.processes[SIDECAR].output[-1500:]}")
            raise
        return this


def _play(this, bursts):
    with ExitStack() as stack, client.blocking.connect(session_timeout=40) as zk:
        listener = threading.Thread(target=this.listen, args=[zk])
        listener.start()
        stack.callback(listener.join)
        with Writer(this.session) as writer:
            writer.wait_for_writes()
            for _ in range(bursts):
                this.burst(writer)
            wait_for(lambda: this.burst(writer, ["nothing"]) or this.switches, "a switch succeeds")
        this.check_secrets(zk)


def main():
    given = options(__doc__, seeds="0:1", bursts=6, timeout=6, secure=False)
    logging.disable()
    wrong = 0
    for seed in range(*map(int, given.seeds.split(":"))):
        try:
            this = run(seed, given.bursts, given.timeout, is_secure=given.secure)
            result = f"right: {len(this.terms)} terms, {this.switches} switches: {this.story}"
        except (AssertionError, TimeoutError) as error:
            result, wrong = "\n".join([f"WRONG: {error}", *error.__notes__]), wrong + 1
        print(f"seed {seed}: {result}", flush=True)
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
