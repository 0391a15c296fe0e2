"""Registers the nodes, and hands them the pods that the scheduler has placed."""

import itertools
import time

from tests.machines.cluster.api import ADDRESS, now
from tests.machines.cluster.cluster import CLIENTS_NODE, NODES
from tests.machines.cluster.standin import network
from tests.machines.cluster.standin.disks import Disks
from tests.machines.cluster.standin.pod import Pod
from tests.machines.cluster.standin.world import World, spawn

PORT = 10250
NUMBERS = {node: number for number, node in enumerate((*NODES, CLIENTS_NODE), 1)}
HEARTBEAT_S = 10
ROOM = {"cpu": "8", "memory": "32Gi", "ephemeral-storage": "100Gi", "pods": "110"}


class Nodes:
    def __init__(self, world: World, disks: Disks) -> None:
        self._world, self._disks = world, disks
        self._pods: dict[str, Pod] = {}
        """The pods on all nodes, by their uid."""
        self._count = itertools.count()
        for node, number in NUMBERS.items():
            network.add_node(node, number)
            labels = {"kubernetes.io/hostname": node, "kubernetes.io/os": "linux"}
            taints = [{"key": node, "effect": "NoSchedule"}] if node == CLIENTS_NODE else []
            item = {"metadata": {"name": node, "labels": labels}, "spec": {"taints": taints}}
            world.write("POST", "nodes", item)

    def find(self, namespace: str, name: str) -> Pod | None:
        item = self._world.pods.get(namespace, name)
        return item and self._pods.get(item["metadata"]["uid"])

    def follow_pods(self) -> None:
        placed = {
            x["metadata"]["uid"]: x for x in self._world.pods.all() if "nodeName" in x["spec"]
        }
        for uid in self._pods.keys() - placed.keys():
            self._pods.pop(uid).delete(0)
        for uid, item in placed.items():
            if uid not in self._pods:
                address = network.pod_address(NUMBERS[item["spec"]["nodeName"]], next(self._count))
                self._pods[uid] = Pod(self._world, self._disks, item, address)
                spawn(self._pods[uid].live)
            if "deletionTimestamp" in item["metadata"]:
                self._pods[uid].delete(item["metadata"]["deletionGracePeriodSeconds"])

    def keep_reporting(self) -> None:
        while True:
            status = {
                "capacity": ROOM,
                "allocatable": ROOM,
                "addresses": [{"type": "InternalIP", "address": ADDRESS}],
                "daemonEndpoints": {"kubeletEndpoint": {"Port": PORT}},
                "conditions": [{"type": "Ready", "status": "True", "lastHeartbeatTime": now()}],
            }
            for node in itertools.filterfalse(network.is_silent, NUMBERS):
                self._world.write("PATCH", f"nodes/{node}/status", {"status": status})
            time.sleep(HEARTBEAT_S)
