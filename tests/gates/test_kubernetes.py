"""Checks the Kubernetes manifests without a cluster; `tests.machines cluster` uses a real one."""

import json
import os
import shutil
import subprocess
import time
from base64 import b64decode
from pathlib import Path

import manifest
import pytest
import yaml

from coord.core.state.passwords import digest_id
from coord.server.backups.rehearsal import SCRATCH
from coord.server.config import load
from coord.server.config.credentials import contexts, names_host
from coord.server.config.security_warnings import warnings_for_file
from tests.support.commands import coord_here, run
from tests.support.pages import DEPLOYMENT

pytestmark = pytest.mark.skipif(not shutil.which("kubectl"), reason="kubectl is not installed")

FOLDER = DEPLOYMENT / "kubernetes"
WORKLOADS = ("StatefulSet/coord", "Deployment/coord-http", "Deployment/coord-backup")


def kubectl(*words):
    done = run("kubectl", *words)
    assert done.returncode == 0, done.stderr
    return done.stdout


def by_name(text):
    return {f"{x['kind']}/{x['metadata']['name']}": x for x in yaml.safe_load_all(text)}


def built(folder):
    return by_name(kubectl("kustomize", folder))


def pod_of(workload):
    return workload["spec"]["template"]["spec"]


def container_of(workload):
    (container,) = pod_of(workload)["containers"]
    return container


@pytest.fixture(scope="module")
def plain():
    return by_name(manifest.MANIFEST.read_text())


@pytest.fixture(scope="module")
def secure():
    return built(FOLDER)


@pytest.fixture
def secrets(tmp_path):
    coord_here("init", "--kubernetes", "team", "--output", tmp_path / "made")
    return built(tmp_path / "made")


def with_components(names, tmp_path):
    copy = shutil.copytree(FOLDER, tmp_path / "copy")
    file = copy / "kustomization.yaml"
    file.write_text(file.read_text().replace("components: []", f"components: [{names}]"))
    return built(copy)


def files_of(source):
    is_encoded = source["kind"] == "Secret"
    return {k: b64decode(v).decode() if is_encoded else v for k, v in source["data"].items()}


def configuration(objects, ordinal, root):
    """Recreate a pod's mounted files below `root`, run its start script, and load its config."""
    workload = objects["StatefulSet/coord"]
    volumes = {each["name"]: each for each in pod_of(workload)["volumes"]}

    def rooted(text):
        return text.replace("/tmp/", f"{root}/tmp/").replace("/etc/", f"{root}/etc/")

    for mount in container_of(workload)["volumeMounts"]:
        folder = Path(f"{root}{mount['mountPath']}")
        folder.mkdir(parents=True, exist_ok=True)
        match volumes.get(mount["name"]):
            case {"secret": {"secretName": name}}:
                files = files_of(objects[f"Secret/{name}"])
            case {"configMap": {"name": name}}:
                files = files_of(objects[f"ConfigMap/{name}"])
            case _:
                files = {}
        for name, text in files.items():
            (folder / name).write_text(rooted(text) if name == "coord.toml" else text)
    *shell, script = container_of(workload)["command"]
    variables = {"POD_NAME": f"coord-{ordinal}", "POD_NAMESPACE": "team", "PATH": os.defpath}
    variables["HOSTNAME"] = "node-7"  # as with hostNetwork
    subprocess.run([*shell, rooted(script), "true"], env=variables, check=True)
    return load(Path(rooted(container_of(workload)["args"][-1])))


def unknown(written, understood, at=""):
    """Yield the paths of the fields in `written` that kubectl has dropped from `understood`."""
    if isinstance(written, list):
        written, understood = (dict(enumerate(items)) for items in (written, understood))
    if isinstance(written, dict):
        for key, value in written.items():
            if key in understood:
                yield from unknown(value, understood[key], f"{at}.{key}")
            else:
                yield f"{at}.{key}"


