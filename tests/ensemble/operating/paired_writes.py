"""A background load of two-znode transactions, to check that a copy of the tree is consistent."""

import threading
from contextlib import contextmanager

from tests.support.servers import kazoo


@contextmanager
def pairs(hosts):
    """During the block, keep writing a rising number to two znodes in one transaction.

    Yield the growing list of the acknowledged numbers.
    """
    acknowledged, is_over = [0], threading.Event()
    with kazoo(hosts) as client:
        client.create("/pair/one", b"0", makepath=True)
        client.create("/pair/two", b"0")
        client.create("/pair/mine", ephemeral=True)

        def write():
            while not is_over.is_set():
                transaction = client.transaction()
                for name in ("one", "two"):
                    transaction.set_data(f"/pair/{name}", b"%d" % len(acknowledged))
                transaction.commit()
                acknowledged.append(len(acknowledged))

        thread = threading.Thread(target=write)
        thread.start()
        try:
            yield acknowledged
        finally:
            is_over.set()
            thread.join()
        client.delete("/pair", recursive=True)
