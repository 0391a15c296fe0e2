"""A worker with threads that logs when each shard's work begins and ends.

    python -m tests.ensemble.library.sharded_worker HOSTS PATH SHARDS SESSION_SECONDS LOG

Each line of the log has a word, the shard, the token, the pid, and a time of the monotonic clock.
`begin` and `end` surround the work. `valid` gives the time until which the client guarantees that
it holds the shard.
"""

import os
import signal
import sys
import threading
import time
from contextlib import suppress

from coord import client


def main(hosts: str, path: str, shards: str, session_seconds: str, log: str) -> None:
    lines = os.open(log, os.O_WRONLY | os.O_APPEND)

    def note(word: str, shard: client.blocking.Shard, at: float) -> None:
        os.write(lines, f"{word} {shard.name} {shard.token} {os.getpid()} {at}\n".encode())

    def vouch(shard: client.blocking.Shard) -> None:
        now = time.monotonic()
        if left := shard.seconds_left():
            note("valid", shard, now + left)

    def work(shard: client.blocking.Shard) -> None:
        note("begin", shard, time.monotonic())
        with suppress(client.LockLost):
            vouch(shard)
            while not shard.wait_stopping(1):
                vouch(shard)
        note("end", shard, time.monotonic())

    stop = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stop.set())
    with client.blocking.connect(hosts, session_timeout=float(session_seconds)) as zk:
        zk.run_shards(path, int(shards), work, stop=stop, restart=None)


if __name__ == "__main__":
    main(*sys.argv[1:])
