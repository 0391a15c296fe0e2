"""Flip one bit at a time in the write-ahead file of one of three replicas, and restart them.

python -m tests.storage.ahead_flips [--sample BITS] [--rest BITS] [--seed N]

The replicas and their storage are real; the clock and the links are not. Only replicas 1 and 2 hold
the newest acknowledged writes. Replica 1 gets the flipped bit, and first runs with replica 3 alone:
if it took the damage for the end of its log, the two would elect a leader without those writes.
Then replica 2 returns. Replica 1 must serve every write, or must have refused to start.
"""

import random
import shutil
from collections import Counter
from pathlib import Path
from struct import unpack_from
from tempfile import TemporaryDirectory

from coord.base import jute
from coord.core.consensus.configuration import EnsembleMember, MemberRole
from coord.core.consensus.settings import NodeSettings
from coord.core.replica.driver_interface import RecoveredState, ReplicaSettings
from coord.core.replica.replica import Replica
from coord.server.driver.disk.checkpointer import Checkpointer
from coord.server.storage import write_ahead
from coord.server.storage.errors import DamagedLog
from coord.server.storage.storage import Storage
from coord.server.storage.write_ahead import AHEAD, PAGE_BYTES
from tests.operations.server import SETTINGS
from tests.replica.served import ServedClient
from tests.support.runs import options

OUTCOMES = REPAIRED, NO_ENTRY, UNUSED, REFUSED = (
    "serves after peers have sent entries",
    "serves: the frame held no entry",
    "serves: the bit was in no frame",
    "refuses: the last frame is damaged",
)
PATHS = ("/a", "/b")
MEMBERS = tuple(EnsembleMember(n, 0, MemberRole.VOTER, f"p{n}:1", f"c{n}:1") for n in (1, 2, 3))
STEP_MS, ELECTION_MS = 10, 50


class DirectLink:
    """One end of a link that delivers each frame in the other replica's next round."""

    address, unsent_bytes = "in process", 0

    def __init__(self, receiver):
        self._receiver = receiver
        self.other_end = None

    def vouches_for(self, peer):
        return True

    def send(self, frame):
        deliver = self._receiver.replica.received
        self._receiver.inbox.append((lambda: deliver(self.other_end, frame), ()))

    def close(self):
        raise AssertionError("a link is refused")


class DiskReplica:
    """A replica on real storage, which also acts as its own driver.

    The log stays so short that no snapshot is needed.
    """

    backups = None

    def __init__(self, three, number):
        self._three, self.inbox = three, []
        self.storage = storage = Storage.open(
            three.folder / str(number), number, may_lack_tree=True
        )
        node = NodeSettings(
            id=number,
            disk_id=storage.log.disk_id,
            members=MEMBERS,
            quorums="majority",
            heartbeat_ms=STEP_MS,
            election_ms=ELECTION_MS,
            genesis=jute.encode(SETTINGS),
        )
        recovered = RecoveredState(
            start=storage.log.start,
            log=storage.log,
            hard=storage.hard_state(),
            store=storage.tree,
            applied=storage.tree.point,
            configuration=storage.configuration(),
        )
        settings = ReplicaSettings(node=node, tick_ms=2000)
        self.replica = Replica(settings, recovered, Checkpointer(storage, None), self, three.draw)
        self.clients = self.replica.clients

    def round(self):
        inbox, self.inbox = self.inbox, []
        self.replica.take_time(self._three.now_ms)
        for handler, arguments in inbox:
            handler(*arguments)
        if persists := self.replica.round():
            self.storage.log.write(persists)
            self.inbox.append((self.replica.stored, (persists[-1].number,)))

    def now_ms(self):
        return self._three.now_ms

    wall_ms = now_ms

    def send(self, *_ignored):
        """Ignore a call to the driver: the links deliver directly, and nothing needs logging."""

    applied = warn = complain = send


