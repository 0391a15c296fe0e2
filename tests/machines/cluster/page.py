"""Runs commands from docs/operating/kubernetes.md, and checks their results.

The steps build on each other. The first ones use an *open* ensemble, without TLS or users, and
leave a backup of it for the last step.
"""

import re
import shutil
from shlex import quote

import attrs
import yaml

from tests.machines.cluster.cluster import Cluster
from tests.machines.cluster.faults import drains, gateway_drains, silent_nodes
from tests.machines.cluster.holders import RESTRICTED, Access, holders_in
from tests.machines.cluster.images import RELEASE
from tests.machines.cluster.prometheus import Prometheus, prometheus_for
from tests.support.pages import DEPLOYMENT, ROOT, example, page

PAGE = page("operating/kubernetes")
REGISTRY = "registry.example"
SHOP = 'kubectl exec coord-0 -- env COORD_AUTH="digest:shop:$(cat shop.password)"'
OPEN = Access(
    "coord.old:2181", {"names": ",".join(f"coord-{n}.coord-replicas.old" for n in range(3))}
)
OPEN_WITH_HTTP = attrs.evolve(OPEN, gateway="http://coord-http.old.svc:4181")


def typed(cluster: Cluster, *names: str, **placeholders: str) -> str:
    script = "\n".join(example(PAGE, name) for name in names)
    for placeholder, value in placeholders.items():
        script = re.sub(rf"\b{placeholder}\b", value, script)
    # `set -e` ignores a failure before `&&`, and a person would not.
    checked = re.sub(r"(?m)^([^#\n]* && [^#\n]*[^&\n])$", r"\1 || exit", script)
    return cluster.run(checked, timeout=900)


def inline(start: str) -> str:
    """Return the inline code span of the Kubernetes page that begins with `start`."""
    (code,) = re.findall(rf"`({re.escape(start)}[^`]*)`", PAGE)
    return code


def edit_kustomization(cluster: Cluster, pattern: str, text: str) -> None:
    file = cluster.home / "kubernetes/kustomization.yaml"
    changed, count = re.subn(pattern, text, file.read_text())
    assert count == 1, pattern
    file.write_text(changed)


def name_image(cluster: Cluster, tag: str) -> None:
    cluster.tag("checkout", f"{REGISTRY}/coord:{tag}")
    edit_kustomization(cluster, r"newName: .*}", f"newName: {REGISTRY}/coord, newTag: {tag}}}")


def copy_manifests(cluster: Cluster) -> None:
    shutil.copytree(DEPLOYMENT / "kubernetes", cluster.home / "kubernetes", dirs_exist_ok=True)


def next_token(cluster: Cluster) -> int:
    said = cluster.run(f"{SHOP} coord lock /shop/job -- printenv COORD_LOCK_TOKEN")
    return int(said.split()[-1])


def secure_access(cluster: Cluster) -> Access:
    (hosts,) = re.findall(r"COORD_HOSTS=(\S+)", example(PAGE, "connect"))
    login = f"digest:shop:{(cluster.home / 'shop.password').read_text().strip()}"
    names = ",".join(f"coord-{n}.coord-replicas.coord.svc" for n in range(3))
    return Access(hosts, {"names": names}, ("coord-tls", "ca.crt"), login, "/shop/held")


def secure_with_http(cluster: Cluster) -> Access:
    authority = (cluster.home / "coord-ensemble/http-authority.pem").read_text()
    access = secure_access(cluster)
    return attrs.evolve(access, gateway=inline("https://"), gateway_authority=authority)


def expect_health(cluster: Cluster, namespace: str, prometheus: Prometheus) -> None:
    """Check that Prometheus scrapes each replica and gateway once, under its pod's name.

    No alert may be active, except those whose names end in Slow or Starved.
    """
    for job in ("coord", "coord-http"):
        pods = cluster.api("GET", f"namespaces/{namespace}/pods?labelSelector=app={job}")["items"]
        names = [x["metadata"]["name"] for x in pods if "deletionTimestamp" not in x["metadata"]]
        prometheus.expect(f'sum_over_time(up{{job="{job}"}}[1m]) > 2', "instance", names)
    # The machine that runs the whole cluster may really be slow.
    prometheus.expect('ALERTS{alertname!~".*(Slow|Starved)"}', "alertname", [])


def trial(cluster: Cluster) -> None:
    copy_manifests(cluster)
    with cluster.one_node():
        assert typed(cluster, "trial").endswith("locked\n")
    cluster.run("kubectl delete namespace coord-trial")


