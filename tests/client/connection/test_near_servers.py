"""How a client chooses among servers by latency, leaves one that fails, and later returns."""

import math
import socket
from collections import Counter
from contextlib import ExitStack

import pytest
import trio
import trio.testing

from coord.client import ClientConfig
from coord.client._connection.distances import Distances
from coord.client._connection.near_servers import NearServers, servers_for
from coord.client._connection.server_choice import open_any

SILENT = math.inf
REFUSING = None
CLIENTS = 30


class Network:
    """Fake servers, each with a round-trip time in ms. The name "all" resolves to all of them."""

    def __init__(self, **round_trips_ms):
        self.round_trips_ms = round_trips_ms
        self.without_leader = set()
        self.dialed = []
        self.open = {}

    async def resolve(self, host, port):
        return [(each, port) for each in self.round_trips_ms if host in (each, "all")]

    async def connect(self, host, _port):
        self.dialed.append(host)
        if self.round_trips_ms[host] is REFUSING:
            raise ConnectionRefusedError
        await trio.sleep(seconds := self.round_trips_ms[host] / 1000)
        answer = trio.testing.MemoryReceiveStream(close_hook=lambda: self.open.pop(stream))
        answer.put_data(b"null" if host in self.without_leader else b"rw")
        stream = trio.StapledStream(trio.testing.MemorySendStream(), answer)
        self.open[stream] = host
        return stream, seconds

    def client(self, *names):
        addresses = tuple((each, 1) for each in names or self.round_trips_ms)
        return NearServers(addresses, trio.open_tcp_stream, Distances(self.resolve, self.connect))

    async def reach(self, servers):
        async with await servers.reach() as stream:
            return self.open[stream]


async def move(servers):
    """Switch the server list to a better server, and return its name; None if there is none."""
    if (route := await servers.better()) is None:
        return None
    servers.moved_to(route)
    return route.place[0]


either_string = pytest.mark.parametrize("names", [(), ("all",)], ids=["each named", "one name"])


@either_string
async def test_servers_within_5_ms_of_the_nearest_share_the_clients(autojump_clock, names):
    network = Network(a=20, b=24, c=26, d=80)
    used = Counter([await network.reach(network.client(*names)) for _ in range(300)])
    assert used == pytest.approx({"a": 150, "b": 150}, rel=0.3)
    assert not network.open


async def test_a_new_client_does_not_wait_for_far_or_dead_servers(autojump_clock):
    network = Network(near=1, far=80, silent=SILENT, refusing=REFUSING)
    for _ in range(CLIENTS):
        with trio.fail_after(0.012):
            assert await network.reach(network.client()) == "near"


async def test_in_one_site_a_client_opens_only_one_connection(autojump_clock):
    network = Network(a=1, b=2, c=3)
    servers = network.client()
    first = await network.reach(servers)
    assert not servers.may_have_better_server
    assert await move(servers) is None
    assert network.dialed == [first]


@either_string
async def test_a_client_uses_a_far_server_while_the_near_ones_have_no_leader(autojump_clock, names):
    network = Network(a=1, b=1, far=80)
    network.without_leader = {"a", "b"}
    servers = network.client(*names)
    for _ in range(2):
        assert await network.reach(servers) != "far"
        servers.failed("no session")
    assert await network.reach(servers) == "far"
    assert await move(servers) is None
    network.without_leader = {"a"}
    assert await move(servers) == "b"


@either_string
async def test_a_client_reconnects_near_and_returns_to_its_first_choice(autojump_clock, names):
    for _ in range(CLIENTS):
        network = Network(a=1, b=1, c=40, d=80)
        servers = network.client(*names)
        first = await network.reach(servers)
        servers.worked()
        assert {first, await network.reach(servers)} == {"a", "b"}
        assert await move(servers) == first
        await move(servers)
        assert not servers.may_have_better_server
        network.dialed.clear()
        servers.worked()
        assert [await network.reach(servers)] == network.dialed, "it does not race again"


