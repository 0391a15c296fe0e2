"""Configuration from git reaches three kinds of readers; a bad release is refused and reverted."""

import json
import os
import shutil
import signal
import subprocess
import sys
from contextlib import ExitStack, suppress
from http.client import HTTPConnection

import pytest

from tests.support.commands import ENVIRONMENT, Background, committed, coord_here, start_coord
from tests.support.processes import PATIENCE_S, reserve_ports, wait_for
from tests.support.servers import CoordEnsemble

SETTINGS = """
import asyncio, sys, attrs
from coord.client import asyncio as aio, blocking

@attrs.frozen
class ShopLimits:
    rate: int

@attrs.frozen
class Edge:
    limits: ShopLimits

hosts, name, file = sys.argv[1:]
options = {"name": name, "cache_file": file, "ignore_unknown": True}
"""
READERS = {
    "threads": """
with blocking.connect(hosts, wait=False) as zk, zk.config("/shop", Edge, **options) as config:
    config.ready()
    while sys.stdin.readline():
        print(config.current.limits.rate, config.is_stale, flush=True)
""",
    "asyncio": """
async def main():
    async with (
        aio.connect(hosts, wait=False) as zk,
        zk.config("/shop", Edge, **options) as config,
    ):
        await config.ready()
        while await asyncio.to_thread(sys.stdin.readline):
            print(config.current.limits.rate, config.is_stale, flush=True)

asyncio.run(main())
""",
}
HAPROXY = """\
defaults
    mode http
    timeout client 30s
frontend shop
    bind 127.0.0.1:{port}
    http-request return status 200 content-type text/plain string {rate}
    timeout http-request {rate}s
"""
RELOAD = "haproxy -D -f haproxy.cfg -p {0} -sf $(cat {0})"
WAIT = ("--wait", "--readers", "3", "--timeout", str(PATIENCE_S))


class Shop:
    """A git checkout with configuration, and the programs that read it once it is published."""

    def __init__(self, hosts, place, stack):
        self.hosts, self.place, self.stack = hosts, place, stack
        (self.port,) = reserve_ports(1)
        self.checkout, self.pid_file = place / "conf", place / "haproxy.pid"
        self.checkout.mkdir()
        self.pid_file.touch()
        stack.callback(self.stop_haproxy)

    def coord(self, *words):
        return coord_here(*words, "--hosts", self.hosts)

    def release(self, rate, *waiting):
        (self.checkout / "limits.json").write_text(json.dumps({"rate": rate}))
        (self.checkout / "haproxy.cfg").write_text(HAPROXY.format(port=self.port, rate=rate))
        committed(self.checkout)
        plan = self.coord("config", "diff", str(self.checkout), "/shop").stdout.split()[-1]
        return self.coord("config", "apply", str(self.checkout), "/shop", "--plan", plan, *waiting)

    def states(self):
        lines = self.coord("config", "status", "/shop", "--json").stdout.splitlines()
        return {each["name"]: each["state"] for each in map(json.loads, lines)}

    def start_reader(self, name):
        program = (sys.executable, "-c", SETTINGS + READERS[name])
        pipes = dict.fromkeys(("stdin", "stdout"), subprocess.PIPE)
        words = (self.hosts, name, self.place / f"{name}.cache")
        reader = Background([*program, *words], env=ENVIRONMENT, text=True, **pipes)
        return self.stack.enter_context(reader)

    def start_follower(self):
        follower = start_coord(
            *("config", "fetch", "--follow", str(self.place / "live"), "/shop", "--name", "proxy"),
            *("--check", "haproxy -c -f haproxy.cfg", "--reload", RELOAD.format(self.pid_file)),
            "--report-reasons",
            COORD_HOSTS=self.hosts,
        )
        self.stack.enter_context(follower)
        self.stack.callback(follower.terminate)

    def served(self):
        connection = HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE_S)
        with suppress(ConnectionError), ExitStack() as closing:
            closing.callback(connection.close)
            connection.request("GET", "/")
            return int(connection.getresponse().read())

    def stop_haproxy(self):
        if pid := self.pid_file.read_text():
            os.kill(int(pid), signal.SIGTERM)


def asked(reader):
    """Return a reader process's setting `rate` and whether it may be stale, as in "20 False"."""
    print(file=reader.stdin, flush=True)
    return reader.stdout.readline().strip()


def all_are(state):
    return dict.fromkeys(("asyncio", "proxy", "threads"), state)


@pytest.mark.skipif(shutil.which("haproxy") is None, reason="haproxy is not installed")
def test_a_release_arrives_a_bad_one_is_refused_and_a_reader_starts_alone(tmp_path, monkeypatch):
    monkeypatch.setattr("coord.programs.publishing.reader_reports.OTHERS_S", PATIENCE_S)
    with CoordEnsemble(tmp_path / "coord", 3, history=True) as ensemble, ExitStack() as stack:
        shop = Shop(ensemble.hosts, tmp_path, stack)
        readers = [shop.start_reader(name) for name in READERS]
        shop.start_follower()
        for rate in (10, 20):
            applied = shop.release(rate, *WAIT)
            assert applied.returncode == 0, applied
            assert applied.stdout.endswith("3 readers: 3 up to date\n")
            assert [asked(each).split()[0] for each in readers] == [str(rate)] * 2
            wait_for(lambda rate=rate: shop.served() == rate, "HAProxy serves the release")

        bad = shop.release("many", *WAIT)
        assert (bad.returncode, shop.states()) == (3, all_are("refuses")), bad
        assert "expected a whole number" in bad.stdout
        assert "[ALERT]" in bad.stdout
        assert ([asked(each) for each in readers], shop.served()) == (["20 False"] * 2, 20)

        reverted = shop.coord("history", "revert", "/shop", "--recursive", "--yes")
        assert reverted.returncode == 0, reverted
        wait_for(lambda: shop.states() == all_are("uses"), "all use the old release")

        for replica in (1, 2, 3):
            ensemble.kill(replica)
        for reader in readers:
            reader.kill()
        readers = [shop.start_reader(name) for name in READERS]
        assert ([asked(each) for each in readers], shop.served()) == (["20 True"] * 2, 20)

        ensemble.start()
        assert shop.release(30).returncode == 0  # no wait: the killed sessions last a minute
        wait_for(lambda: [asked(each) for each in readers] == ["30 False"] * 2, "both catch up")
        wait_for(lambda: shop.served() == 30, "HAProxy serves the release")
