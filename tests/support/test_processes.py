"""Tests the reservation of loopback ports in `tests.support.processes`."""

import os
import socket

import pytest

from tests.support import processes
from tests.support.processes import is_reserved, reserve_ports


@pytest.fixture
def few_reservations(monkeypatch):
    """Keep at most three port reservations open, in a list separate from that of other tests."""
    monkeypatch.setattr(processes, "RESERVATIONS_MAX", 3)
    monkeypatch.setattr(processes, "_reservations", claims := [])
    yield
    for claim in claims:
        claim.close()


@pytest.mark.usefixtures("few_reservations")
def test_old_reservations_cost_no_descriptors_and_are_not_repeated():
    before = len(os.listdir("/dev/fd"))
    ports = reserve_ports(50)
    assert len(os.listdir("/dev/fd")) < before + 25
    assert not any(is_reserved(port) for port in ports)


def test_a_port_is_refused_if_another_run_has_reserved_it(monkeypatch):
    (port,) = reserve_ports(1)
    monkeypatch.setattr(processes, "_ever_reserved", set())
    assert not is_reserved(port)


def test_a_port_is_refused_if_a_server_listens_on_it():
    with socket.create_server(("127.0.0.1", 0)) as server:
        assert not is_reserved(server.getsockname()[1])
