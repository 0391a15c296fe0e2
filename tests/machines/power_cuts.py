"""Cuts the power of all replicas at once, under writes. Each acknowledged write must survive.

The exception is a last cut with a drive that ignores flushes. It must lose writes, which shows that
the comparison can fail.
"""

import logging
import random
import socket
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from uuid import uuid4

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException, NoNodeError
from kazoo.handlers.threading import KazooTimeoutError

from tests.machines.drive import PAGE, Drive
from tests.machines.qemu import BOOT_S, Guest
from tests.support.processes import wait_for
from tests.support.servers import kazoo

WRITERS = 6
REPLY_S = 2
"""Seconds between stopping the drive and cutting the power, to catch premature acknowledgements."""


class Ledger:
    """Records the acknowledged writes, to compare them with the data after a power cut."""

    def __init__(self) -> None:
        self.allowed: dict[str, list[bytes]] = {}
        """The acknowledged value of each path, and a later one whose outcome is unknown."""
        self.acknowledged: list[str] = []

    def write(self, zk: KazooClient, is_over: threading.Event) -> None:
        while not is_over.is_set():
            path = f"/{uuid4()}"
            with suppress(KazooException, KazooTimeoutError):
                for request in (zk.create_async, zk.set_async):
                    value = random.randbytes(*random.choices([20, 5000, 60_000], [30, 10, 1]))
                    self.allowed.get(path, []).append(value)
                    request(path, value).get(timeout=30)
                    self.allowed[path] = [value]
                    self.acknowledged.append(path)

    def differing(self, zk: KazooClient) -> list[str]:
        zk.sync("/")
        found = {}
        for path, reply in [(path, zk.get_async(path)) for path in self.allowed]:
            with suppress(NoNodeError):
                found[path], _ = reply.get(timeout=BOOT_S)
        return [path for path, values in self.allowed.items() if found.get(path) not in values]


class Trial:
    def __init__(self, guest: Guest) -> None:
        self.guest = guest
        self.drive = Drive()
        self.ledger = Ledger()

    @contextmanager
    def serving(self) -> Iterator[tuple[KazooClient, ThreadPoolExecutor]]:
        """Boot the guest and start the replicas. The power is cut before the client is closed."""
        ours, theirs = socket.socketpair()
        devices = (
            *("-blockdev", f"nbd,node-name=data,server.type=fd,server.str={theirs.fileno()}"),
            "-device",
            f"virtio-blk-pci,drive=data,logical_block_size={PAGE},physical_block_size={PAGE}",
        )
        hosts = ",".join(f"127.0.0.1:{port}" for port in self.guest.client_ports)
        with ThreadPoolExecutor(1 + WRITERS) as threads, ExitStack() as clients, theirs:
            served = threads.submit(self.drive.serve, ours)
            with self.guest.powered(*devices, descriptors=[theirs.fileno()], root="snapshot=on"):
                if not self.drive.durable:
                    self.guest.step(f"prepare_drive {len(self.guest.client_ports)}")
                self.guest.step("serve_from_drive")
                yield clients.enter_context(kazoo(hosts, command_retry={"max_tries": 8})), threads
        served.result()

    def compare_write_and_cut(self, *, lies: bool = False) -> None:
        is_over = threading.Event()
        acknowledged = self.ledger.acknowledged
        with self.serving() as (zk, threads), ExitStack() as stack:
            stack.callback(is_over.set)
            lost = zk.retry(self.ledger.differing, zk)
            assert not lost, f"{len(lost)} acknowledged values are lost, such as {lost[0]}"
            print(f"all {len(acknowledged)} acknowledged writes are there", flush=True)
            self.drive.lies = lies
            goal = len(acknowledged) + random.randrange(200, 800)
            writers = [threads.submit(self.ledger.write, zk, is_over) for _ in range(WRITERS)]
            wait_for(lambda: len(acknowledged) >= goal, "writes", seconds=BOOT_S)
            self.drive.is_failing = True
            assert self.drive.stopped.wait(BOOT_S), "the guest does not flush"
            is_over.wait(REPLY_S)
        for writer in writers:
            writer.result()


def check(guest: Guest, cuts: int) -> str:
    logging.getLogger("kazoo").setLevel(logging.CRITICAL)
    trial = Trial(guest)
    replicas = len(guest.client_ports)
    for _ in range(cuts):
        trial.compare_write_and_cut()
    writes = len(trial.ledger.acknowledged)
    honest = {*trial.ledger.allowed}
    # Negative control: a drive that ignores flushes leaves stale but consistent data. The
    # comparison must detect the lost writes.
    trial.compare_write_and_cut(lies=True)
    with trial.serving() as (zk, _):
        lost = zk.retry(trial.ledger.differing, zk)
    assert lost, "the comparison does not notice a drive that ignores flushes"
    assert honest.isdisjoint(lost), "the control has lost values that were flushed"
    return (
        f"{cuts} power cuts (replicas: {replicas}, unflushed pages: {trial.drive.unflushed}) lost"
        f" none of {writes} writes; control without flushes: {len(lost)} values differ"
    )
