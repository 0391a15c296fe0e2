"""The heavy loads of the `neighbours` benchmark.

The benchmark measures how each load delays another client. The exception is `importing`, which
needs no server.
"""

import json
import os
import socket
import struct
import subprocess
import sys
import time
import timeit
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from http.client import HTTPConnection
from itertools import chain, islice
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.parse import urlencode
from zlib import adler32

from benchmarks.neighbour_run import NeighbourRun, own_megabytes
from coord.client import blocking
from coord.server.zookeeper.snapshots import HEAD, STORED_STAT
from tests.support import frames as f
from tests.support.probe import ClosedError, Probe
from tests.support.processes import REPOSITORY

RawRequest = tuple[int, bytes]
"""A request as its op code and its encoded body."""

COORD = (sys.executable, "-m", "coord")
ENVIRONMENT = os.environ | {"PYTHONPATH": str(REPOSITORY)}
WATCHES_OF_ONE = 288_000
RECURSIVE = 1
SETTLE_S = 2.0
"""How long to keep measuring while a server cleans up after the clients have disconnected."""


def creating(path: str, flags: int = 0) -> RawRequest:
    return f.CREATE, f.create_body(path, b"x", flags)


def framed(code: int, body: bytes) -> bytes:
    return struct.pack(">iii", 8 + len(body), 1, code) + body


def pipe(client: Probe, requests: Iterable[RawRequest], depth: int = 1000) -> None:
    """Pipeline the requests, `depth` at a time, and check that each succeeds."""
    left = iter(requests)
    while xids := [client.send(*request) for request in islice(left, depth)]:
        for xid in xids:
            client.reply_to(xid).reader()


def fill(client: Probe, parent: str, count: int, flags: int = 0) -> None:
    """Create the znode `parent` with `count` children."""
    client.create(parent)
    parts = (range(at, min(at + 500, count)) for at in range(0, count, 500))
    multis = (f.multi_body(creating(f"{parent}/n{n}", flags) for n in part) for part in parts)
    pipe(client, ((f.MULTI, body) for body in multis), 8)


def nest(client: Probe, top: str, levels: int, name: str = "a") -> str:
    """Create a chain of `levels` nested znodes, starting at `top`; return the deepest path."""
    pipe(client, (creating(top + f"/{name}" * level) for level in range(levels)), 100)
    return top + f"/{name}" * (levels - 1)


def limit(client: Probe, path: str) -> None:
    """Set a quota as zkCli.sh does."""
    client.try_create(f"/zookeeper/quota{path}")
    client.create(f"/zookeeper/quota{path}/zookeeper_limits", b"count=1000000000,bytes=-1")
    client.create(f"/zookeeper/quota{path}/zookeeper_stats", b"count=0,bytes=0")


def skip(client: Probe, size: int) -> None:
    """Receive `size` bytes from the connection, and discard them."""
    while size > 0:
        piece = client.socket.recv(min(size, 1 << 20))
        if not piece:
            raise ClosedError
        size -= len(piece)


def ephemerals(run: NeighbourRun, count: int) -> None:
    owner = run.client()
    fill(owner, "/owned", count, f.EPHEMERAL)
    with run.measured():
        owner.close_session().reader()
    assert not run.client().stat("/owned").children, "ephemeral znodes are left"