def test_the_single_file_is_current_and_is_the_base_of_the_others(plain):
    assert manifest.MANIFEST.read_text() == manifest.text(), "run python3 .build/generate.py"
    assert built(FOLDER / "open") == plain


@pytest.mark.parametrize("name", WORKLOADS)
def test_kubectl_recognizes_every_field_of_a_workload(secure, name, tmp_path):
    path = tmp_path / "written.json"
    path.write_text(json.dumps(secure[name]))
    understood = json.loads(kubectl("set", "env", "CHECKED=yes", "--local", "-ojson", "-f", path))
    assert list(unknown(secure[name], understood)) == []


@pytest.mark.parametrize("name", WORKLOADS[:2])
def test_a_pod_serves_on_until_its_service_has_dropped_it(plain, name):
    program, seconds = container_of(plain[name])["lifecycle"]["preStop"]["exec"]["command"]
    assert program == "sleep"
    assert 0 < int(seconds) < pod_of(plain[name]).get("terminationGracePeriodSeconds", 30) - 10


def assert_has_own_service(objects, config):
    name = config.own.peer.host.partition(".")[0]
    service = objects[f"Service/{name}"]["spec"]
    assert service["selector"] == {"statefulset.kubernetes.io/pod-name": f"coord-{config.id - 1}"}
    assert service["publishNotReadyAddresses"]
    assert "clusterIP" not in service
    assert {each["port"] for each in service["ports"]} == {2888, 2181}


@pytest.mark.parametrize("ordinal", range(3))
def test_an_open_pod_has_a_service_for_peers_and_the_released_name_for_clients(
    plain, ordinal, tmp_path
):
    config = configuration(plain, ordinal, tmp_path)
    assert config.id == ordinal + 1
    assert_has_own_service(plain, config)
    assert str(config.own.client) == f"coord-{ordinal}.coord-replicas:2181"
    assert {place.host for place in config.places.values()} == {"::"}, "IPv4 and IPv6"
    container = container_of(plain["StatefulSet/coord"])
    assert {"/tmp", SCRATCH} <= {each["mountPath"] for each in container["volumeMounts"]}
    assert container["readinessProbe"]["httpGet"]["path"] == "/ready"


@pytest.mark.parametrize(("components", "count"), [("", 3), ("five, one-node", 5)])
def test_a_secure_pod_has_tls_closed_access_and_history_and_no_warning(
    secrets, components, count, tmp_path
):
    objects = with_components(components, tmp_path) | secrets
    assert objects["StatefulSet/coord"]["spec"]["replicas"] == count
    password = (tmp_path / "made/super.password").read_text()
    for ordinal in range(count):
        config = configuration(objects, ordinal, tmp_path / "pod")
        assert (config.id, len(config.replicas)) == (ordinal + 1, count)
        assert_has_own_service(objects, config)
        assert (config.listen, config.access, config.history) == (None, "closed", True)
        assert config.super_digest == digest_id(f"super:{password}".encode())
        assert [*warnings_for_file(config), *config.doubts] == []
        assert config.metrics_address.port == 8181, "the probes' port"
        assert names_host(contexts(config.tls).shown, config.own.peer.host)


def test_a_gateway_gets_neither_a_replicas_key_nor_the_super_password(secure, secrets):
    pod = json.dumps(pod_of(secure["Deployment/coord-http"]))
    given = [each for each in secrets.values() if f'"{each["metadata"]["name"]}"' in pod]
    assert {each["metadata"]["name"] for each in given} == {"coord-http-tls", "coord-authority"}
    contents = "".join(text for each in given for text in files_of(each).values())
    assert files_of(secrets["Secret/coord-super"])["password"] not in contents
    assert files_of(secrets["Secret/coord-tls"])["tls.key"].splitlines()[-2] not in contents