class ThreeReplicas:
    """Up to three replicas on real storage, in virtual time. All that run are linked."""

    def __init__(self, folder, seed):
        self.folder, self.draw = folder, random.Random(seed).randint
        self.now_ms = 1
        self.running = {}

    def start(self, number):
        new = DiskReplica(self, number)
        new.round()
        for peer, old in self.running.items():
            forth, back = DirectLink(old), DirectLink(new)
            forth.other_end = old.replica.links.accepted(back)
            back.other_end = new.replica.links.dialed(forth, peer)
        self.running[number] = new
        return new

    def run(self, steps, until=lambda: False):
        """Run for at most `steps` steps of 10 ms. Return the first true result of `until`.

        Returns False if there was none.
        """
        for _ in range(steps):
            self.now_ms += STEP_MS
            due = list(self.running.values())
            while due:
                for each in due:
                    each.round()
                due = [each for each in self.running.values() if each.inbox]
            if result := until():
                return result
        return False

    def all_serve(self):
        return all(each.replica.serves for each in self.running.values())

    def client(self, number):
        assert self.run(300, self.all_serve), "the ensemble does not serve"
        client = ServedClient(self.running[number])
        client.connect()
        assert self.run(100, client.received_frames)
        return client

    def stop(self):
        while self.running:
            self.running.popitem()[1].storage.close()


def prepare(folder):
    """Start a new ensemble; then let replicas 1 and 2 elect a leader and acknowledge writes."""
    three = ThreeReplicas(folder, 1)
    for number in (1, 2, 3):
        three.start(number)
    three.client(1)
    three.stop()
    three.start(1).storage.write_ahead()
    three.start(2)
    client = three.client(1)
    for path in PATHS:
        xid = client.create(path, path.encode())
        assert three.run(100, client.replies)[0][:2] == (xid, 0)
    three.stop()


def outcome_of(folder, seed):
    """Restart three replicas after damage to replica 1's log; return how it recovers or refuses.

    Asserts that no acknowledged write is lost.
    """
    three = ThreeReplicas(folder, seed)
    try:
        try:
            storage = three.start(1).storage
        except DamagedLog as fault:
            assert "ahead is damaged" in str(fault)  # noqa: PT017 - one of several outcomes
            return REFUSED
        three.start(3)
        three.run(3 * ELECTION_MS // STEP_MS, three.all_serve)
        three.start(2)
        client = three.client(1)
        for path in PATHS:
            client.get(path)
            [(_xid, error, body)] = three.run(100, client.replies)
            assert (error, body[4:6]) == (0, path.encode()), f"{path} is lost"
        digests = (each.replica.machine.digest for each in three.running.values())
        assert len(set(digests)) == 1, "the replicas differ"
        return REPAIRED if storage.damaged_index else NO_ENTRY if storage.warnings else UNUSED
    finally:
        three.stop()


def bits_of_frames(data):
    """Return the positions of the bits of the write-ahead file that belong to records (frames).

    Each frame must fit into one page.
    """
    sizes = {at: unpack_from(">I", data, at + 4)[0] for at in range(0, len(data), PAGE_BYTES)}
    return [bit for at, size in sizes.items() for bit in range(8 * at, 8 * (at + size))]


def play(sample, rest, seed):
    """Flip bits of a write-ahead file, one at a time, and count the outcomes of the restarts.

    `sample` bits are drawn from the file's records (0 means all), and `rest` from unused space.
    """
    memory = Path("/dev/shm")  # each flip costs dozens of flushes
    with TemporaryDirectory(dir=memory if memory.is_dir() else None) as folder:
        return _play(Path(folder), sample, rest, seed)


def _play(folder, sample, rest, seed):
    whole, copy, rng = folder / "whole", folder / "copy", random.Random(seed)
    prepare(whole)
    data = (whole / "1" / "log" / AHEAD).read_bytes()
    framed = bits_of_frames(data)
    others = sorted(set(range(framed[-1] + 16 * PAGE_BYTES)) - set(framed))
    outcomes = Counter()
    for bit in (rng.sample(framed, sample) if sample else framed) + rng.sample(others, rest):
        shutil.copytree(whole, copy)
        flipped = bytearray(data)
        flipped[bit // 8] ^= 1 << bit % 8
        (copy / "1" / "log" / AHEAD).write_bytes(flipped)
        try:
            outcome = outcome_of(copy, seed + bit)
            assert (outcome == UNUSED) == (bit not in framed), outcome
            assert outcome != REFUSED or bit // 8 // PAGE_BYTES == framed[-1] // 8 // PAGE_BYTES
        except AssertionError as fault:
            fault.add_note(f"seed {seed}, bit {bit}")
            raise
        outcomes[outcome] += 1
        shutil.rmtree(copy)
    return outcomes


if __name__ == "__main__":
    given = options(__doc__, sample=0, rest=200, seed=1)
    write_ahead.FILE_BYTES = 16 * PAGE_BYTES
    for said, count in play(given.sample, given.rest, given.seed).most_common():
        print(f"{count:6} {said}")
