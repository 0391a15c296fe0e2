"""The manifests for Kubernetes, without a cluster. `python -m tests.machines cluster` has one."""

import json
import os
import shutil
import subprocess
from base64 import b64decode
from pathlib import Path

import manifest
import pytest
import yaml

from coord.backups.rehearsal import SCRATCH
from coord.config import load
from coord.config.credentials import contexts, names_host
from coord.config.security_warnings import warnings_for_file
from coord.state.passwords import digest_id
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
    """Lay out a replica's files below `root`, run its script there, and load the result."""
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
    """The fields that were written and are not understood."""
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
