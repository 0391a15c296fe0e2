"""The files that `coord init --kubernetes` writes, and the renewal of their certificates."""

import re
import stat
from ipaddress import ip_address
from pathlib import Path

import pytest
import yaml

from tests.certificates.handshakes import verified
from tests.support.commands import coord_here
from tests.support.pages import DEPLOYMENT

OUTPUT = Path("coord-ensemble")


@pytest.fixture(autouse=True)
def _in_an_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def written():
    return {each: each.read_text() for each in OUTPUT.rglob("*") if each.is_file()}


@pytest.mark.short
def test_only_its_owner_can_read_a_file_with_a_key_or_the_password():
    done = coord_here("init", "--kubernetes", "team")
    assert (done.returncode, done.stderr) == (0, "")
    password = (OUTPUT / "super.password").read_text()
    assert password not in done.stdout
    private = [path for path, text in written().items() if "PRIVATE" in text or password in text]
    assert {path.suffix for path in private} == {".key", ".pem", ".password"}
    assert {stat.S_IMODE(path.stat().st_mode) for path in private} == {0o600}


def test_a_renewal_keeps_the_names_and_renews_the_copies_without_a_key():
    coord_here("init", "--kubernetes", "team")
    before = written()
    assert "kubectl apply --kustomize coord-ensemble" in coord_here("certificates").stdout
    for name in ("coord", "coord-http"):
        public = OUTPUT / f"coord/{name}.crt"
        assert public.read_text() != before[public]
        assert public.with_suffix(".pem").read_text().startswith(public.read_text())
        assert "PRIVATE" not in public.read_text()
    for host in (
        *("coord", "coord.team", "coord.team.svc", "coord.team.svc.cluster.local"),
        *("coord-6.team.svc", "coord-0.coord-replicas.team.svc", "localhost", "127.0.0.1"),
    ):
        assert verified("coord", host, OUTPUT)
    assert verified("coord", "coord-http.team.svc", OUTPUT, "coord-http.pem", "http-authority.pem")
    with pytest.raises(OSError, match="verify failed"):
        verified("coord", "coord-0.team.svc", OUTPUT, "coord-http.pem")


def test_cert_manager_is_advised_to_issue_all_names_of_our_own_certificates():
    coord_here("init", "--kubernetes", "team")
    advice = re.findall(r"#   (.*)", (OUTPUT / "kustomization.yaml").read_text())
    spec = yaml.safe_load("\n".join(advice))
    issued = verified("coord", "coord.team.svc.cluster.local", OUTPUT)["subjectAltName"]
    assert set(spec["dnsNames"]) == {name for kind, name in issued if kind == "DNS"}
    addresses = {ip_address(name) for kind, name in issued if kind != "DNS"}
    assert set(map(ip_address, spec["ipAddresses"])) == addresses


def test_the_shipped_job_for_prometheus_accepts_a_gateways_certificate():
    coord_here("init", "--kubernetes", "coord")
    configuration = yaml.safe_load((DEPLOYMENT / "kubernetes/prometheus.yaml").read_text())
    tls = configuration["scrape_configs"][1]["tls_config"]
    assert verified("coord", tls["server_name"], OUTPUT, "coord-http.pem", tls["ca_file"])


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("team 10.0.0.1", "leave out HOST"),
        ("team --quorums majority", "leave out --quorums"),
        ("Team", "is not the name of a namespace"),
        ("a.b", "is not the name of a namespace"),
    ],
)
def test_an_argument_that_cannot_be_used_is_refused_and_nothing_is_written(arguments, expected):
    done = coord_here("init", "--kubernetes", *arguments.split())
    assert (done.returncode, written()) == (2, {})
    assert expected in done.stderr


def test_a_second_run_keeps_the_password_of_the_first():
    coord_here("init", "--kubernetes", "team")
    before = written()
    assert (coord_here("init", "--kubernetes", "team").returncode, written()) == (1, before)
