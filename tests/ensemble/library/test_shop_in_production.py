"""The tutorial's shop through pauses, outages and deploys."""

import json
import shutil
import subprocess
import sys
import time
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection

import pytest

from coord.client import blocking
from tests.client.support.acls import PRIVATE
from tests.support.commands import ENVIRONMENT, Background, run_python
from tests.support.pages import EXAMPLES
from tests.support.processes import PATIENCE_S, ServerProcess, reserve_ports, stretched, wait_for
from tests.support.servers import CoordEnsemble

SETTINGS = {"price": 250, "ship_every": "24h", "packing_time": "0s"}
JOB = """
import types, tasks
tasks.time = types.SimpleNamespace(sleep=lambda _: input())  # packs until the test sends a line
tasks.config.ready()
print(tasks.ship_orders())
"""
FOUR_TERMS = """
import asyncio, contextlib, glob, os
from coord import client
from scheduler import config, send_jobs

async def lead():
    async with client.asyncio.connect() as zk, zk.lead("/shop/scheduler") as term:
        sending = asyncio.create_task(send_jobs(term))
        while not (sending.done() or await zk.exists("/shop/sent")):
            await asyncio.wait([sending], timeout=0.1)
        with contextlib.suppress(Exception):  # the timeout, or the broker's error
            await asyncio.wait_for(sending, 0.5)
    return len(glob.glob("queue/*.msg"))

config.ready()
os.rmdir("queue")
open("queue", "x").close()  # the broker fails in the first term
counts = [asyncio.run(lead())]
os.remove("queue")
os.mkdir("queue")
print("jobs:", counts + [asyncio.run(lead()) for _ in range(3)])
"""
LATE_CANCELLATION = """
import asyncio, glob
from coord import client
from scheduler import config, send_jobs

async def lead():
    async with client.asyncio.connect() as zk:
        async with zk.lead("/shop/scheduler") as term:
            sending = asyncio.create_task(send_jobs(term))  # so no cancellation reaches it
            while not await zk.exists("/shop/sent"):
                await asyncio.wait([sending], timeout=0.1)
        await zk.put("/shop/settings", b'{"price": 1, "ship_every": "1ms", "packing_time": "0s"}')
        await asyncio.gather(sending, return_exceptions=True)

config.ready()
asyncio.run(lead())
print("jobs:", len(glob.glob("queue/*.msg")))
"""


@pytest.fixture
def ensemble(tmp_path, monkeypatch):
    with CoordEnsemble(tmp_path / "replicas", 1) as ensemble:
        monkeypatch.setenv("COORD_HOSTS", ensemble.hosts)
        monkeypatch.setitem(ENVIRONMENT, "COORD_HOSTS", ensemble.hosts)
        publish()
        yield ensemble


@pytest.fixture
def shop(tmp_path, monkeypatch):
    pytest.importorskip("celery")
    pytest.importorskip("fastapi")
    monkeypatch.delenv("CELERY_BROKER_URL", raising=False)
    monkeypatch.delitem(ENVIRONMENT, "CELERY_BROKER_URL", raising=False)
    (folder := tmp_path / "shop").mkdir()
    for source in EXAMPLES.glob("shop/*.py"):
        shutil.copy(source, folder)
    return folder


def publish(**added):
    with blocking.connect() as zk:
        zk.put("/shop/settings", json.dumps(SETTINGS | added).encode())


@contextmanager
def running(command, shop):
    server = ServerProcess([sys.executable, "-m", *command.split()], shop)
    server.start()
    try:
        yield server
    finally:
        server.kill()


@contextmanager
def packing(shop):
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    command = [sys.executable, "-uc", JOB]
    with Background(command, cwd=shop, env=ENVIRONMENT, text=True, **pipes) as job:
        assert "packing order 1\n" in job.stdout
        yield job


@contextmanager
def serving(shop):
    [port] = reserve_ports(1)

    def send(method, number):
        connection = HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S)
        stack.enter_context(closing(connection)).request(method, f"/orders/{number}")
        return connection

    with running(f"uvicorn web:app --port {port}", shop) as web, ExitStack() as stack:
        wait_for(lambda: "Uvicorn running" in web.output, "it serves")
        wait_for(lambda: send("PUT", 0).getresponse().status == 200, "it takes an order")
        yield send


def test_the_old_holder_cannot_ship_an_order_that_the_new_holder_has_read(shop, ensemble):
    run_python("-c", "import database; database.add(1, 250)", folder=shop)
    with blocking.connect() as zk, packing(shop) as old:
        zk.delete("/shop/locks/shipping", recursive=True)
        with packing(shop) as new:
            assert "is stale" in old.communicate("\n")[0]
            assert "shipped 1" in new.communicate("\n")[0]


def test_in_an_outage_orders_fail_at_their_deadline(shop, ensemble):
    with serving(shop) as send:
        ensemble.stop()
        began = time.monotonic()
        orders = [send("PUT", number) for number in range(1, 321)]  # eight for each thread
        sent = time.monotonic()
        assert {order.getresponse().status for order in orders} == {503}
        # Eight waits of 8 s in a row would take 64 s.
        assert began + 8 <= time.monotonic() < sent + 30


def test_orders_wait_for_a_reconnect_and_delay_no_other_page(shop, ensemble):
    before, after = (shop / "web.py").read_text().split("time.monotonic() + 8")
    seconds = stretched(30)  # a busy machine alone can use up 8 s
    (shop / "web.py").write_text(f"{before}time.monotonic() + {seconds}{after}")
    with serving(shop) as send:
        ensemble.stop()
        orders = [send("PUT", number) for number in range(1, 51)]  # FastAPI has 40 threads
        for _ in range(2):  # the first may overtake the orders
            assert send("GET", 0).getresponse().status == 200
        ensemble.start()
        assert {order.getresponse().status for order in orders} == {200}


def test_a_new_leader_sends_a_daily_job_only_if_no_earlier_leader_has_sent_it(shop, ensemble):
    assert "jobs: [0, 1, 1, 1]" in run_python("-c", FOUR_TERMS, folder=shop)


def test_a_former_leader_sends_no_job_before_its_cancellation_arrives(shop, ensemble):
    assert "jobs: 1" in run_python("-c", LATE_CANCELLATION, folder=shop)


def test_after_a_setting_is_added_the_old_code_starts_with_or_without_servers(shop, ensemble):
    start = "from settings import config; print('price', config.ready(timeout=30).price)"
    publish(discount=10)
    assert "price 250" in run_python("-c", start, folder=shop)
    ensemble.stop()
    assert "price 250" in run_python("-c", start, folder=shop)


def test_celery_exits_if_it_may_not_read_the_settings(shop, ensemble):
    with blocking.connect() as zk:
        zk.set_acls("/shop/settings", PRIVATE)
    with running("celery --app tasks worker --pool solo --loglevel info", shop) as celery:
        wait_for(lambda: not celery.running or " ready." in celery.output, "it exits or starts")
        assert celery.status == 1
        assert "cannot read the shop's settings: NoAuth" in celery.output
