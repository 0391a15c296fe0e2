"""The notifications to systemd."""

import contextlib
import socket
from types import SimpleNamespace

import pytest

from coord.server.driver.service_manager import PATIENCE_S, ServiceManager

PATIENCE = f"EXTEND_TIMEOUT_USEC={PATIENCE_S}000000"


@pytest.fixture(params=["", "@"])
def manager(request, tmp_path):
    """A fake systemd: a notification socket, at a file's path or at an abstract address."""
    address = f"{request.param}{tmp_path}/notify"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
        sock.bind(address.replace("@", "\0"))
        sock.settimeout(0)

        def told():
            found = []
            with contextlib.suppress(BlockingIOError):
                while True:
                    found.append(sock.recv(4096).decode())
            return found

        yield SimpleNamespace(address=address, told=told)


def test_a_replica_is_ready_when_it_serves_and_asks_for_patience_before(manager):
    service_manager = ServiceManager({"NOTIFY_SOCKET": manager.address})
    service_manager.notify(serves=False, status="no leader is known yet", now=1.0)
    service_manager.notify(serves=False, status="no leader is known yet", now=2.0)
    service_manager.notify(serves=False, status="no leader is known yet", now=1.0 + PATIENCE_S / 3)
    service_manager.notify(serves=True, status="replica 1 leads", now=100.0)
    service_manager.notify(serves=False, status="writes stop", now=200.0)
    service_manager.ending()
    assert manager.told() == [
        f"STATUS=no leader is known yet\n{PATIENCE}",
        PATIENCE,
        "READY=1\nSTATUS=replica 1 leads",
        "STATUS=writes stop",
        "STOPPING=1",
    ]
    service_manager.close()


def test_a_watchdog_hears_nothing_before_the_replica_is_ready_and_all_beats_afterwards(manager):
    service_manager = ServiceManager({"NOTIFY_SOCKET": manager.address, "WATCHDOG_USEC": "2000000"})
    for now, serves in enumerate((False, False, True, False)):
        service_manager.notify(serves=serves, status="", now=now)
    assert manager.told() == [PATIENCE, "READY=1\nWATCHDOG=1", "WATCHDOG=1"]
    service_manager.close()


def test_a_watchdog_hears_twice_in_its_time(manager):
    watched = {"NOTIFY_SOCKET": manager.address, "WATCHDOG_USEC": "2000000"}
    service_manager = ServiceManager(watched)
    for tenth in range(40):
        service_manager.notify(serves=True, status="", now=tenth / 10)
    assert manager.told() == ["READY=1\nWATCHDOG=1", "WATCHDOG=1", "WATCHDOG=1", "WATCHDOG=1"]
    another = ServiceManager({**watched, "WATCHDOG_PID": "1"})
    another.notify(serves=True, status="", now=0.0)
    assert manager.told() == ["READY=1"]
    service_manager.close()
    another.close()


def test_a_notification_that_does_not_fit_is_sent_later_without_blocking(manager):
    service_manager = ServiceManager({"NOTIFY_SOCKET": manager.address})
    for number in range(5000):
        service_manager.notify(serves=number == 4999, status=str(number), now=0.0)
    assert "READY=1\nSTATUS=4999" not in manager.told()
    service_manager.notify(serves=True, status="4999", now=0.0)
    assert manager.told() == ["READY=1\nSTATUS=4999"]
    service_manager.close()


def test_without_a_manager_nothing_happens(tmp_path):
    for environment in ({}, {"NOTIFY_SOCKET": str(tmp_path / "gone")}):
        service_manager = ServiceManager(environment)
        service_manager.notify(serves=True, status="", now=0.0)
        service_manager.ending()
        service_manager.close()


def test_a_replica_that_loses_its_quorum_stays_ready(manager):
    with contextlib.closing(ServiceManager({"NOTIFY_SOCKET": manager.address})) as service_manager:
        for now, serves in enumerate([True, False, True, False]):
            service_manager.notify(serves=serves, status="", now=100.0 * now)
    assert manager.told() == ["READY=1"]
