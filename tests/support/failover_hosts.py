"""Hosts that run the scripts of docs/examples/failover beside real services.

A host is a few processes, on loopback or in a network namespace of its own.
"""

import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Self

import trustme
from redis import Redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from coord import client
from coord.programs.failover.driver import address_of
from coord.programs.failover.znodes import member
from tests.support.commands import ROOT, coord_here
from tests.support.processes import PATIENCE_S, ServerProcess, wait_for

EXAMPLES = ROOT / "docs/examples/failover"
UNIT = EXAMPLES / "coord-failover@.service"
ELECTION = "/service/primary"
SIDECAR = "sidecar"
WRITE_PAUSE_S = 0.02


def missing(*programs: str) -> str | None:
    """Return which of these programs is not installed, or None."""
    return next((f"{each} is not installed" for each in programs if not shutil.which(each)), None)


def signal_of(setting: str) -> signal.Signals:
    """Return the signal that systemd sends by this setting of the unit."""
    [name] = re.findall(rf"^{setting}=(\w+)$", UNIT.read_text(), re.MULTILINE)
    return signal.Signals[name]


class Host:
    """The processes of one host, by name."""

    def __init__(self, folder: Path, ip: str, port: int, prefix: Sequence[str] = ()) -> None:
        self.folder, self.ip, self.port, self.prefix = folder, ip, port, prefix
        self.name = f"{ip}:{port}"
        self.processes: dict[str, ServerProcess] = {}
        folder.mkdir(parents=True)

    def start(self, name: str, *command: str | Path, **variables: str) -> None:
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"  # for `coord`
        words = [*self.prefix, *map(str, command)]
        self.processes[name] = ServerProcess(words, self.folder / name, {"PATH": path, **variables})
        self.processes[name].start()

    def start_script(self, script: str, timeout_s: int, name: str = SIDECAR, **more: str) -> None:
        """Start an example as the unit does."""
        variables = {"ELECTION": ELECTION, "NAME": self.name, "TIMEOUT": str(timeout_s), **more}
        self.start(name, EXAMPLES / script, "run", **variables)

    def stop_sidecar(self, setting: str = "KillSignal") -> int | None:
        """Do what `systemctl stop` does, and return the sidecar's exit status."""
        sidecar = self.processes[SIDECAR]
        sidecar.signal(signal_of(setting))
        wait_for(lambda: not sidecar.running, "the sidecar exits")
        return sidecar.status

    def restart_sidecar(self) -> None:
        """Do what `systemctl restart` does."""
        self.stop_sidecar("RestartKillSignal")
        self.processes[SIDECAR].start()

    def kill(self) -> None:
        for process in self.processes.values():
            process.kill()

    def boot(self) -> None:
        """Start every process that does not run."""
        for process in self.processes.values():
            if not process.running:
                process.start()


def status() -> dict[str, Any]:
    """Return what `coord failover status --json` prints, at the servers of the environment."""
    printed = coord_here("failover", "status", "--json", ELECTION).stdout
    shown: dict[str, Any] = json.loads(printed or '{"primary": null, "members": []}')
    return shown


def wait_for_states(*states: str) -> dict[str, Any]:
    """Wait until the members have these states in any order, and return the status."""
    deadline = time.monotonic() + PATIENCE_S
    while True:
        shown = status()
        if sorted(each["state"] for each in shown["members"]) == sorted(states):
            return shown
        if time.monotonic() > deadline:
            raise TimeoutError(f"the members are not {states}: {shown}")
        time.sleep(0.3)  # each look costs a session


def session_of(host: Host) -> int:
    """Return the session in which this host's sidecar has joined the election."""
    with client.blocking.connect() as zk:
        return zk.get(ELECTION + member(host.name))[1].ephemeral_owner


def switch(*words: str) -> str:
    """Run `coord failover switch`, which must succeed, and return the new primary's name."""
    done = coord_here("failover", "switch", ELECTION, *words)
    if done.returncode:
        raise RuntimeError(done.stderr)
    return done.stdout.strip()


def redis(ip: str, port: int, *command: str) -> list[str]:
    """Return the lines of a Redis's answer; none if it cannot be reached."""
    words = ["redis-cli", "-h", ip, "-p", str(port)]
    if "REDIS_CACERT" in os.environ:
        words += ["--tls", "--cacert", os.environ["REDIS_CACERT"]]
        words += ["--cert", os.environ["REDIS_CERT"], "--key", os.environ["REDIS_KEY"]]
    words += command
    done = subprocess.run(words, capture_output=True, text=True, timeout=PATIENCE_S, check=False)
    return done.stdout.splitlines()


def _login_settings(host: Host) -> list[str]:
    """Return the lines that demand the password and the TLS that the environment has."""
    lines = []
    if password := os.environ.get("REDISCLI_AUTH"):
        lines += [f"requirepass {password}", f"masterauth {password}"]
    if "REDIS_CACERT" in os.environ:
        lines += ["port 0", f"tls-port {host.port}", "tls-replication yes"]
        files = {"ca-cert": "REDIS_CACERT", "cert": "REDIS_CERT", "key": "REDIS_KEY"}
        lines += [f"tls-{kind}-file {os.environ[name]}" for kind, name in files.items()]
    return lines


def secure_redis_variables(folder: Path) -> dict[str, str]:
    """Write certificates, and return the variables with which Redis gets TLS and a password."""
    authority, own = trustme.CA(), folder / "redis.pem"
    authority.cert_pem.write_to_path(folder / "authority.pem")
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(own)
    files = {"REDIS_CACERT": folder / "authority.pem", "REDIS_CERT": own, "REDIS_KEY": own}
    return {"REDISCLI_AUTH": "hunter2222", **{name: str(file) for name, file in files.items()}}


