"""Clients request far more data than they read at once; the replica's memory must stay bounded."""

import struct

import pytest
import trio

from coord import client
from tests.support import frames
from tests.support.probe import Probe, remove_tree
from tests.support.processes import wait_for

LARGE = 100_000
NODES = 20
MORE_MB = 64
"""How much the replicas' memory may grow under the load."""
LEFT_MB = 24
"""How much of that growth may remain after the clients have left."""
WRITES_MIN = 10
"""The least number of writes that another client must complete during the large reads."""


@pytest.fixture(scope="module")
def large(coord):
    """The path of a znode with 20 children of 100 kB each."""
    with Probe(coord.address(coord.leader())) as owner:
        owner.create("/large")
        for number in range(NODES):
            owner.create(f"/large/{number}", b"x" * LARGE)
    yield "/large"
    with Probe(coord.address(coord.leader())) as owner:
        remove_tree(owner, "/large")


@pytest.fixture(params=["leader", "follower"])
def hosts(coord, request):
    leader = coord.leader()
    return coord.hosts_of([leader if request.param == "leader" else coord.followers()[0]])


async def write_on(zk, path, written):
    """Write until cancelled: the next write begins when the last one is acknowledged."""
    await zk.create(path)
    while True:
        written.append(await zk.set(path, b"new"))


async def test_a_batch_reads_a_hundred_megabytes_between_writes_and_nobody_waits(
    coord, hosts, large, base
):
    before_mb = coord.anonymous_mb()
    written: list[client.Stat] = []
    async with (
        client.connect(hosts) as zk,
        client.connect(hosts) as other,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(write_on, other, f"{base}/other", written)
        async with zk.batch() as batch:
            asked = []
            for number in range(1000):
                if number % 100 == 0:
                    batch.set(base, b"%d" % number)
                asked.append(batch.get(f"{large}/{number % NODES}"))
            last = batch.get(base)
        assert all(len(each.result().data) == LARGE for each in asked)
        assert last.result().data == b"900"
        nursery.cancel_scope.cancel()
    assert len(written) >= WRITES_MIN
    assert coord.anonymous_mb() < before_mb + MORE_MB


def test_nothing_is_kept_of_clients_that_vanish_with_replies_unsent(coord, hosts, large):
    before_mb = coord.anonymous_mb()
    host, port = hosts.split(":")
    clients = [Probe((host, int(port))) for _ in range(100)]
    for number, each in enumerate(clients):
        body = frames.text(f"{large}/{number % NODES}") + b"\0"
        each.socket.sendall(400 * (struct.pack(">iii", 8 + len(body), 1, frames.GET_DATA) + body))
    for each in clients:
        assert len(each.receive().body) > LARGE
    assert coord.anonymous_mb() < before_mb + MORE_MB
    for each in clients:
        each.drop()
    wait_for(lambda: coord.anonymous_mb() < before_mb + LEFT_MB, "their memory is given back")