def over_a_release(cluster: Cluster) -> str:
    """Install coord 0.18 without TLS, and upgrade it to this checkout while clients hold locks."""
    apply = "sed s/coord:latest/{}/ | kubectl -n old apply -f -"
    done = "kubectl -n old rollout status statefulset/coord"
    shell = "kubectl -n old exec coord-0 -- env COORD_HOSTS=coord coord"
    cluster.run(f"""
        kubectl create namespace old
        git -C {ROOT} show {RELEASE}:docs/deployment/kubernetes.yaml |
            {apply.format("coord:released")}
        {done}
        {shell} put /shop/kept yes
    """)
    with holders_in(cluster, "old", OPEN) as holders:
        cluster.run(f"cat {DEPLOYMENT}/kubernetes.yaml | {apply.format('coord:latest')}; {done}")
        counts = holders.judge()
    assert cluster.run(f"{shell} get /shop/kept").split() == ["yes"]
    members = cluster.run(f"{shell} get /zookeeper/config")
    for n in range(3):
        assert re.search(rf"=coord-{n}:2888:.*;coord-{n}\.coord-replicas:2181", members), members
    cluster.run("kubectl -n old rollout status deployment/coord-http")
    return counts


def open_drains(cluster: Cluster) -> str:
    return drains(cluster, "old", OPEN_WITH_HTTP, rounds=3)


def open_gateway_drains(cluster: Cluster) -> str:
    return gateway_drains(cluster, "old", OPEN_WITH_HTTP, rounds=1)


def leave_open(cluster: Cluster) -> None:
    """Stop the ensemble that has no TLS, with the manual's commands.

    Check that Prometheus sees it healthy before that, and raises an alert afterwards.
    """
    with prometheus_for(cluster, "old", is_secure=False) as prometheus:
        expect_health(cluster, "old", prometheus)
        typed(cluster, "leave-open", OLD="old")
        prometheus.expect('ALERTS{alertname="CoordReplicasGone"}', "severity", ["critical"])
    cluster.run("kubectl delete namespace old")


def install(cluster: Cluster) -> None:
    copy_manifests(cluster)
    name_image(cluster, "first")
    assert typed(cluster, "install").endswith("locked\n")
    status = typed(cluster, "await-voters")
    assert "access: closed" in status, status
    assert "unencrypted" not in status, status
    cluster.run("kubectl exec coord-0 -- coord status --strict --hosts 127.0.0.1:2181")
    cluster.run("kubectl rollout status deployment/coord-http deployment/coord-backup")


def connect(cluster: Cluster) -> None:
    """Check that a pod in another namespace can use coord with the manual's client settings."""
    container = {
        "name": "program",
        "image": "coord:latest",
        "command": ["sleep", "3600"],
        "securityContext": RESTRICTED,
        "volumeMounts": [{"name": "tmp", "mountPath": "/tmp"}],
    }
    spec = {"containers": [container], "volumes": [{"name": "tmp", "emptyDir": {}}]}
    cluster.api("POST", "namespaces/default/pods", {"metadata": {"name": "program"}, "spec": spec})
    cluster.run("""
        kubectl -n default wait pod/program --for condition=Ready
        tar -c shop.password -C coord-ensemble authority.pem http-authority.pem |
            kubectl -n default exec -i program -- tar -xC /tmp
    """)

    def program(script: str) -> str:
        whole = f"cd /tmp\n{example(PAGE, 'connect')}{script}"
        return cluster.sh(f"kubectl -n default exec program -- sh -c {quote(whole)}").output

    assert program("coord lock /shop/job -- echo locked") == "locked\n"
    assert "NoAuth" in program("COORD_AUTH= coord shell -- create /shop/stranger")
    program("coord put /shop/rate 5 && coord put /shop/rate 6")
    assert "5" in program("coord history /shop/rate")
    url = f"{inline('https://')}/v1/data/shop/rate"
    curl = f"curl -s -w ' %{{http_code}}' --cacert http-authority.pem {url}"
    assert program(f'{curl} --user "shop:$(cat shop.password)"') == "6 200"
    assert re.search(r" 40[13]$", program(curl))
    cluster.run("kubectl -n default delete pod program --now")


def monitor(cluster: Cluster) -> None:
    """Check that Prometheus sees a healthy ensemble, and a test restore of its first backup.

    The backup's pod must start that restore by itself.
    """
    with prometheus_for(cluster, "coord", is_secure=True) as prometheus:
        prometheus.expect("max by (job) (coord_backup_rehearsed_seconds) > 0", "job", ["coord"])
        expect_health(cluster, "coord", prometheus)
    assert cluster.run(inline("kubectl logs")).count("was restored") == 1
    # A container that ignored SIGTERM would use up the whole grace period.
    cluster.run("kubectl delete pod --selector app=coord-backup --grace-period 600 --timeout 1m")


