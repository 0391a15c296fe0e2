"""etcd for the `ensemble` benchmark: Debian's server, and the same loads in etcd's protocol.

set is Put; create is a Txn that puts a key unless it exists; get is a serializable Range, which the
client's member answers alone, as a ZooKeeper server does. Apart from names, addresses and data
folders, etcd has its default settings, so each write is flushed to a quorum's disks.
"""

import itertools
import random
import shutil
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException

from benchmarks import workloads
from benchmarks.grpc_load import GrpcCall, GrpcPipeline
from benchmarks.load import Load
from tests.support.processes import ANSWER_S
from tests.support.servers import ProcessEnsemble

KV = b"/etcdserverpb.KV/"
PREPARING_DEPTH = 200


def etcd_missing() -> str | None:
    """Return why etcd cannot be started on this machine, or None if it can."""
    if shutil.which("etcd") is None:
        return "no etcd to compare with: the Debian package etcd-server is not installed"
    return None


class EtcdEnsemble(ProcessEnsemble):
    """An etcd cluster with one process for each member. Its state is read from /metrics."""

    kind = "etcd"

    def command(self, replica: int) -> Sequence[str]:
        """Return the command line of a member."""
        data = self.folder / str(replica) / "data"
        data.parent.mkdir(parents=True, exist_ok=True)
        ports = {**self.peer_ports, **self.relay_ports}
        peers = {i: f"http://127.0.0.1:{ports[i]}" for i in self.ids}
        options = {
            "name": replica,
            "data-dir": data,
            "listen-client-urls": f"http://{self.hosts_of([replica])}",
            "advertise-client-urls": f"http://{self.hosts_of([replica])}",
            "listen-peer-urls": f"http://127.0.0.1:{self.peer_ports[replica]}",
            "initial-advertise-peer-urls": peers[replica],
            "initial-cluster": ",".join(f"{i}={url}" for i, url in peers.items()),
        }
        return ["etcd", *(f"--{name}={value}" for name, value in options.items())]

    def relay(self, ports: Mapping[int, int]) -> None:
        """Make the members reach each other through a relay at these ports. Call before start."""
        self.relay_ports = ports
        for i, process in self.processes.items():
            process.command = self.command(i)

    def metrics(self, replica: int) -> dict[str, str]:
        """Return a member's metrics, or an empty dict if it does not answer."""
        connection = HTTPConnection(*self.address(replica), timeout=ANSWER_S)
        with suppress(OSError, HTTPException), closing(connection):
            connection.request("GET", "/metrics")
            lines = connection.getresponse().read().decode().splitlines()
            return dict(line.rpartition(" ")[::2] for line in lines if not line.startswith("#"))
        return {}

    def mode(self, replica: int) -> str | None:
        """Return "leader" or "follower", or None while the member knows no leader."""
        told = self.metrics(replica)
        if told.get("etcd_server_has_leader") != "1":
            return None
        return "leader" if told["etcd_server_is_leader"] == "1" else "follower"


def field(number: int, value: bytes | int) -> bytes:
    """Encode a field of Protocol Buffers."""
    if isinstance(value, int):
        return bytes([number << 3]) + _varint(value)
    return bytes([number << 3 | 2]) + _varint(len(value)) + value


def _varint(number: int) -> bytes:
    encoded = bytearray()
    while number > 0x7F:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes([*encoded, number])


def put(number: int) -> GrpcCall:
    """Return the gRPC call that writes key `number`."""
    message = field(1, workloads.key(number)) + field(2, workloads.value(number))
    return GrpcCall(KV + b"Put", message, b"")


def get(number: int) -> GrpcCall:
    """Return the gRPC call for a serializable read of key `number`, with the expected value."""
    message = field(1, workloads.key(number)) + field(7, 1)
    return GrpcCall(KV + b"Range", message, field(5, workloads.value(number)))


def mixed(seed: int, read_percent: int) -> Iterator[GrpcCall]:
    """Return an endless mix of reads and writes of random keys, like `workloads.mixed`."""
    chance, calls = random.Random(seed), []
    for _ in range(workloads.REQUESTS):
        number = chance.randrange(workloads.KEYS)
        calls.append(get(number) if chance.randrange(100) < read_percent else put(number))
    return itertools.cycle(calls)


def creates(parent: bytes) -> Iterator[GrpcCall]:
    """Yield endless calls that each create a new key: a put if its create_revision is 0."""
    key = workloads.child(parent, 0)
    is_new = field(2, 1) + field(3, key) + field(5, 0)
    write = field(2, field(1, key) + field(2, workloads.value(0)))
    parts = (field(1, is_new) + field(2, write)).split(key)
    succeeded = field(2, 1) + field(3, b"")[:1]  # and the reply to the put follows
    for number in itertools.count():
        yield GrpcCall(KV + b"Txn", workloads.child(parent, number).join(parts), succeeded)


def run_out(connection: GrpcPipeline, calls: Iterable[GrpcCall], depth: int = 1) -> None:
    """Send a finite list of gRPC calls, and wait for the last reply."""
    connection.start(iter(calls), depth)
    Load([connection]).run_out()


def connect(address: tuple[str, int]) -> GrpcPipeline:
    """Connect to an etcd member, and do a linearizable read so that it has all earlier writes."""
    connection = GrpcPipeline(address)
    run_out(connection, [GrpcCall(KV + b"Range", field(1, workloads.key(0)), b"")])
    return connection


def prepare(ensemble: ProcessEnsemble) -> None:
    """Create the keys that the loads read and write."""
    connection = connect(ensemble.address(ensemble.leader()))
    with connection.socket:
        run_out(connection, map(put, range(workloads.KEYS)), PREPARING_DEPTH)


def tidy(ensemble: ProcessEnsemble) -> None:
    """Delete the created keys and compact etcd's history, so that every round begins alike."""
    leader = ensemble.leader()
    connection = connect(ensemble.address(leader))
    with connection.socket:
        created = field(1, b"/benchmark/c") + field(2, b"/benchmark/d")
        # The put makes a revision that is not compacted yet.
        run_out(connection, [GrpcCall(KV + b"DeleteRange", created, b""), put(0)])
        revision = int(float(ensemble.metrics(leader)["etcd_debugging_mvcc_current_revision"]))
        run_out(connection, [GrpcCall(KV + b"Compact", field(1, revision) + field(2, 1), b"")])