@either_string
@pytest.mark.parametrize("outage", [SILENT, REFUSING])
async def test_a_client_finds_a_near_server_that_was_down(autojump_clock, names, outage):
    for _ in range(CLIENTS):
        network = Network(near=outage, far=40, farthest=80)
        servers = network.client(*names)
        assert await network.reach(servers) == "far"
        assert await move(servers) is None
        network.round_trips_ms["near"] = 1
        assert await move(servers) == "near"
        assert not servers.may_have_better_server
        assert not network.open


async def test_clients_rebalance_onto_a_server_that_starts_late(autojump_clock):
    network = Network(a=1, b=1, late=REFUSING)
    clients = [network.client() for _ in range(300)]
    first = {each: await network.reach(each) for each in clients}
    network.round_trips_ms["late"] = 1
    used = Counter([await move(each) or first[each] for each in clients])
    assert used == pytest.approx({"a": 100, "b": 100, "late": 100}, rel=0.3)


async def test_a_near_server_is_chosen_despite_one_slow_measurement(autojump_clock):
    for _ in range(CLIENTS):
        network = Network(near=42, far=40)
        servers = network.client()
        first = await network.reach(servers)
        network.round_trips_ms["near"] = 1
        assert (await move(servers) or first) == "near"


async def test_dns_srv_priority_takes_precedence_over_latency_when_choosing_a_server(
    autojump_clock,
):
    network = Network(spare=1, far=80, nearer=40)
    distances = Distances(network.resolve, network.connect)
    distances.consider({("spare", 1): 20, ("far", 1): 10, ("nearer", 1): 10})
    (chosen,) = await distances.race()
    await distances.survey(chosen)
    assert [each.address[0] for each in distances.ranked()] == ["nearer", "far", "spare"]
    assert "spare" not in network.dialed


async def test_an_unserved_ipv6_address_is_not_probed_again_if_ipv4_works(autojump_clock):
    network = Network(**{"::1": REFUSING, "127.0.0.1": 1})
    for _ in range(CLIENTS):
        await network.reach(servers := network.client("all"))
        assert not servers.may_have_better_server


async def test_cancelling_the_parallel_dial_leaves_no_connection_open(autojump_clock):
    network = Network(a=20, silent=SILENT)
    for limit_ms in range(CLIENTS):
        with trio.move_on_after(limit_ms / 1000):
            await network.reach(network.client())
        assert not network.open


async def test_a_timeout_during_dns_lookup_names_the_servers(autojump_clock):
    async def resolve(_host, _port):
        await trio.sleep_forever()

    distances = Distances(resolve)
    servers = NearServers((("a", 1),), trio.open_tcp_stream, distances)
    with trio.move_on_after(1):
        await servers.reach()
    assert servers.why == "a:1: no answer yet"


async def test_prefer_near_false_or_a_custom_open_stream_disables_choosing_servers_by_latency():
    assert isinstance(servers_for(ClientConfig("a,b"), open_any), NearServers)
    for hosts, open_stream in ("a,b?prefer_near=false", open_any), ("a,b", trio.open_tcp_stream):
        assert not isinstance(servers_for(ClientConfig.of(hosts), open_stream), NearServers)


async def test_clients_that_start_at_once_in_one_process_spread_evenly():
    async def start():
        servers = servers_for(config, open_any)
        async with await servers.reach():
            used[servers.reached] += 1

    used = Counter()
    with ExitStack() as stack:
        listeners = [socket.create_server(("127.0.0.1", 0), backlog=1000) for _ in range(3)]
        addresses = [stack.enter_context(each).getsockname() for each in listeners]
        config = ClientConfig(",".join(f"{host}:{port}" for host, port in addresses))
        async with trio.open_nursery() as nursery:
            for _ in range(300):
                nursery.start_soon(start)
    assert used == pytest.approx(dict.fromkeys(addresses, 100), rel=0.3)