def test_the_trial_runs_on_one_node_with_an_image_that_the_node_has():
    objects = built(FOLDER / "trial")
    assert "affinity" not in pod_of(objects["StatefulSet/coord"])
    policies = {container_of(objects[name])["imagePullPolicy"] for name in WORKLOADS[:2]}
    assert policies == {"IfNotPresent"}


def test_on_one_node_the_backup_and_its_rehearsal_use_the_nodes_image_too(tmp_path):
    pod = pod_of(with_components("one-node", tmp_path)["Deployment/coord-backup"])
    assert [each.get("imagePullPolicy") for each in pod["containers"]] == ["IfNotPresent"] * 2


def test_drains_take_one_ready_gateway_at_a_time_and_any_unready_one(plain, secure):
    for objects in (plain, secure):
        assert objects["PodDisruptionBudget/coord-http"]["spec"] == {
            "maxUnavailable": 1,
            "unhealthyPodEvictionPolicy": "AlwaysAllow",
            "selector": objects["Deployment/coord-http"]["spec"]["selector"],
        }


def test_a_rehearsal_has_the_backups_and_scratch_space_but_no_login(secure):
    backup, rehearsal = pod_of(secure["Deployment/coord-backup"])["containers"]
    assert rehearsal["image"] == backup["image"]
    assert {each["mountPath"] for each in rehearsal["volumeMounts"]} == {"/backups", SCRATCH}
    assert "env" not in rehearsal


@pytest.mark.parametrize(
    ("ages_in_hours", "count"),
    [
        pytest.param({}, 0, id="no-backup-yet"),
        pytest.param({"coord/1.backup": 0}, 1, id="first-backup"),
        pytest.param({"coord/1.backup": 0, "coord/1.rehearsed": 23}, 0, id="rehearsed-today"),
        pytest.param({"coord/1.backup": 0, "coord/1.rehearsed": 25}, 1, id="rehearsed-yesterday"),
        pytest.param({"coord/1.backup": 0, "rehearsal-begun": 0.5}, 0, id="just-failed"),
        pytest.param({"coord/1.backup": 0, "rehearsal-begun": 1.5}, 1, id="failed-earlier"),
    ],
)
def test_a_backup_is_rehearsed_daily_and_an_hour_after_a_failure(
    secure, ages_in_hours, count, tmp_path
):
    """The test runs the container's shell loop twice, with `echo` in place of `coord backup`."""
    (tmp_path / "coord").mkdir()
    for name, hours in ages_in_hours.items():
        (tmp_path / name).touch()
        os.utime(tmp_path / name, (0, time.time() - 3600 * hours))
    *shell, script = pod_of(secure["Deployment/coord-backup"])["containers"][1]["command"]
    script = script.replace("while true", "for turn in 1 2").replace("sleep", "true")
    script = script.replace("/backups", ".").replace("coord backup", "echo")
    done = run(*shell, script, folder=tmp_path)
    assert (done.stdout, done.stderr) == ("check --rehearse ./coord\n" * count, "")


def test_prometheus_expects_the_backup_that_the_secure_ensemble_takes():
    replicas, _gateways = yaml.safe_load((FOLDER / "prometheus.yaml").read_text())["scrape_configs"]
    assert {"target_label": "backup", "replacement": "followed"} in replicas["relabel_configs"]


def test_prometheus_looks_for_labels_and_ports_that_the_pods_have(secure):
    jobs = yaml.safe_load((FOLDER / "prometheus.yaml").read_text())["scrape_configs"]
    for job, name in zip(jobs, WORKLOADS[:2], strict=True):
        app, port = job["relabel_configs"][0]["regex"].split(";")
        assert secure[name]["spec"]["template"]["metadata"]["labels"]["app"] == app
        assert port in {each["name"] for each in container_of(secure[name])["ports"]}
        assert f'up{{job=~"{job["job_name"]}(_.+)?"}}' in (DEPLOYMENT / "alerts.yaml").read_text()
