"""Tests `standin`, the substitute for the kubelet and the network that page.py relies on.

Run this scenario after changing `standin`.
"""

import json
import os
from collections.abc import Iterator
from contextlib import contextmanager

from tests.machines.cluster.cluster import NODES, Cluster
from tests.machines.cluster.holders import RESTRICTED

SERVER = "echo $HOSTNAME >/tmp/name; exec python -u -m http.server --directory /tmp 8000"
TLS_SERVER = """
cd /tmp
openssl req -x509 -newkey ed25519 -nodes -subj /CN=web -keyout server.pem -out server.pem
openssl s_server -www -accept 8443 & echo $! >pid
wait
"""
FETCH = "kubectl exec {} -- curl --silent --fail --max-time 2 {}/name"
REFUSED, TIMED_OUT = 7, 28
"""curl's exit statuses."""


@contextmanager
def namespace(cluster: Cluster, name: str) -> Iterator[None]:
    """Run the block in a new Kubernetes namespace, which is kept for inspection after a failure."""
    cluster.run(
        f"kubectl create namespace {name}; kubectl config set-context test --namespace {name}"
    )
    cluster.eventually("kubectl get serviceaccount default")
    yield
    cluster.run("kubectl delete pods,jobs --all --now")
    cluster.run("kubectl config set-context test --namespace default")
    cluster.run(f"kubectl delete namespace {name} --wait=false")


def container(script: str, **more) -> dict:
    usual = {"name": "main", "image": "coord", "securityContext": RESTRICTED}
    return {**usual, "command": ["sh", "-c", script], **more}


