"""Pods that hold locks while a scenario causes faults: one pod for each way to reach coord."""

import json
import time
import urllib.request
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import attrs

from tests.machines.cluster.cluster import CLIENTS_NODE, Cluster

ADVISED, HTTP = "advised", "http"
ADVISED_COUNT, OTHER_COUNT = 15, 6
PORT = 8000
PROGRAM = Path(__file__).with_name("holding.py").read_text()
PATIENCE_S = 180
RESTRICTED = {
    "runAsNonRoot": True,
    "runAsUser": 1234,
    "allowPrivilegeEscalation": False,
    "capabilities": {"drop": ["ALL"]},
    "seccompProfile": {"type": "RuntimeDefault"},
}


@attrs.frozen
class Access:
    """The addresses and credentials with which the lock-holding pods reach an ensemble."""

    advised: str
    """The hosts string that the manual advises. A lock lost through it fails the scenario."""
    others: dict[str, str] = attrs.Factory(dict)
    """Further hosts strings, each by a short name. Locks lost through them are only counted."""
    authority: tuple[str, str] | None = None
    """For TLS: a Secret in the ensemble's namespace, and its key with the CA's certificate."""
    login: str | None = None
    """The holders' login, in the format of COORD_AUTH."""
    path: str = "/held"
    """The locks are below this znode."""
    gateway: str | None = None
    """The gateway's URL, for holders that use HTTP. A lock lost through it fails the scenario."""
    gateway_authority: str | None = None
    """For HTTPS: the text of the CA's certificate."""


class Holders:
    def __init__(self, addresses: dict[str, str]) -> None:
        self.addresses = addresses
        """The IP address of each holders' pod, by its way to reach coord, such as "advised"."""
        self._first = self._last = self._confirmed()

    def settle(self) -> dict[str, int]:
        """Wait until every holder has its lock; return each pod's losses since the last call."""
        before, self._last = self._last, self._confirmed()
        return {kind: _losses(self._last[kind]) - _losses(before[kind]) for kind in before}

    def judge(self) -> str:
        """Assert that no lock was lost by clients of the manual's recommended address or of HTTP.

        Return a summary of the losses of all holders.
        """
        self.settle()
        counts = ", ".join(
            f"{len(states)} holders ({kind}) lost {_losses(states)} locks"
            for kind, states in self._last.items()
        )
        for kind in self._last.keys() & {ADVISED, HTTP}:
            reasons = [loss for state in self._last[kind] for loss in state["losses"]]
            assert not reasons, "\n".join([counts, *sorted(reasons)[:5]])
            assert self._last[kind] == self._first[kind], "a token has changed without a loss"
        return counts

    def _confirmed(self) -> dict[str, list[dict]]:
        end, reports = time.monotonic() + PATIENCE_S, None
        while time.monotonic() < end:
            with suppress(OSError):
                reports = {kind: _report(address) for kind, address in self.addresses.items()}
                if all(state["token"] for states in reports.values() for state in states):
                    return reports
            time.sleep(1)
        raise AssertionError(f"not all holders have a lock after {PATIENCE_S} s: {reports}")


@contextmanager
def holders_in(cluster: Cluster, namespace: str, access: Access) -> Iterator[Holders]:
    """Start the lock-holding pods, and enter the block once every holder has its lock."""
    hosts = {ADVISED: access.advised, **access.others}
    if access.gateway:
        hosts[HTTP] = access.gateway
    pods = {kind: _pod(kind, hosts[kind], access) for kind in hosts}
    names = {kind: pod["metadata"]["name"] for kind, pod in pods.items()}
    listed = f"--namespace {namespace} pod {' '.join(names.values())}"
    try:
        for pod in pods.values():
            cluster.api("POST", f"namespaces/{namespace}/pods", pod)
        cluster.run(f"kubectl wait {listed} --for=condition=Ready --timeout={PATIENCE_S}s")
        addresses = {
            kind: cluster.api("GET", f"namespaces/{namespace}/pods/{name}")["status"]["podIP"]
            for kind, name in names.items()
        }
        yield Holders(addresses)
    finally:
        cluster.run(f"kubectl delete {listed} --now --ignore-not-found")


def _pod(kind: str, hosts: str, access: Access) -> dict:
    # A new path each time, because the sessions of earlier holders outlive their pods.
    name = f"holders-{kind}-{uuid.uuid4().hex[:6]}"
    count = ADVISED_COUNT if kind == ADVISED else OTHER_COUNT
    variables, volumes, mounts = {"GATEWAY_URL" if kind == HTTP else "COORD_HOSTS": hosts}, [], []
    if access.gateway_authority:
        variables["GATEWAY_AUTHORITY"] = access.gateway_authority
    if access.login:
        variables["COORD_AUTH"] = access.login
    if access.authority:
        secret, key = access.authority
        items = [{"key": key, "path": "ca.crt"}]
        volumes = [{"name": "authority", "secret": {"secretName": secret, "items": items}}]
        mounts = [{"name": "authority", "mountPath": "/etc/authority"}]
        variables["COORD_TLS_CA"] = "/etc/authority/ca.crt"
    container = {
        "name": "holders",
        "image": "coord:latest",
        "command": ["python", "-c", PROGRAM, str(PORT), f"{access.path}/{name}", str(count)],
        "env": [{"name": name, "value": value} for name, value in variables.items()],
        "volumeMounts": mounts,
        "securityContext": RESTRICTED,
    }
    spec = {
        "containers": [container],
        "volumes": volumes,
        "restartPolicy": "Never",  # a restart would forget the losses
        "nodeSelector": {"kubernetes.io/hostname": CLIENTS_NODE},
        "tolerations": [{"key": CLIENTS_NODE, "operator": "Exists"}],
    }
    return {"metadata": {"name": name}, "spec": spec}


def _report(address: str) -> list[dict]:
    with urllib.request.urlopen(f"http://{address}:{PORT}", timeout=60) as response:
        return json.load(response)


def _losses(states: list[dict]) -> int:
    return sum(len(state["losses"]) for state in states)
