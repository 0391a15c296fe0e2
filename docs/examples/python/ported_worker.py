"""kazoo_worker.py with coord's client. `held.client` writes only while the lock is held.

It takes the servers from COORD_HOSTS.

Output:
    ann step 0
    ann step 1
    ann step 2
"""

import os

import attrs

from coord import client


@attrs.frozen
class Settings:
    size: int


def run(hosts: str, name: str) -> None:
    with client.blocking.connect(hosts) as zk, zk.member("/workers", name=name):
        zk.put("/settings", b'{"size": 3}')
        settings = zk.typed("/settings", Settings)
        with zk.lock("/locks/resize", name.encode()) as held:
            for step in range(settings.get().value.size):
                held.client.set("/settings", b'{"size": 3}')
                print(name, "step", step)


run(os.environ["COORD_HOSTS"], "ann")