def create(cluster: Cluster, kind: str, name: str, spec: dict, version: str = "v1") -> None:
    metadata = {"name": name, "labels": {"name": name}}
    item = {"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec}
    cluster.run(f"kubectl create --filename - <<'END'\n{json.dumps(item)}\nEND")


def start(cluster: Cluster, name: str, main: dict, **spec) -> None:
    create(cluster, "Pod", name, {"containers": [main], **spec})


def await_pod(cluster: Cluster, name: str, field: str, value: str) -> None:
    cluster.run(
        f"kubectl wait pod/{name} --for=jsonpath='{{.status.{field}}}'={value} --timeout=2m"
    )


def await_ready(cluster: Cluster, *names: str) -> None:
    cluster.run(f"kubectl wait pod {' '.join(names)} --for=condition=Ready --timeout=2m")


def isolation(cluster: Cluster) -> None:
    assert "unreachable" in cluster.sh("ip route get 192.0.2.1").output
    assert cluster.run("ip route show default") == ""
    with namespace(cluster, "isolation"):
        assert (
            'violates PodSecurity "restricted' in cluster.sh("kubectl run x --image coord").output
        )
        start(cluster, "unknown", container("true", image="coord:unknown"))
        await_pod(
            cluster, "unknown", "containerStatuses[0].state.waiting.reason", "ImagePullBackOff"
        )
        start(cluster, "old", container("coord --version", image="coord:released"))
        cluster.eventually("kubectl logs old | grep -F 0.18")


def streams(cluster: Cluster) -> None:
    with namespace(cluster, "streams"):
        start(cluster, "idle", container("echo one; echo two >/dev/stderr; exec sleep 600"))
        await_ready(cluster, "idle")
        (cluster.home / "noise").write_bytes(os.urandom(5 << 20))
        cluster.run("kubectl exec --stdin idle -- cat <noise | cmp - noise")
        cluster.run("kubectl exec --stdin idle -- true <noise")
        both = "kubectl exec idle -- sh -c 'echo out; echo err >&2; exit 3'"
        assert cluster.sh(f"{both} 2>/dev/null") == ("out\n", 3)
        assert cluster.sh(f"{both} >/dev/null").output.startswith("err\n")
        status = cluster.run("kubectl exec idle -- cat /proc/1/status")
        assert all(x in status for x in ("Name:\tsleep", "Uid:\t1234", f"CapBnd:\t{0:016}")), status
        assert cluster.run("kubectl logs idle; kubectl logs idle --tail 1") == "one\ntwo\ntwo\n"


def restarts(cluster: Cluster) -> None:
    with namespace(cluster, "restarts"):
        shared = {"volumeMounts": [{"name": "shared", "mountPath": "/shared"}]}
        volumes = [{"name": "shared", "emptyDir": {}}]
        third_time = "echo x >>/shared/tries; wc -l </shared/tries | tee /dev/fd/2 | grep -q 3"
        spec = {
            "initContainers": [container("echo x >/shared/tries", name="first", **shared)],
            "containers": [container(third_time, **shared)],
            "volumes": volumes,
            "restartPolicy": "OnFailure",
        }
        create(cluster, "Job", "job", {"template": {"spec": spec}}, "batch/v1")
        cluster.run("kubectl wait job/job --for=condition=Complete --timeout=2m")
        assert (
            cluster.run("kubectl logs job/job -c main; kubectl logs job/job -c main -p") == "3\n2\n"
        )

        probe = {"httpGet": {"port": 1}, "periodSeconds": 1}
        hook = {"preStop": {"exec": {"command": ["sh", "-c", "echo hook >>/shared/said"]}}}
        script = "cat /shared/said; trap 'echo term >>/shared/said' TERM; while :; do sleep 1; done"
        hung = container(script, livenessProbe=probe, lifecycle=hook, **shared)
        start(cluster, "hung", hung, volumes=volumes, terminationGracePeriodSeconds=3)
        await_pod(cluster, "hung", "containerStatuses[0].lastState.terminated.exitCode", "137")
        cluster.eventually("kubectl logs hung | xargs | grep '^hook term'")


def probes(cluster: Cluster) -> None:
    with namespace(cluster, "probes"):
        probe = {"httpGet": {"port": "web", "scheme": "HTTPS"}, "periodSeconds": 1}
        ports = [{"name": "web", "containerPort": 8443}]
        start(cluster, "web", container(TLS_SERVER, ports=ports, readinessProbe=probe))
        await_ready(cluster, "web")
        cluster.run("kubectl exec web -- sh -c 'kill -STOP $(cat /tmp/pid)'")
        cluster.run("kubectl wait pod/web --for=condition=Ready=false --timeout=1m")


def secrets(cluster: Cluster) -> None:
    with namespace(cluster, "secrets"):
        source = {"secretName": "late", "defaultMode": 0o400, "items": [{"key": "a", "path": "b"}]}
        main = container(
            "echo '$(C) $$(C)' $a; exec sleep 600",
            envFrom=[{"secretRef": {"name": "late"}}],
            env=[
                {"name": "B", "valueFrom": {"secretKeyRef": {"name": "late", "key": "a"}}},
                {"name": "C", "value": "<$(B)>"},
            ],
            volumeMounts=[{"name": "late", "mountPath": "/late"}],
        )
        volumes = [{"name": "late", "secret": source}]
        start(cluster, "reader", main, volumes=volumes, securityContext={"fsGroup": 77})
        cluster.eventually("kubectl get pod reader --output yaml | grep 'lacks .*secret late'")
        write = "kubectl create secret generic late --dry-run=client -o yaml --from-literal a="
        cluster.run(f"{write}1 | kubectl apply --filename -")
        cluster.eventually("kubectl logs reader | grep -Fx '<1> $(C) 1'")
        assert cluster.run("kubectl exec reader -- stat -Lc '%a %g' /late/b") == "440 77\n"
        assert "Read-only" in cluster.sh("kubectl exec reader -- touch /late/c").output
        cluster.run(f"{write}2 | kubectl apply --filename -")
        cluster.eventually("kubectl exec reader -- grep 2 /late/b")


def disks(cluster: Cluster) -> None:
    with namespace(cluster, "disks"):
        wish = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
        create(cluster, "PersistentVolumeClaim", "disk", wish)
        mounts = [{"name": "disk", "mountPath": "/disk"}]
        main = container("hostname >>/disk/users; exec sleep 600", volumeMounts=mounts)
        spec = {
            "volumes": [{"name": "disk", "persistentVolumeClaim": {"claimName": "disk"}}],
            "securityContext": {"fsGroup": 77},
        }
        start(cluster, "first", main, nodeSelector={"kubernetes.io/hostname": NODES[0]}, **spec)
        await_ready(cluster, "first")
        start(cluster, "second", main, nodeSelector={"kubernetes.io/hostname": NODES[1]}, **spec)
        cluster.eventually("kubectl get pod second --output yaml | grep Multi-Attach")
        cluster.run("kubectl delete pod first --now")
        cluster.eventually("kubectl exec second -- cat /disk/users | xargs | grep 'first second'")
        name = cluster.run("kubectl get pvc disk --output jsonpath={.spec.volumeName}")
        cluster.run("kubectl delete pod/second pvc/disk --now")
        cluster.eventually(f"! kubectl get pv {name} && ! test -e {cluster.work}/disks/{name}")


def services(cluster: Cluster) -> None:
    with namespace(cluster, "services"):
        ports = [{"port": 80, "targetPort": 8000}]
        create(cluster, "Service", "web", {"selector": {"name": "web"}, "ports": ports})
        start(cluster, "user", container("exec sleep 600"))
        await_ready(cluster, "user")
        cluster.eventually(f"{FETCH.format('user', 'web')} || test $? = {REFUSED}")
        start(cluster, "web", container(SERVER, readinessProbe={"tcpSocket": {"port": 8000}}))
        cluster.eventually(FETCH.format("user", "web"))
        address = cluster.run("kubectl get pod user --output jsonpath={.status.podIP}")
        assert f"{address} - -" in cluster.run("kubectl logs web")
        assert cluster.run(FETCH.format("web", "web.services.svc")) == "web\n"
        assert cluster.sh(FETCH.format("user", "web:8000")).status == TIMED_OUT

        ingress = [{"from": [{"podSelector": {"matchLabels": {"may": "enter"}}}]}]
        policy = {"podSelector": {"matchLabels": {"name": "web"}}, "ingress": ingress}
        create(cluster, "NetworkPolicy", "web", policy, "networking.k8s.io/v1")
        cluster.eventually(f"{FETCH.format('user', 'web')} && false || test $? = {TIMED_OUT}")
        cluster.run("kubectl label pod user may=enter")
        cluster.eventually(FETCH.format("user", "web"))


def silence(cluster: Cluster) -> None:
    """Check that a connection which a Service routes to an unreachable pod hangs.

    Its retransmitted SYNs must go to the same pod, as they do behind kube-proxy.
    """
    with namespace(cluster, "silence"):
        create(cluster, "Service", "web", {"selector": {"web": "yes"}, "ports": [{"port": 8000}]})
        for name, node in zip(("user", "alive", "dead"), NODES, strict=False):
            start(cluster, name, container(SERVER), nodeSelector={"kubernetes.io/hostname": node})
        cluster.run("kubectl label pod alive dead web=yes")
        fetch = "curl --silent --max-time 4 web:8000/name || echo nobody"
        many = (
            f"kubectl exec user -- sh -c 'for n in `seq 20`; do ({fetch}) & done; wait' | sort -u"
        )
        cluster.eventually(f"{many} | xargs | grep -x 'alive dead'")
        with cluster.silent(NODES[2]):
            assert cluster.run(many) == "alive\nnobody\n"
        assert cluster.run(many) == "alive\ndead\n"


STEPS = {
    step.__name__: step
    for step in (isolation, streams, restarts, probes, secrets, disks, services, silence)
}
