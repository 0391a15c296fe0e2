import threading

import pytest
from fastapi.testclient import TestClient

import database
from settings import config, zk
from tasks import ship_orders
from web import app


def test_a_repeated_order_is_charged_once(capsys):
    with TestClient(app) as browser:
        for _ in range(2):
            assert browser.put("/orders/7").json()["price"] == config.current.price
    assert capsys.readouterr().out.count("charging") == 1


def test_the_job_skips_while_another_worker_ships(servers):
    database.add(7, 100)
    with servers.connect() as other, other.lock("/shop/locks/shipping"):
        assert ship_orders() == "skipped"
    assert ship_orders() == "shipped 1"


def test_the_job_fails_in_an_outage_instead_of_skipping(servers):
    servers.partition(*servers.replicas)  # no client reaches them
    with pytest.raises(TimeoutError):
        ship_orders()
    servers.heal()


def test_the_database_refuses_an_earlier_holder():
    database.unshipped(token=34)
    with pytest.raises(RuntimeError, match="stale"):
        database.mark_shipped(7, token=33)


def test_a_web_worker_leads_until_it_stops(monkeypatch):
    sent = threading.Event()
    monkeypatch.setattr(ship_orders, "apply_async", lambda **_: sent.set())
    with TestClient(app):
        assert sent.wait(30)
        assert zk.describe_lock("/shop/scheduler").holders
    assert not zk.describe_lock("/shop/scheduler").holders