def deep_sets(run: NeighbourRun, levels: int) -> None:
    """Time 1,000 sets at depth `levels` and at depth 10, each below a quota.

    Each time is the best of five, because a ratio of such short times is otherwise mostly noise.
    Both paths have about the same length in bytes, so that the ratio reflects only the depth.
    """
    client, took_s = run.client(), []
    for top, depth, name in (("/shallow", 10, "a" * (1 + 2 * levels // 9)), ("/deep", levels, "a")):
        body = f.text(nest(client, top, depth, name)) + f.buffer(b"y") + f.int32(-1)
        limit(client, top)
        with run.measured():
            sets = partial(pipe, client, [(f.SET_DATA, body)] * 1000)
            took_s.append(min(timeit.repeat(sets, number=1, repeat=5)))
    run.figures["times"] = took_s[1] / took_s[0]
    run.figures["took_s"] = took_s[1]


def deep_creates(run: NeighbourRun, levels: int) -> None:
    client = run.client()
    bottom = nest(client, "/nested", levels)
    with run.measured():
        creates = (creating(f"{bottom}/{number}") for number in range(1000))
        pipe(client, creates, 1 + 3_000_000 // levels)  # with more, replies would pile up unread


def quota(run: NeighbourRun, count: int) -> None:
    client, at = run.client(), "/zookeeper/quota/large/zookeeper_"
    fill(client, "/large", count)
    with run.measured():
        for _ in range(20):
            limit(client, "/large")
            client.delete(f"{at}limits")
            client.delete(f"{at}stats")
        limit(client, "/large")
        while b"bytes=%d" % count not in (client.get(f"{at}stats")[0] or b""):
            run.pause()


def watches(run: NeighbourRun, count: int) -> None:
    """Set `count` watches with setWatches, as clients do after a reconnect, then disconnect.

    If the watches exceed the replica's budget, the replica closes some of the connections.
    """
    clients = [run.client() for _ in range(max(12, count // WATCHES_OF_ONE))]
    each = count // len(clients)
    with run.measured():
        for number, client in enumerate(clients):
            paths = (f.text(f"/services/{number:04}/instance-{n:08}") for n in range(each))
            with suppress(ClosedError, ConnectionError):
                while part := list(islice(paths, 3000)):
                    body = f.int64(client.last_zxid) + f.vector([]) + f.vector(part) + f.vector([])
                    client.call(f.SET_WATCHES, body, xid=f.SET_WATCHES_XID).reader()
        for client in clients:
            client.drop()
        time.sleep(SETTLE_S)


def unfinished(run: NeighbourRun, count: int) -> None:
    request = framed(f.SET_DATA, f.text("/") + f.buffer(bytes(1_040_000)) + f.int32(-1))
    left = {run.client().socket: memoryview(request)[:-1] for _ in range(count)}
    for each in left:
        each.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 64 << 10)
        each.setblocking(False)  # noqa: FBT003 - it takes no keyword
    with run.measured():
        for _ in range(40):
            for each, rest in left.items():
                with suppress(OSError):  # the socket is full or closed
                    left[each] = rest[each.send(rest) :]
            run.pause()


def makepath(run: NeighbourRun, levels: int) -> None:
    with blocking.connect(run.hosts) as zk, run.measured():
        zk.create("/a" * levels, b"", makepath=True)
        assert zk.exists("/a" * levels), "the znode is missing"


def search(run: NeighbourRun, count: int) -> None:
    fill(run.client(), "/wide", count)
    query = {"path": "/", "text": f"n{count - 1}", "after": ""}
    with run.measured():
        while True:
            with closing(HTTPConnection(*run.admin_address, timeout=60)) as console:
                console.request("GET", f"/console/search?{urlencode(query)}")
                told = json.load(console.getresponse())
            if told["found"] or told["too_wide"]:
                return
            query["after"] = told["after"]
            assert told["after"], "the search has missed the znode without a word"


def shell(run: NeighbourRun, count: int) -> None:
    fill(run.client(), "/tree", count)
    with run.measured():
        for line in ("ls -R /tree", "setAcl -R /tree world:anyone:cdrwa", "deleteall /tree"):
            command = [*COORD, "shell", "--hosts", run.hosts, "--", *line.split()]
            subprocess.run(command, env=ENVIRONMENT, stdout=subprocess.DEVNULL, check=True)
    assert run.client().try_exists("/tree").error == f.NO_NODE, "the tree is left"


def snapshot_parts(count: int) -> Iterator[bytes]:
    """Yield the pieces of a ZooKeeper snapshot with `count` children of /wide, without checksum."""
    rest = f.buffer(bytes(100)) + STORED_STAT.pack(-1, *[0] * 9)
    yield HEAD + bytes(4)
    for path in chain(("", "/zookeeper", "/wide"), (f"/wide/n{n}" for n in range(count))):
        yield f.text(path) + rest
    yield f.text("/")


def importing(run: NeighbourRun, count: int) -> None:
    """Measure the time and memory of `coord import` for `count` znodes. No server takes part."""
    folder, checksum = Path(run.enter_context(TemporaryDirectory())), 1
    with (folder / "snapshot.0").open("wb") as snapshot:
        for part in snapshot_parts(count):
            snapshot.write(part)
            checksum = adler32(part, checksum)
        snapshot.write(f.int64(checksum) + f.text("/"))
    command = [*COORD, "import", str(folder), str(folder / "backup"), "--accept-loss"]
    begun, megabytes = time.monotonic(), 0.0
    with (
        (folder / "output").open("wb") as output,
        subprocess.Popen(command, env=ENVIRONMENT, stdout=output, stderr=output) as process,
    ):
        while process.poll() is None:
            megabytes = max(megabytes, own_megabytes(process.pid))
            time.sleep(0.05)
    said = (folder / "output").read_text()
    assert not process.returncode, said
    run.figures |= {"took_s": time.monotonic() - begun, "megabytes": megabytes}


def fan_out(run: NeighbourRun, count: int) -> None:
    writer, watchers = run.client(), [run.client() for _ in range(count)]
    paths = [f"/watched/{number:04}" for number in range(5000)]
    writer.create("/watched")
    for watcher in watchers:
        watcher.add_watch("/watched", RECURSIVE).reader()
    with run.measured():
        writer.call(f.MULTI, f.multi_body(map(creating, paths))).reader()
        for watcher in watchers:
            skip(watcher, sum(32 + len(path) for path in paths))


def crowd(run: NeighbourRun, count: int) -> None:
    writer, watchers = run.client(), [run.client() for _ in range(count)]
    writer.create("/popular")
    for watcher in watchers:
        watcher.get("/popular", watch=True)
    with run.measured():
        writer.set("/popular", b"")
        for watcher in watchers:
            watcher.wait_event()


def pipelines(run: NeighbourRun, count: int) -> None:
    requests = b"".join(framed(f.EXISTS, f.text(f"/{n}") + b"\1") for n in range(20_000))
    clients = [run.client() for _ in range(count)]
    with ThreadPoolExecutor(2 * count) as threads, run.measured():
        jobs = [threads.submit(client.socket.sendall, requests) for client in clients]
        jobs += [threads.submit(skip, client, 20 * 20_000) for client in clients]
        for job in jobs:
            job.result()
