"""Servers that a client finds by the name of their service: SRV records of the DNS."""

import json
import socket
import sys

import dns.asyncresolver
import dns.message
import dns.nameserver
import dns.rrset
import pytest
import trio
from click.testing import CliRunner

from coord import client
from coord.cli.ensemble.status import status
from coord.client._connection.server_choice import ServerList
from coord.client._connection.srv_records import SrvRecords
from tests.client.support.waiting import leave

NAME = "_zk._tcp.example.com"


class Dns(dns.nameserver.Do53Nameserver):
    """A fake DNS server with one service's SRV records.

    It answers in memory, unless it has a port.
    """

    records = ("20 0 3 three.", "10 1 1 one.", "10 3 2 two.")
    """The SRV records, one for each server: priority, weight, port and host."""

    def answer(self, query):
        response = dns.message.make_response(query)
        name = query.question[0].name
        response.answer.append(dns.rrset.from_text(name, 60, "IN", "SRV", *self.records))
        return response.to_wire()

    async def async_query(self, request, *args, **options):
        if self.port:
            return await super().async_query(request, *args, **options)
        return dns.message.from_wire(self.answer(request))

    async def serve(self, listening):
        while True:
            query, address = await listening.recvfrom(512)
            await listening.sendto(self.answer(dns.message.from_wire(query)), address)


@pytest.fixture
def names(monkeypatch):
    resolver = dns.asyncresolver.Resolver(configure=False)
    resolver.nameservers = [Dns("127.0.0.1", 0)]
    monkeypatch.setattr(dns.asyncresolver, "default_resolver", resolver)
    monkeypatch.setattr("coord.client._connection.srv_records._last", {})
    return resolver.nameservers[0]


async def test_servers_are_ordered_by_priority_and_then_at_random_by_weight(names, nursery):
    with trio.socket.socket(type=trio.socket.SOCK_DGRAM) as listening:
        await listening.bind(("127.0.0.1", 0))
        names.port = listening.getsockname()[1]
        nursery.start_soon(names.serve, listening)
        found = [[port for _host, port in await SrvRecords(NAME).look_up()] for _ in range(200)]
        nursery.cancel_scope.cancel()
    assert found.count([2, 1, 3]) == pytest.approx(150, abs=40)
    assert found.count([1, 2, 3]) == 200 - found.count([2, 1, 3])


async def test_a_server_of_higher_priority_serves_only_while_the_others_do_not(fake, names):
    fake.down = {1, 2}
    async with fake.connect(NAME) as zk:
        assert fake.dialled[-1] == 3
        fake.down = set()
        for _ in range(3):
            await trio.sleep(60)
            fake.cut()
            await zk.sync()
            assert fake.dialled[-1] in {1, 2}


async def test_the_name_is_looked_up_anew_when_no_server_answers(fake, names):
    async with fake.connect(f"zk://{NAME}/app") as zk:
        leave(fake)
        await trio.sleep(3)
        names.records, fake.down = ["0 0 7 new."], {1, 2, 3}
        await zk.sync()
        assert fake.dialled[-1] == 7


async def test_a_new_lookup_keeps_the_members_that_the_client_follows(
    names, nursery, autojump_clock
):
    servers = ServerList(((NAME, 2181),), trio.open_tcp_stream)
    await servers.look_up(nursery)
    servers.follow([("member", 4)])
    names.records = ["0 0 7 new."]
    servers.failed("refused", all_failed=True)
    await servers.look_up(nursery)
    assert list(servers) == [("new", 7), ("member", 4)]


async def test_the_last_servers_are_kept_while_the_dns_fails(names, monkeypatch):
    async def refuse(*arguments, **options):
        raise OSError("no route")

    found, resolve = await SrvRecords(NAME).look_up(), dns.asyncresolver.Resolver.resolve
    monkeypatch.setattr(dns.asyncresolver.Resolver, "resolve", refuse)
    records = SrvRecords(NAME)
    assert (await records.look_up(), records.why) == (found, f"{NAME}: no route")
    monkeypatch.setattr(dns.asyncresolver.Resolver, "resolve", resolve)
    await records.look_up()
    assert records.why == ""


def test_status_asks_the_servers_of_a_service(names):
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        port = refusing.getsockname()[1]
        names.records = [f"0 0 {port} 127.0.0.1."]
        done = CliRunner().invoke(status, ["--json", "--hosts", NAME])
        assert [row["address"] for row in json.loads(done.stdout)] == [f"127.0.0.1:{port}"]
    names.records = ["0 0 0 ."]
    done = CliRunner().invoke(status, ["--hosts", NAME])
    assert done.exit_code == 1
    assert f"{NAME}: the name's SRV record says" in done.stderr


async def test_a_service_name_without_servers_raises_an_error_with_the_cause(
    fake, names, monkeypatch
):
    names.records = ["0 0 0 ."]
    with pytest.raises(
        client.Away, match=f"{NAME}: the name's SRV record says that the service is not"
    ):
        await fake.connect(NAME, connect_timeout=3).__aenter__()
    monkeypatch.setitem(
        sys.modules, "coord.client._connection.srv_records", None
    )  # as without dnspython
    with pytest.raises(client.ClientConfigError, match=r"pip install .*dnspython"):
        await fake.connect(NAME).__aenter__()
