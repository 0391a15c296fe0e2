"""Check that lock traffic and a large tree evict no configuration from the history.

    python -m benchmarks history --locks 1000000 --megabytes 1000

One replica with the default `history_bytes_max` gets a configuration and 20 later versions
(releases) of it, then the tree, then the locks. A lock is the two writes that it costs the servers:
the create and the delete of an ephemeral znode. Then the releases are reverted, one after the
other.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

from benchmarks.ensemble import TICK_MS, connect
from benchmarks.load import LoadSession, close
from coord import client
from coord.base import jute
from coord.base.wire.numbers import CreateFlag, OpCode
from coord.base.wire.requests import CreateRequest, DeleteRequest
from tests.support.servers import CoordEnsemble

RELEASES = 20
AT_ONCE = 250
FILES = ("/shop/rate", "/shop/limit")


def take_locks(session: LoadSession, count: int) -> None:
    """Send the creates and deletes of at least `count` locks, in pipelined batches of 250."""
    frames = []
    for number in range(AT_ONCE):
        path = f"/locks/{os.urandom(16).hex()}__lock__{number:010}"
        create = CreateRequest(path, b"host:1234", tuple(client.OPEN_ACL), CreateFlag.EPHEMERAL)
        for opcode, request in ((OpCode.CREATE, create), (OpCode.DELETE, DeleteRequest(path, -1))):
            body = (1).to_bytes(4) + opcode.to_bytes(4) + jute.encode(request)
            frames.append(len(body).to_bytes(4) + body)
    with session.socket.makefile("rb") as replies:
        for _ in range(-(-count // AT_ONCE)):
            session.socket.sendall(b"".join(frames))
            for _ in frames:
                if replies.read(int.from_bytes(replies.read(4)))[12:16] != bytes(4):
                    sys.exit("the replica has refused a write")


def revertible(ensemble: CoordEnsemble, locks: int, megabytes: int, releases: int) -> int:
    """Publish versions of a configuration, add a tree and locks, and count restorable versions."""
    with client.blocking.connect(ensemble.hosts) as zk:
        zxids = []
        zk.put_many(dict.fromkeys(FILES, b""))
        for number in range(releases + 1):
            with zk.transaction() as release:
                for path in FILES:
                    release.set_data(path, b"%d" % number)
            zxids.append(zk.get(FILES[0]).stat.mzxid)
        zk.create("/locks")
        for number in range(10 * megabytes):
            zk.put(f"/bulk/{number}", os.urandom(100_000))
        [session] = connect(ensemble, 1)
        take_locks(session, locks)
        close([session])
        count = 0
        for number in reversed(range(releases)):
            words = f"history revert /shop -r -y --to {zxids[number]:#x} --hosts {ensemble.hosts}"
            command = [sys.executable, "-m", "coord", *words.split()]
            subprocess.run(command, check=False, stdout=subprocess.DEVNULL)
            count += all(zk.get(path, sync=True).data == b"%d" % number for path in FILES)
        return count


def main(arguments: Sequence[str]) -> int:
    """Run the benchmark."""
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks history",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--locks", type=int, default=1_000_000, metavar="N")
    parser.add_argument("--megabytes", type=int, default=1000, metavar="N", help="of the tree")
    options = parser.parse_args(arguments)
    began = time.monotonic()
    with (
        tempfile.TemporaryDirectory() as folder,
        CoordEnsemble(Path(folder), 1, tick_ms=TICK_MS, history=True) as ensemble,
    ):
        count = revertible(ensemble, options.locks, options.megabytes, RELEASES)
        size = sum(each.stat().st_size for each in Path(folder).glob("**/history/*"))
    seconds = time.monotonic() - began
    print(f"{count} of {RELEASES} releases came back; history {size >> 20} MiB; {seconds:.0f} s")
    return int(count < RELEASES)
