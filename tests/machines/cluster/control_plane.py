"""Starts the real programs: etcd, Kubernetes' control plane and CoreDNS."""

import json
import subprocess
from pathlib import Path

from tests.machines.cluster.api import ADDRESS, CERTIFICATE, KEY, SERVER
from tests.machines.cluster.cluster import Cluster
from tests.machines.cluster.standin.network import SERVICES

ETCD = "http://127.0.0.1:2379"
CREDENTIALS = f"""
# One self-signed certificate is the authority, every server's and every client's.
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 \\
    -subj /O=system:masters/CN=admin -addext subjectAltName=IP:{ADDRESS} \\
    -keyout {KEY} -out {CERTIFICATE}
kubectl config set-cluster test --server {SERVER} --certificate-authority {CERTIFICATE}
kubectl config set-credentials test --client-certificate {CERTIFICATE} --client-key {KEY}
kubectl config set-context test --cluster test --user test
kubectl config use-context test
"""
POD_SECURITY = {
    "apiVersion": "pod-security.admission.config.k8s.io/v1",
    "kind": "PodSecurityConfiguration",
    "defaults": {"enforce": "restricted", "warn": "restricted"},
}
ADMISSION = {
    "apiVersion": "apiserver.config.k8s.io/v1",
    "kind": "AdmissionConfiguration",
    "plugins": [{"name": "PodSecurity", "configuration": POD_SECURITY}],
}
# CoreDNS's configuration, with kubeadm's TTLs. Nothing is forwarded, so other names do not exist.
COREFILE = f"""
cluster.local in-addr.arpa {{
    bind {ADDRESS}
    kubernetes cluster.local in-addr.arpa {{
        kubeconfig kubeconfig test
        pods insecure
        ttl 30
    }}
    cache 30
    loadbalance
}}
. {{
    bind {ADDRESS}
    template ANY ANY {{
        rcode NXDOMAIN
    }}
}}
"""
APISERVER = (
    f"--etcd-servers={ETCD}",
    f"--bind-address={ADDRESS}",
    f"--advertise-address={ADDRESS}",
    f"--service-cluster-ip-range={SERVICES}",
    f"--tls-cert-file={CERTIFICATE}",
    f"--tls-private-key-file={KEY}",
    f"--client-ca-file={CERTIFICATE}",
    f"--service-account-issuer={SERVER}",
    f"--service-account-key-file={CERTIFICATE}",
    f"--service-account-signing-key-file={KEY}",
    f"--kubelet-client-certificate={CERTIFICATE}",
    f"--kubelet-client-key={KEY}",
    "--kubelet-preferred-address-types=InternalIP",
    "--authorization-mode=RBAC",
    "--admission-control-config-file=admission.json",
    # conda-forge's etcd 3.4 is too old for the watch cache's progress requests.
    "--watch-cache=false",
    # The WebSocket of `kubectl exec` then reaches the stand-in as it is, and not as SPDY.
    "--feature-gates=TranslateStreamCloseWebsocketRequests=false",
)
CONTROLLER = ("--kubeconfig=kubeconfig", "--leader-elect=false", "--secure-port=0")


def start(work: Path, name: str, *command: str | Path, **options) -> None:
    """Start a program that runs until the cluster's pid namespace ends."""
    with (work / f"{name}.log").open("wb") as log:
        streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
        subprocess.Popen(command, **{"cwd": work, **streams, **options})


def start_control_plane(cluster: Cluster) -> None:
    work = cluster.work
    cluster.run(CREDENTIALS, cwd=work)
    (work / "admission.json").write_text(json.dumps(ADMISSION))
    (work / "Corefile").write_text(COREFILE)
    urls = (f"--listen-client-urls={ETCD}", f"--advertise-client-urls={ETCD}")
    start(work, "etcd", "etcd", "--data-dir=/run/etcd", *urls)
    start(work, "apiserver", "kube-apiserver", *APISERVER)
    cluster.eventually("kubectl get --raw /readyz")
    keys = (f"--root-ca-file={CERTIFICATE}", f"--service-account-private-key-file={KEY}")
    plugins = "--flex-volume-plugin-dir=/run/flex"  # else it creates a folder in /usr/libexec
    start(work, "controllers", "kube-controller-manager", *CONTROLLER, *keys, plugins)
    start(work, "scheduler", "kube-scheduler", *CONTROLLER)
    start(work, "coredns", "coredns", "-conf", "Corefile")
