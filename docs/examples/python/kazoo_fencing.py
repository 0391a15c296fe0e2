"""Reads a kazoo lock's fencing token, and writes only while the lock's znode exists.

It takes the servers from COORD_HOSTS.

Output:
    token 10832
    refused: []
"""

import os

from kazoo.client import KazooClient

zk = KazooClient(hosts=os.environ["COORD_HOSTS"])
zk.start()
zk.ensure_path("/report")
lock = zk.Lock("/locks/nightly", "host 7")
with lock:
    znode = f"{lock.path}/{lock.node}"
    print("token", zk.exists(znode).czxid)  # greater than that of every holder before
    both = zk.transaction()
    both.check(znode, 0)
    both.set_data("/report", b"done")
    refused = [each for each in both.commit() if isinstance(each, Exception)]
    print("refused:", refused)
zk.stop()
zk.close()
