"""The tutorial's shop: its text, its own tests, and its real processes through faults."""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path

import pytest

from coord.client import blocking
from tests.support.commands import ENVIRONMENT, coord_here, run, run_python
from tests.support.pages import EXAMPLES, blocks, example, page
from tests.support.processes import (
    ALONE,
    PATIENCE_S,
    UVICORN_PING_S,
    ServerProcess,
    reserve_ports,
    wait_for,
)
from tests.support.servers import CoordEnsemble

SHOP = EXAMPLES / "shop"
TUTORIAL = page("guide/tutorial")
FILES = dict(re.findall(r"(?ms)^Save this as `(\S+)`:\n\n```\w+\n(.*?)^```$", TUTORIAL))
[COPIED] = re.findall(r'cp "\$clone/docs/examples/shop/(\S+)" \.', TUTORIAL)
ELECTION = "/shop/scheduler"
SHIPPING = "/shop/locks/shipping"


@pytest.fixture
def folder(tmp_path, monkeypatch):
    """A folder with only the files that the tutorial shows or copies."""
    pytest.importorskip("celery")
    pytest.importorskip("fastapi")
    monkeypatch.delenv("CELERY_BROKER_URL", raising=False)
    (folder := tmp_path / "shop").mkdir()
    for name, text in FILES.items():
        (folder / name).write_text(text)
    shutil.copy(SHOP / COPIED, folder)
    return folder


def test_the_tutorial_shows_or_copies_each_file_of_the_example():
    sources = [path for path in SHOP.iterdir() if path.suffix in (".py", ".txt", ".ini")]
    assert {path.name: path.read_text() for path in sources if path.name != COPIED} == FILES
    assert set(blocks(TUTORIAL, "python")) <= set(FILES.values())
    for path in (SHOP / "conf").iterdir():
        assert f"echo {path.read_text().strip()} > conf/{path.name}\n" in TUTORIAL


def test_the_requirements_do_not_fetch_coord_from_an_index():
    assert not re.search(r"(?mi)^\s*coord", FILES["requirements.txt"])


def test_the_shops_own_tests_pass_without_servers_and_leave_its_data_alone(folder):
    shutil.copytree(SHOP / "conf", folder / "conf")
    assert "5 passed" in run_python(
        "-m", "pytest", folder=folder, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1"
    )
    assert {"settings.cache", "shop.db", "queue"}.isdisjoint(os.listdir(folder))


class Shop:
    """The tutorial's shop as processes: uvicorn and Celery, with two workers each and one log."""

    def __init__(self, folder, zk):
        self.conf = shutil.copytree(SHOP / "conf", folder / "conf")
        self.zk = zk
        [self.port] = reserve_ports(1)
        web = f"uvicorn web:app --workers 2 --port {self.port} --no-access-log"
        web += f" --timeout-worker-healthcheck {UVICORN_PING_S}"
        celery = "celery --app tasks worker --concurrency 2 --loglevel info"
        self.web, self.celery = (
            ServerProcess(["setsid", sys.executable, "-m", *command.split()], folder)
            for command in (web, celery)
        )

    def wait_for(self, condition, what):
        def check():
            assert self.web.running
            assert self.celery.running
            return condition()

        return wait_for(check, what)

    def publish(self, *options, **settings):
        for name, value in settings.items():
            (self.conf / name).write_text(value)
        return coord_here("config", "apply", str(self.conf), "/shop/settings", "--yes", *options)

    def request(self, method, number):
        connection = HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE_S)
        with closing(connection), suppress(ConnectionError, HTTPException):
            connection.request(method, f"/orders/{number}")
            response = connection.getresponse()
            assert response.status in (200, 503)
            return json.load(response)
        return {}

    def order(self, number):
        """Place an order, and return its price."""
        return self.wait_for(lambda: self.request("PUT", number).get("price"), "it is paid")

    def wait_until_shipped(self, number):
        self.wait_for(
            lambda: self.request("GET", number).get("state") == "shipped", "it is shipped"
        )

    def contenders(self, path):
        """Return the pids of the holder and the waiters of the lock or election at `path`."""
        lock = self.zk.describe_lock(path)
        return [int(each.data.rpartition(b":")[2]) for each in (*lock.holders, *lock.waiting)]

    def kill_holder(self, path):
        holder, *_ = self.wait_for(lambda: self.contenders(path), f"{path} has a holder")
        os.kill(holder, signal.SIGKILL)
        return holder


