"""A queue's worker, which stores its result and removes the entry in one transaction.

At SIGTERM the worker finishes its entry. It polls with `claim(timeout=1)`, because a cancellation
from outside can use up one of the entry's attempts.

Output:
    0 left
"""

import logging
import signal
import threading
import time

from coord import client

log = logging.getLogger(__name__)
stop = threading.Event()

with client.blocking.connect() as zk:
    zk.ensure_path("/results")
    queue = zk.queue("/thumbnails")
    queue.put(b"image-7")  # for this example
    # Only now: the calls above wait for the servers, and would ignore `stop`.
    signal.signal(signal.SIGTERM, lambda *_: stop.set())
    while not stop.is_set():
        try:
            with queue.claim(timeout=1) as claim, claim.finish() as both:
                both.create(f"/results/{claim.id}", b"small " + claim.data)
        except client.TimedOut:  # the queue is empty, or the servers are away
            pass
        except client.LockLost as error:
            log.warning("the entry is redelivered unless it was finished: %s", error)
        except client.ClientClosed:  # this client never recovers, so exit
            raise
        except Exception:
            log.exception("the attempt has failed")
            time.sleep(1)
        if not queue.size():  # for this example; without it the worker waits for more
            print("0 left")
            break
