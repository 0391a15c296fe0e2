"""The program of the programmers' page: holds a lock, and prints each acknowledged write.

It ends with a traceback if it loses the lock. LOCK names the lock, and HANDLER=no leaves SIGTERM
unhandled.
"""

import os
import signal
import sys
import time
from itertools import count

from coord import client

if os.environ.get("HANDLER") != "no":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())

with client.blocking.connect() as zk:
    print("waits", flush=True)
    with zk.lock(os.environ.get("LOCK", "/shop/job")) as held:
        print("holds", flush=True)
        for number in count():
            held.check()
            zk.put(f"/shop/writes/{held.token}-{number}", b"")
            print("wrote", f"{held.token}-{number}", flush=True)
            time.sleep(0.1)