def kill_with_workers(server):
    with suppress(ProcessLookupError):
        os.killpg(server.pid, signal.SIGKILL)
    server.kill()


@pytest.fixture
def ensemble(tmp_path, monkeypatch):
    # The default tick permits the default session timeout, which the killed workers must outlast.
    with CoordEnsemble(tmp_path / "replicas", tick_ms=2000) as ensemble:
        monkeypatch.setenv("COORD_HOSTS", ensemble.hosts)
        yield ensemble


@pytest.fixture
def shop(folder, ensemble):
    with blocking.connect(session_timeout=40) as zk, ExitStack() as stack:
        shop = Shop(folder, zk)
        assert shop.publish(ship_every="1h", packing_time="1h").returncode == 0
        for server in (shop.web, shop.celery):
            server.start()
            stack.callback(kill_with_workers, server)
        yield shop
        print(shop.web.output)


def test_the_shop_ships_through_killed_workers_a_bad_release_and_a_killed_replica(shop, ensemble):
    waiting = ("--wait", f"--timeout={PATIENCE_S}s")
    shop.wait_for(lambda: len(set(shop.contenders(ELECTION))) == 2, "both web workers stand")

    # The leader waits for an hour after its first job, until the interval is shortened.
    assert shop.publish(ship_every="1s").returncode == 0

    # One worker packs for an hour, so the other skips.
    assert shop.order(1) == 250
    shop.wait_for(lambda: re.search("(?s)packing order 1.*'skipped'", shop.web.output), "it skips")
    assert shop.publish(*waiting, price="300", packing_time="0s").returncode == 0

    # Celery must survive reading a message file that its sender has not written yet.
    (shop.celery.folder / "queue" / "0_unwritten.celery.msg").touch()
    shop.wait_for(
        lambda: re.search("(?s)JSONDecodeError.*Connected to.*'skipped'", shop.web.output),
        "Celery takes jobs again",
    )

    # The packing worker and the leader die during a bad release, and are replaced.
    refused = shop.publish(*waiting, price="0")
    assert refused.returncode == 3
    assert "a check of the reader's class refuses a value" in refused.stdout
    shop.wait_for(lambda: "price must be positive" in shop.web.output, "the log has the reason")
    shop.kill_holder(SHIPPING)
    leader = shop.kill_holder(ELECTION)
    shop.wait_for(lambda: len(set(shop.contenders(ELECTION)) - {leader}) == 2, "a new one stands")
    shop.wait_until_shipped(1)
    shop.wait_for(
        lambda: re.search(r"ForkPoolWorker-3\] Task .* succeeded", shop.web.output),
        "the new Celery worker has run a job",
    )

    # A restarted Celery has only the cache file for valid settings: the bad release is still out.
    shop.celery.terminate()
    shop.celery.start()
    assert shop.order(2) == 300
    shop.wait_until_shipped(2)

    ensemble.kill(ensemble.leader())
    ensemble.leader()
    assert shop.order(3) == 300
    shop.wait_until_shipped(3)
    assert shop.publish(*waiting, price="400").returncode == 0
    assert shop.order(4) == 400

    assert re.findall(r"charging \d+ for order (\d)", shop.web.output) == ["1", "2", "3", "4"]
    assert "NotReady" not in shop.web.output


@pytest.mark.release
def test_the_tutorials_commands_print_what_it_shows_up_to_the_secure_ensemble(folder):
    if not shutil.which("curl") or run(*ALONE, "ip", "link").returncode != 0:
        pytest.skip("curl or ip is not installed, or network namespaces are forbidden")
    script = "".join(blocks(TUTORIAL, "sh")).partition(example(TUTORIAL, "install"))[2]
    failing = example(TUTORIAL, "bad-release")
    script = script.replace(failing, f"{failing.rstrip()} || test $? = 3\n")
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    done = subprocess.run(
        [*ALONE, "bash", "-ec", f"ip link set lo up\n{script}"],
        cwd=folder,
        env=ENVIRONMENT | {"PATH": path, "no_proxy": "127.0.0.1"},
        capture_output=True,
        text=True,
        timeout=4 * PATIENCE_S,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert [each for each in blocks(TUTORIAL, "output") if each not in done.stdout] == []