def redis_client(name: str, timeout_s: float) -> Redis:
    """Return a client that repeats no command, with the environment's password and TLS."""
    (host, port), get = address_of(name), os.environ.get
    return Redis(
        host,
        port,
        password=get("REDISCLI_AUTH"),
        socket_timeout=timeout_s,
        socket_connect_timeout=timeout_s,
        retry=Retry(NoBackoff(), 0),
        protocol=2,
        ssl="REDIS_CACERT" in os.environ,
        ssl_ca_certs=get("REDIS_CACERT"),
        ssl_certfile=get("REDIS_CERT"),
    )


def start_redis(hosts: Sequence[Host], *lines: str, starts_as_standby: bool = True) -> None:
    """Start a Redis with these further lines on each host. The first is the others' primary."""
    first = hosts[0]
    for host in hosts:
        settings = [f"bind {host.ip}", f"port {host.port}", "protected-mode no", "pidfile pid"]
        settings += ["appendonly yes", "repl-diskless-sync-delay 0", *_login_settings(host), *lines]
        settings += ["replicaof 127.0.0.1 1"] if starts_as_standby else []
        (host.folder / "redis.conf").write_text("".join(f"{each}\n" for each in settings))
        host.start("redis", "redis-server", host.folder / "redis.conf")
    for host in hosts:
        source = ("NO", "ONE") if host is first else (first.ip, str(first.port))

        def obeys(host: Host = host, source: Sequence[str] = source) -> bool:
            return redis(host.ip, host.port, "REPLICAOF", *source)[:1] == ["OK"]

        wait_for(obeys, "Redis answers")

    def is_replicating() -> bool:
        return all("connected" in redis(each.ip, each.port, "ROLE") for each in hosts[1:])

    wait_for(is_replicating, "the replicas are connected")


def start_redis_sidecars(hosts: Sequence[Host], timeout_s: int) -> None:
    """Start the sidecars, and name the first host as the primary."""
    for host in hosts:
        host.start_script("redis.sh", timeout_s)
    wait_for_states(*["waiting"] * len(hosts))
    naming = "failover", "switch", ELECTION, "--to", hosts[0].name
    wait_for(lambda: coord_here(*naming).returncode == 0, "the first primary is named")
    wait_for_states("primary", *["standby"] * (len(hosts) - 1))


def start_proxy(host: Host) -> None:
    """Start HAProxy at the host's port, and the script that points it at the primary."""
    config, admin = host.folder / "haproxy.cfg", f"{host.folder}/haproxy/admin"
    section = (EXAMPLES / "haproxy.cfg").read_text().replace("127.0.0.1:6380", host.name)
    config.write_text(f"global\n  maxconn 100\n  stats socket unix@admin level admin\n{section}")
    host.start("haproxy", "haproxy", "-db", "-f", config)
    wait_for(Path(admin).exists, "HAProxy listens")
    # A socket's path is limited to 107 bytes, so it is given from the script's folder.
    variables = {"HAPROXY_CONFIG": str(config), "HAPROXY_SOCKET": "../haproxy/admin"}
    host.start_script("haproxy.sh", 0, "watch", **variables)
    wait_for(lambda: redis(host.ip, host.port, "ROLE")[:1] == ["master"], "HAProxy forwards")


class Writer:
    """Writes rising numbers in a thread while a block runs, and notes when each is acknowledged."""

    def __init__(self, session: Callable[[Writer], None]) -> None:
        """`session` connects, and writes with `write` until that returns False or raises."""
        self.acknowledged: dict[int, float] = {}
        self._session, self._number = session, 0
        self._done = threading.Event()
        self._thread = threading.Thread(target=self._run)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._done.set()
        self._thread.join()

    def _run(self) -> None:
        while not self._done.wait(WRITE_PAUSE_S):
            with suppress(OSError):
                self._session(self)

    def write(self, store: Callable[[int], bool]) -> bool:
        """Store the next number. Return whether the session should go on."""
        self._number += 1
        if not store(self._number):
            return False
        self.acknowledged[self._number] = time.monotonic()
        return not self._done.wait(WRITE_PAUSE_S)

    def wait_for_writes(self, count: int = 10) -> None:
        wanted = len(self.acknowledged) + count
        wait_for(lambda: len(self.acknowledged) >= wanted, "writes succeed")

    def longest_gap(self, since: float) -> float:
        """Return the longest time without an acknowledged write, from `since` until now."""
        times = [since, *(at for at in list(self.acknowledged.values()) if at > since)]
        return max(b - a for a, b in zip(times, [*times[1:], time.monotonic()], strict=True))


def redis_session(address: Callable[[], tuple[str, int]]) -> Callable[[Writer], None]:
    """Return a session that adds to the set `log`, at the address that is current at its start."""

    def session(writer: Writer) -> None:
        with socket.create_connection(address(), 0.3) as link, link.makefile("rb") as answers:

            def store(number: int) -> bool:
                link.sendall(b"SADD log %d\r\n" % number)
                return answers.readline().startswith(b":")

            while writer.write(store):
                pass

    return session


def lost_in_redis(acknowledged: Mapping[int, float], ip: str, port: int) -> set[int]:
    """Return the acknowledged numbers that this Redis lacks."""
    wanted = set(acknowledged)  # before the read, for the writer goes on
    return wanted - set(map(int, filter(str.isdigit, redis(ip, port, "SMEMBERS", "log"))))
