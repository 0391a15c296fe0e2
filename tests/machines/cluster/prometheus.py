"""A real Prometheus in a pod, with the shipped alerts and an adapted scrape configuration."""

import json
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from urllib.parse import urlencode, urlsplit

import yaml

from tests.machines.cluster.api import CERTIFICATE, SERVER
from tests.machines.cluster.cluster import Cluster
from tests.machines.cluster.holders import PATIENCE_S, RESTRICTED
from tests.support.pages import DEPLOYMENT

KUBECTL = "kubectl --namespace monitoring"
FILES = "/var/run/secrets/kubernetes.io/serviceaccount"
"""The service account's folder in the Prometheus pod.

The stand-in for the kubelet mounts no token, so one Secret puts the token and all other files here.
"""


class Prometheus:
    def __init__(self, address: str) -> None:
        self._address = address

    def expect(self, query: str, label: str, wanted: list[str]) -> None:
        """Wait until the series that a query returns have exactly these values of a label."""
        end, found = time.monotonic() + PATIENCE_S, None
        while time.monotonic() < end:
            with suppress(OSError):
                series = self._get(f"query?{urlencode({'query': query})}")["result"]
                found = sorted(each["metric"][label] for each in series)
            if found == sorted(wanted):
                return
            time.sleep(1)
        errors = [each["lastError"] for each in self._get("targets")["activeTargets"]]
        raise AssertionError(f"{query} gives {found}, not {wanted}. The scrapes' errors: {errors}")

    def _get(self, path: str) -> dict:
        url = f"http://{self._address}:9090/api/v1/{path}"
        with urllib.request.urlopen(url, timeout=60) as response:
            return json.load(response)["data"]


@contextmanager
def prometheus_for(cluster: Cluster, namespace: str, *, is_secure: bool) -> Iterator[Prometheus]:
    """Run Prometheus for a namespace, with a role that may only list and watch its pods."""
    configuration = _configuration(namespace, is_secure=is_secure)
    (cluster.home / "prometheus.yaml").write_text(yaml.safe_dump(configuration))
    files = ["prometheus.yaml", f"{DEPLOYMENT}/alerts.yaml", f"ca.crt={cluster.work / CERTIFICATE}"]
    if is_secure:
        files.append("coord-ensemble/http-authority.pem")
    cluster.run(f"""
        kubectl create namespace monitoring
        {KUBECTL} wait serviceaccount/default --for create
        kubectl -n {namespace} create role prometheus --verb list,watch --resource pods
        kubectl -n {namespace} create rolebinding prometheus --role prometheus \\
            --serviceaccount monitoring:default
        {KUBECTL} create secret generic prometheus --from-file {",".join(files)} \\
            --from-literal token=$({KUBECTL} create token default)
    """)
    cluster.api("POST", "namespaces/monitoring/pods", _pod())
    cluster.run(f"{KUBECTL} wait pod/prometheus --for condition=Ready --timeout {PATIENCE_S}s")
    yield Prometheus(cluster.api("GET", "namespaces/monitoring/pods/prometheus")["status"]["podIP"])
    cluster.run(f"{KUBECTL} delete pod prometheus --now; kubectl delete namespace monitoring")


def _configuration(namespace: str, *, is_secure: bool) -> dict:
    """Return the shipped prometheus.yaml, adapted to `namespace` as its comments advise.

    The result also has short scrape and evaluation intervals, and TLS and the label for backups
    only if `is_secure`.
    """
    text = (DEPLOYMENT / "kubernetes/prometheus.yaml").read_text()
    text = text.replace("[coord]", f"[{namespace}]").replace(".coord.svc", f".{namespace}.svc")
    configuration = yaml.safe_load(text)
    if not is_secure:
        replicas, gateways = configuration["scrape_configs"]
        replicas["relabel_configs"].remove({"target_label": "backup", "replacement": "followed"})
        del gateways["scheme"], gateways["tls_config"]
    return {**configuration, "global": {"scrape_interval": "3s", "evaluation_interval": "1s"}}


def _pod() -> dict:
    server = urlsplit(SERVER)
    container = {
        "name": "prometheus",
        "image": "prometheus",
        "command": ["prometheus"],
        "args": [f"--config.file={FILES}/prometheus.yaml", "--storage.tsdb.path=/tmp/series"],
        "env": [
            {"name": "KUBERNETES_SERVICE_HOST", "value": server.hostname},
            {"name": "KUBERNETES_SERVICE_PORT", "value": str(server.port)},
        ],
        "volumeMounts": [{"name": "files", "mountPath": FILES}],
        "securityContext": RESTRICTED,
    }
    volumes = [{"name": "files", "secret": {"secretName": "prometheus"}}]
    spec = {"containers": [container], "volumes": volumes, "automountServiceAccountToken": False}
    return {"metadata": {"name": "prometheus"}, "spec": spec}
