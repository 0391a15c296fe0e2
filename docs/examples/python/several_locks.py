"""Upgrades a read lock, and then takes several locks at once.

Output:
    /accounts/3 /accounts/7
"""

from coord import client

with client.blocking.connect() as zk:
    with zk.read_lock("/table") as reading:  # beside other readers
        with reading.upgrade():  # alone, and no writer came in between
            zk.counter("/rewrites").add(1)
    with zk.lock_all(["/accounts/7", "/accounts/3"]) as (three, seven):
        print(three.path, seven.path)
