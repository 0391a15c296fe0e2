"""Drains and silences the Kubernetes nodes of replicas and gateways, while clients hold locks.

All packets from and to the pods of a silent node are dropped.
"""

import json
import socket
import time
from concurrent.futures import ThreadPoolExecutor

from tests.machines.cluster.cluster import Cluster
from tests.machines.cluster.holders import ADVISED, Access, Holders, holders_in
from tests.machines.cluster.standin.probes import http_get

CLIENT_PORT = 2181
SILENCE_S = 11
"""How long a node's packets are dropped.

That is longer than the default session timeout, and too short for Kubernetes to notice.
"""
RECOVERY_S = 15
"""The time that a replica gets to reconnect to both others after its node was cut off.

If the next node were cut off earlier, two replicas would be out at once.
"""
ESTABLISHED = "01"


def drains(cluster: Cluster, namespace: str, access: Access, rounds: int = 10) -> str:
    """In each round, drain all replicas' nodes in turn, as fast as the disruption budget allows."""
    replicas = Replicas(cluster, namespace)
    with holders_in(cluster, namespace, access) as holders:
        for number in range(1, rounds + 1):
            before, began = replicas.ready(), time.monotonic()
            for pod in before:
                replicas.drain(pod["spec"]["nodeName"])
            seconds = time.monotonic() - began
            kept = {_address(pod) for pod in before} & {_address(pod) for pod in replicas.ready()}
            assert not kept, f"the drains have not replaced the pods at {kept}"
            lost = holders.settle()
            print(f"round {number}: drained in {seconds:.0f} s; locks lost: {lost}", flush=True)
        return f"in {rounds} rounds of drains, {holders.judge()}"


def gateway_drains(cluster: Cluster, namespace: str, access: Access, rounds: int) -> str:
    """In each round, drain the nodes of all gateways at once, with all other pods on them."""
    replicas = Replicas(cluster, namespace)
    with holders_in(cluster, namespace, access) as holders:
        for number in range(1, rounds + 1):
            cluster.run(f"kubectl --namespace {namespace} rollout status deployment/coord-http")
            path = f"namespaces/{namespace}/pods?labelSelector=app=coord-http"
            nodes = {pod["spec"]["nodeName"] for pod in cluster.api("GET", path)["items"]}
            said = _drain_at_once(cluster, nodes)
            assert 'error when evicting pods/"coord-http' in said, f"no gateway has waited:\n{said}"
            replicas.ready()
            print(f"round {number}: locks lost: {holders.settle()}", flush=True)
        return f"in {rounds} rounds of drains, {holders.judge()}"


def _drain_at_once(cluster: Cluster, nodes: set[str]) -> str:
    commands = [f"kubectl drain {node} --delete-emptydir-data --timeout 4m" for node in nodes]
    cluster.run(f"kubectl cordon {' '.join(nodes)}")
    try:
        with ThreadPoolExecutor() as threads:
            return "".join(threads.map(cluster.run, commands))
    finally:
        cluster.run(f"kubectl uncordon {' '.join(nodes)}")


def silent_nodes(cluster: Cluster, namespace: str, access: Access, rounds: int = 5) -> str:
    """In each round, drop all packets of a node whose replica has lock holders connected."""
    replicas = Replicas(cluster, namespace)
    leaders = connections = 0
    with holders_in(cluster, namespace, access) as holders:
        for number in range(1, rounds + 1):
            pod, count = _victim(replicas, holders, prefers_leader=not leaders or number % 2 == 1)
            mode = _mode(pod)
            _silence(cluster, replicas, pod)
            leaders, connections = leaders + (mode == "leader"), connections + count
            time.sleep(RECOVERY_S)
            replicas.ready()
            what = f"{pod['metadata']['name']}, {mode}, with {count} advised connections"
            print(f"silence {number}: {what}; locks lost: {holders.settle()}", flush=True)
        counts = holders.judge()
    assert leaders, "the leader was never silent, because no holder was connected to it"
    return f"at {rounds} silent nodes ({leaders} leaders, {connections} connections), {counts}"


class Replicas:
    def __init__(self, cluster: Cluster, namespace: str) -> None:
        self._cluster, self._namespace = cluster, namespace
        path = f"/apis/apps/v1/namespaces/{namespace}/statefulsets/coord"
        spec = cluster.api("GET", path)["spec"]
        self._count = spec["replicas"]
        self._selector = ",".join(map("=".join, spec["selector"]["matchLabels"].items()))
        self.ready()

    def pods(self) -> list[dict]:
        path = f"namespaces/{self._namespace}/pods?labelSelector={self._selector}"
        return self._cluster.api("GET", path)["items"]

    def ready(self) -> list[dict]:
        """Wait until all replicas are ready, and return their pods."""
        for _ in range(300):
            pods = self.pods()
            if len(pods) == self._count and all(map(_is_ready, pods)):
                return pods
            time.sleep(1)
        raise AssertionError(f"the replicas in {self._namespace} are not ready after 5 minutes")

    def drain(self, node: str) -> None:
        """Evict only the replica from a node, so that the drain does not wait for other pods."""
        self._cluster.run(f"""
            trap 'kubectl uncordon {node}' EXIT
            kubectl drain {node} --delete-emptydir-data --pod-selector {self._selector} --timeout 4m
        """)

    def connections(self, pod: dict, source: str) -> int:
        """Count a replica's open client connections from `source`, in the pod's /proc/net/tcp."""
        table = self._cluster.run(
            f"kubectl exec --namespace {self._namespace} {pod['metadata']['name']}"
            " -- cat /proc/net/tcp /proc/net/tcp6"
        )
        remote = socket.inet_aton(source)[::-1].hex().upper()
        rows = [line.split()[1:4] for line in table.splitlines()]
        return sum(
            near.endswith(f":{CLIENT_PORT:04X}") and f"{remote}:" in far and state == ESTABLISHED
            for near, far, state in rows
        )


def _victim(replicas: Replicas, holders: Holders, *, prefers_leader: bool) -> tuple[dict, int]:
    """Choose a replica to cut off; return its pod and how many connections lock holders have to it.

    Only holders that use the hosts string that the manual advises (`Access.advised`) count. Among
    the replicas with such a connection, prefer the leader if `prefers_leader`, otherwise a
    follower, and then the one with the most connections.
    """
    counted = [(x, replicas.connections(x, holders.addresses[ADVISED])) for x in replicas.ready()]
    used = [(pod, count) for pod, count in counted if count]
    assert used, "no replica has a connection from the holders at the advised address"
    return max(used, key=lambda x: ((_mode(x[0]) == "leader") == prefers_leader, x[1]))


def _silence(cluster: Cluster, replicas: Replicas, pod: dict) -> None:
    with cluster.silent(pod["spec"]["nodeName"]):
        try:
            socket.create_connection((_address(pod), CLIENT_PORT), SILENCE_S).close()
        except TimeoutError:
            pass
        else:
            raise AssertionError(f"{pod['metadata']['name']} answers on a silent node")
        (same,) = (each for each in replicas.pods() if _address(each) == _address(pod))
        assert _is_ready(same), "Kubernetes has noticed the silence, so the Service avoided the pod"


def _mode(pod: dict) -> str:
    """Return `leader` or `follower`, from the page that the readiness probe reads."""
    (container,) = pod["spec"]["containers"]
    _, body = http_get(_address(pod), container, container["readinessProbe"]["httpGet"], 10)
    return json.loads(body)["mode"]


def _address(pod: dict) -> str | None:
    return pod["status"].get("podIP")


def _is_ready(pod: dict) -> bool:
    conditions = {each["type"]: each["status"] for each in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]