def renew(cluster: Cluster) -> None:
    shown = (
        "kubectl exec coord-0 -- sh -c"
        " 'openssl s_client -connect {} </dev/null 2>/dev/null | openssl x509 -noout -serial'"
    )
    places = {"coord.crt": "localhost:2181", "coord-http.crt": "coord-http:4181"}
    before = {file: cluster.run(shown.format(place)) for file, place in places.items()}
    cluster.run(inline("coord certificates"))
    for file, place in places.items():
        serial = cluster.run(f"openssl x509 -noout -serial -in coord-ensemble/coord/{file}")
        assert serial != before[file]
        cluster.eventually(f"{shown.format(place)} | grep {serial}")


def foreign_issuer(cluster: Cluster) -> None:
    """Replace the TLS Secrets with ones as cert-manager makes them. Later steps use those.

    Each key is alone in its file, and each certificate has only the names that `coord init`
    advises.
    """
    advice = (cluster.home / "coord-ensemble/kustomization.yaml").read_text()
    spec = yaml.safe_load("\n".join(re.findall(r"#   (.*)", advice)))
    kinds = {"dnsNames": "DNS", "ipAddresses": "IP"}
    names = ",".join(f"{kind}:{name}" for key, kind in kinds.items() for name in spec[key])
    for secret, authority in (("coord-tls", "authority"), ("coord-http-tls", "http-authority")):
        cluster.run(f"""
            cp coord-ensemble/{authority}.pem ca.crt
            openssl req -x509 -newkey rsa:2048 -nodes -subj / -keyout tls.key -out tls.crt \\
                -days 90 -CA ca.crt -CAkey coord-ensemble/{authority}.key \\
                -addext basicConstraints=critical,CA:FALSE \\
                -addext subjectAltName=critical,{names} \\
                -addext extendedKeyUsage=serverAuth,clientAuth
            kubectl create secret generic {secret} --type kubernetes.io/tls \\
                --dry-run=client -o yaml \\
                --from-file tls.crt --from-file tls.key --from-file ca.crt | kubectl apply -f -
        """)


def upgrade(cluster: Cluster) -> str:
    name_image(cluster, "second")
    with holders_in(cluster, "coord", secure_with_http(cluster)) as holders:
        assert "no link" not in cluster.run(inline("kubectl exec coord-0 -- coord status"))
        typed(cluster, "upgrade")
        assert cluster.run("kubectl get pods -l app=coord -o yaml").count("coord:first") == 0
        cluster.run(f"{SHOP} coord get /shop --hosts coord.coord.svc.cluster.local")
        return holders.judge()


def secure_drains(cluster: Cluster) -> str:
    return drains(cluster, "coord", secure_with_http(cluster), rounds=10)


def secure_gateway_drains(cluster: Cluster) -> str:
    return gateway_drains(cluster, "coord", secure_with_http(cluster), rounds=3)


def silences(cluster: Cluster) -> str:
    return silent_nodes(cluster, "coord", secure_access(cluster), rounds=5)


def grow_and_shrink(cluster: Cluster) -> None:
    """Grow to five replicas and shrink to three, twice: the second time reuses removed ids."""
    rounds = (("grow", "components: [five]", 5), ("shrink", "components: []", 3))
    for name, line, count in rounds * 2:
        edit_kustomization(cluster, r"components: \[.*?\]", inline(line))
        typed(cluster, name)
        voters = "coord get /zookeeper/config | grep -c participant"
        cluster.eventually(f"[ $(kubectl exec coord-0 -- {voters}) = {count} ]")
        typed(cluster, "await-voters")


def restore(cluster: Cluster) -> str:
    cluster.run(f"{SHOP} coord put /shop/rate restored")
    before = next_token(cluster)
    cluster.eventually(
        "kubectl exec deployment/coord-backup -- coord history /shop/rate --from /backups/coord"
        " | grep restored"
    )
    attempt = "sh kubernetes/recover.sh restore /backups/coord"
    said, status = cluster.sh(attempt)
    assert (status, "is not stopped" in said) == (1, True), said
    typed(cluster, "stop")
    too_early = cluster.sh("sh kubernetes/recover.sh check /backups/coord --at 2001-01-01T00:00")
    assert too_early.status != 0, too_early
    assert "A restore would give: zxid" in typed(cluster, "rehearse")
    cluster.run("kubectl delete pvc data-coord-0 data-coord-1")
    said, status = cluster.sh(attempt)
    assert (status, "kubectl delete pvc data-coord-2" in said) == (1, True), said
    typed(cluster, "restore", "await-voters")
    return still_has(cluster, "/shop/rate", "restored", before)


