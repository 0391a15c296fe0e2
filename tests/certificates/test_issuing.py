"""The certificates of `coord init --secure`, their renewal, and those for new members."""

import shutil
import ssl
import subprocess
import time
from datetime import timedelta
from pathlib import Path

import pytest

from coord.programs.certificates import authority
from coord.server.config import load
from tests.certificates.handshakes import verified
from tests.support.commands import coord_here
from tests.support.pages import example, page

pytestmark = pytest.mark.short

OUTPUT = Path("coord-ensemble")


@pytest.fixture(autouse=True)
def _beside_a_secure_ensemble(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    coord_here("init", "--secure", "A.example.", "192.0.2.2", "2001:db8::3", "bücher.example")


def written():
    return {str(each): each.read_bytes() for each in Path().rglob("*") if each.is_file()}


def days_left(certificate):
    return round((ssl.cert_time_to_seconds(certificate["notAfter"]) - time.time()) / 86400)


@pytest.mark.parametrize(
    ("folder", "host"),
    [
        ("a.example", "A.example."),
        ("192.0.2.2", "192.0.2.2"),
        ("2001_db8__3", "2001:db8::3"),
        ("bücher.example", "bücher.example"),
    ],
)
def test_renewal_changes_a_certificates_expiry_and_keeps_its_single_host_name(folder, host):
    before = verified(folder, host)
    files = written()
    assert coord_here("certificates", "--days", "30").returncode == 0
    after = verified(folder, host)
    assert (days_left(before), days_left(after)) == (730, 30)
    assert after["subjectAltName"] == before["subjectAltName"]
    assert len(after["subjectAltName"]) == 1
    changed = {Path(name).name for name, _ in written().items() - files.items()}
    assert changed == {"coord.pem"}
    assert (OUTPUT / folder / "coord.pem").stat().st_mode & 0o777 == 0o600


def test_replicas_on_loopback_share_a_certificate_valid_for_all_loopback_names():
    coord_here("init", "--secure", "127.0.0.2", "localhost", "-o", "local")
    for host in ("127.0.0.2", "localhost", "127.0.0.1", "::1"):
        assert verified("localhost", host, Path("local"))


def test_a_new_host_gets_a_certificate_and_working_tls_configuration_lines():
    files = written()
    done = coord_here("certificates", "192.0.2.5:3000")
    assert verified("192.0.2.5", "192.0.2.5")
    assert files.items() <= written().items()
    file = OUTPUT / "192.0.2.5" / "coord.toml"
    lines = done.stdout.partition("beside `join`:\n")[2]
    file.write_text(
        f'id = 5\ndata_dir = "d"\njoin = "a.example:2181"\n{lines}'
        'replicas = [{id = 5, peer = "192.0.2.5:2888", client = "192.0.2.5:3000"}]'
    )
    assert set(load(file).places) == {"tls_client_address", "peer"}


def test_renewal_keeps_the_extra_host_names_added_with_the_also_option():
    coord_here("certificates", "192.0.2.2", "--also", "b.example", "--also", "192.0.2.9")
    coord_here("certificates")
    for host in ("192.0.2.2", "b.example", "192.0.2.9"):
        assert verified("192.0.2.2", host)


def test_a_certificates_expiry_is_capped_at_that_of_the_authority():
    coord_here("certificates", "--days", "36500")
    assert days_left(verified("192.0.2.2", "192.0.2.2")) == 20 * 365


def test_an_expired_authority_issues_no_certificate(monkeypatch):
    monkeypatch.setattr(authority, "AUTHORITY_LASTS", timedelta(hours=-1))
    coord_here("init", "--secure", "a", "-o", "old")
    done = coord_here("certificates", "--folder", "old")
    assert (done.returncode, "the authority ended on" in done.stderr) == (2, True)


@pytest.mark.parametrize(
    ("arguments", "replaced", "by", "words"),
    [
        ("--folder other/none", "", "", "authority.pem does not exist"),
        ("0.0.0.0", "", "", "nobody can connect"),
        ("../a", "", "", "not allowed in a host name"),
        ("--also b", "", "", "name exactly one HOST"),
        ("", "authority.key", "other/authority.key", "not a pair"),
        ("", "authority.key", "other/super.env", "unencrypted key in PEM"),
        ("", "a.example/coord.pem", "other/a/coord.pem", "another authority"),
        ("", "a.example/coord.pem", "other/super.env", "not a certificate"),
    ],
)
def test_an_invalid_argument_or_file_is_reported_and_no_certificate_is_written(
    arguments, replaced, by, words
):
    coord_here("init", "--secure", "a", "-o", "other")
    if replaced:
        shutil.copy(by, OUTPUT / replaced)
    files = written()
    done = coord_here("certificates", *arguments.split())
    assert (done.returncode, written()) == (2, files)
    assert words in done.stderr


def test_gateway_certificates_are_renewed_and_do_not_verify_against_the_replicas_authority():
    coord_here("init", "--secure", "--http", "a", "-o", "both")
    own = Path("both"), "coord-http.pem"
    assert days_left(verified("a", "a", *own, "http-authority.pem")) == 730
    coord_here("certificates", "--folder=both", "new", "--also=front")
    assert "coord-http.pem /etc/" in coord_here("certificates", "--folder=both", "--days=9").stdout
    for names in (("a", "a"), ("new", "front")):
        assert days_left(verified(*names, *own, "http-authority.pem")) == 9
        with pytest.raises(ssl.SSLCertVerificationError):
            verified(*names, *own)


def test_a_renewal_keeps_the_authority_that_has_replaced_the_first_as_the_manual_says():
    script = example(page("operating/access"), "keep-new-authority")
    hosts = ("A.example.", "192.0.2.2", "2001:db8::3", "bücher.example")
    coord_here("init", "--secure", "--output", "new", *hosts)
    coord_here("certificates", "--folder", "new", "192.0.2.2", "--also", "b.example")
    subprocess.run(["sh", "-ec", script], check=True)
    assert coord_here("certificates", "--days", "5").returncode == 0
    new = Path("new/authority.pem")
    assert days_left(verified("192.0.2.2", "b.example", trusted=new.absolute())) == 5
    assert {each.read_text() for each in OUTPUT.glob("*/coord-authority.pem")} == {new.read_text()}


def test_a_renewal_and_prometheus_keep_the_gateways_new_authority_as_the_manual_says(
    tmp_path_factory, monkeypatch
):
    monkeypatch.chdir(tmp_path_factory.mktemp("desk"))
    coord_here("init", "--secure", "--http", "--metrics", "a")
    coord_here("init", "--secure", "--http", "--output", "new-http", "a")
    script = example(page("operating/access"), "keep-new-http-authority")
    subprocess.run(["sh", "-ec", script], check=True)
    assert coord_here("certificates", "--days", "5").returncode == 0
    copy = OUTPUT / "for-prometheus/coord-http-authority.pem"
    assert copy.read_text() == Path("new-http/http-authority.pem").read_text()
    assert days_left(verified("a", "a", OUTPUT, "coord-http.pem", copy.absolute())) == 5
