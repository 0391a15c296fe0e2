"""A worker with kazoo, which tracks its session and its lock. ported_worker.py is its port.

It takes the servers from COORD_HOSTS.

Output:
    ann step 0
    ann step 1
    ann step 2
"""

import json
import os
import threading

from kazoo.client import KazooClient, KazooState
from kazoo.exceptions import NodeExistsError


class Worker:
    def __init__(self, hosts: str, name: str) -> None:
        self.zk = KazooClient(hosts=hosts)
        self.name = name
        self.settings: dict[str, int] = {}
        self.may_work = threading.Event()
        self.must_register = threading.Event()

    def on_state(self, state: str) -> None:
        if state == KazooState.CONNECTED:
            self.may_work.set()
        else:
            self.may_work.clear()
        if state == KazooState.LOST:
            self.must_register.set()

    def register(self) -> None:
        self.zk.ensure_path("/workers")
        try:
            self.zk.create(f"/workers/{self.name}", ephemeral=True)
        except NodeExistsError:
            pass  # of the session before: gone in some seconds, and we with it
        self.must_register.clear()

    def on_settings(self, data: bytes | None, stat: object) -> None:
        if data:
            self.settings = json.loads(data)

    def run(self) -> None:
        self.zk.add_listener(self.on_state)
        self.zk.start()
        self.register()
        self.zk.ensure_path("/settings")
        self.zk.set("/settings", b'{"size": 3}')
        self.zk.DataWatch("/settings", self.on_settings)
        with self.zk.Lock("/locks/resize", self.name):
            for step in range(self.settings["size"]):
                if not self.may_work.is_set():
                    raise RuntimeError("the lock may be lost")
                if self.must_register.is_set():
                    self.register()
                self.zk.retry(self.zk.set, "/settings", b'{"size": 3}')
                print(self.name, "step", step)
        self.zk.stop()
        self.zk.close()


Worker(os.environ["COORD_HOSTS"], "ann").run()