def still_has(cluster: Cluster, path: str, value: str, earlier_token: int) -> str:
    assert cluster.run(f"{SHOP} coord get {path}").split() == [value]
    token = next_token(cluster)
    assert token > earlier_token
    cluster.run("kubectl rollout status deployment/coord-backup")
    return f"token {earlier_token}, then {token}"


def lose_volumes(cluster: Cluster, *numbers: int) -> None:
    """Delete these replicas' volumes and pods at once, and wait until the new pods run.

    If they were deleted one by one, the first replica would be a voter again before the next is
    lost.
    """
    each = [example(PAGE, "empty-volume").replace("POD", f"coord-{n}").strip() for n in numbers]
    cluster.run("".join(f"({command}) &\n" for command in each) + "wait")
    pods = " ".join(f"coord-{n}" for n in numbers)
    cluster.eventually(f"kubectl wait pod {pods} --for jsonpath={{.status.phase}}=Running")


def one_lost_volume(cluster: Cluster) -> None:
    volume = "kubectl get pvc data-coord-1 -o jsonpath={.spec.volumeName}"
    before = cluster.run(volume)
    lose_volumes(cluster, 1)
    assert cluster.run(volume) != before
    typed(cluster, "await-voters")


def two_lost_volumes(cluster: Cluster) -> str:
    cluster.run(f"{SHOP} coord put /shop/rate rescued")
    before = next_token(cluster)
    lose_volumes(cluster, 0, 2)
    cluster.eventually("(kubectl exec coord-1 -- coord status || true) | grep 'coord rescue'")
    typed(cluster, "stop")
    said = cluster.sh(example(PAGE, "rescue").replace("POD", "coord-1")).output
    advice = "kubectl delete pvc data-coord-0 data-coord-2\n"
    assert said.endswith(advice), said
    cluster.run(advice)
    typed(cluster, "rescue", "await-voters", POD="coord-1")
    return still_has(cluster, "/shop/rate", "rescued", before)


def false_alarm(cluster: Cluster) -> None:
    """Check that old replicas stay stopped after a needless `coord rescue`, until released.

    The rescue makes a new ensemble from one replica. The other two meet it and quarantine
    themselves. They must stay stopped even when that ensemble is gone, until an operator lifts the
    quarantine.
    """
    careless = "sed '/^    require_no_claim_but/d' kubernetes/recover.sh >careless.sh"
    typed(cluster, "stop")
    cluster.run(f"""
        {careless}; sh careless.sh rescue coord-0
        kubectl scale statefulset/coord --replicas 1; kubectl rollout status statefulset/coord
        kubectl scale statefulset/coord --replicas 3
    """)
    find_key = "kubectl logs coord-{} | grep -o 'COORD_LIFT_QUARANTINE=[0-9a-f-]*'"
    (key,) = {cluster.eventually(find_key.format(n)).strip() for n in (1, 2)}
    lose_volumes(cluster, 0)
    cluster.run("kubectl delete pod coord-1 coord-2")
    assert {cluster.eventually(find_key.format(n)).strip() for n in (1, 2)} == {key}
    typed(cluster, "lift-quarantine", "await-voters", KEY=key.partition("=")[2])
    cluster.run("kubectl apply -k kubernetes")
    assert cluster.run(f"{SHOP} coord get /shop/rate").split() == ["rescued"]


def move_in(cluster: Cluster) -> str:
    """Restore the insecure ensemble's backup into the secure one; check that a login is needed."""
    before = next_token(cluster)
    typed(cluster, "stop", "restore-file", "await-voters")
    stranger = cluster.sh("kubectl exec coord-0 -- env COORD_AUTH= coord shell -- get /shop/kept")
    assert "NoAuth" in stranger.output, stranger
    cluster.run("kubectl exec coord-0 -- coord user add shop --write /shop > shop.password")
    return still_has(cluster, "/shop/kept", "yes", before)


STEPS = {
    step.__name__.replace("_", "-"): step
    for step in (
        *(trial, over_a_release, open_drains, open_gateway_drains, leave_open),
        *(install, connect, monitor, renew, foreign_issuer, upgrade),
        *(secure_drains, secure_gateway_drains, silences, grow_and_shrink),
        *(restore, one_lost_volume, two_lost_volumes, false_alarm, move_in),
    )
}
