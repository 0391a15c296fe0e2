"""The relay of `coord dev` that forwards the console's usual port to a replica's console."""

import socket
from contextlib import ExitStack

from coord.base.wire.address import Address
from coord.cli.serve.dev_console import claim, relay
from tests.support.processes import PATIENCE_S, reserve_ports, wait_for


def test_a_claimed_port_is_not_taken():
    place, console = (Address("127.0.0.1", port) for port in reserve_ports(2))
    with ExitStack() as claims:
        claim(place, claims)
        assert relay(place, console) == console


def test_a_reply_follows_a_half_closed_request_and_a_claim_moves_the_console(capsys):
    place, console = (Address("127.0.0.1", port) for port in reserve_ports(2))
    with socket.create_server((console.host, console.port)) as replica, ExitStack() as claims:
        assert relay(place, console) == place
        with socket.create_connection((place.host, place.port), PATIENCE_S) as browser:
            browser.sendall(b"request")
            browser.shutdown(socket.SHUT_WR)
            with replica.accept()[0] as served, served.makefile("rb") as request:
                served.sendall(request.read().upper())
            with browser.makefile("rb") as reply:
                assert reply.read() == b"REQUEST"
        claim(place, claims)
        wait_for(lambda: str(console) in capsys.readouterr().err, "the console moves")
        socket.create_server((place.host, place.port)).close()
