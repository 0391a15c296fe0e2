"""Lets only two shards compute at a time, so that the client's thread can send its pings.

Keep the batches short: a shard cannot be handed over while its thread waits for the semaphore.

Output:
    shard 7 has computed 4999950000
"""

import signal
import threading

from coord import client

stop = threading.Event()
computing = threading.Semaphore(2)


def work(shard: client.blocking.Shard) -> None:
    while not shard.stopping:
        with computing:
            if shard.stopping:  # the shard may have moved during the wait
                return
            total = sum(range(100_000))  # one batch
        if shard.name == "7":  # for this example
            print("shard 7 has computed", total)
            stop.set()
        shard.wait_stopping(1)  # outside the semaphore, so that other shards get their turn


signal.signal(signal.SIGTERM, lambda *_: stop.set())
with client.blocking.connect(wait=False) as zk:
    zk.run_shards("/workers/reports", 64, work, stop=stop)
