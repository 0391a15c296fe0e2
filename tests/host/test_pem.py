"""Certificate files: what is refused and why, and when they are read again."""

import os
import shutil
import ssl
import time
from datetime import UTC, datetime, timedelta
from itertools import count, islice
from textwrap import indent
from types import SimpleNamespace

import pytest

from coord.base.host import pem
from coord.base.host.pem import Renewed
from coord.server.config import credentials
from tests.support.certificates import LONG_AGO, Authority, admits
from tests.support.commands import run
from tests.support.episodes import twice
from tests.support.pem_files import files, folder

__all__ = ["folder"]


@pytest.mark.parametrize(
    ("names", "fault"),
    [
        ("expired expired authority", "tls_certificate = expired.pem: certificate has expired"),
        ("expired expired", "tls_certificate = expired.pem: certificate has expired"),
        (
            "good foreign authority",
            "tls_key = foreign.key: this is not the key of the first certificate in good.pem;"
            " name the key that belongs to it",
        ),
        (
            "good junk",
            "tls_key = junk.key: the file holds no key in PEM that can be read; name a file with"
            " an intact private key",
        ),
        (
            "good locked",
            "tls_key = locked.key: the key has a password, which coord cannot ask for; remove it"
            " with `openssl pkey -in FILE -out NEW_FILE`",
        ),
        (
            "junk missing missing",
            "tls_certificate = junk.pem: the file holds no certificate in PEM format; name a file"
            " with a line BEGIN CERTIFICATE\n"
            "tls_key = missing.key: the file cannot be read: No such file or directory;"
            " check its path and permissions\n"
            "tls_authority = missing.pem: the file cannot be read: No such file or directory;"
            " check its path and permissions",
        ),
    ],
)
def test_certificate_files_that_peers_would_refuse_are_refused_at_once_with_their_keys(
    folder, names, fault
):
    with pytest.raises(credentials.CredentialError) as caught:
        credentials.contexts(files(folder, names))
    assert "\n".join(caught.value.faults).replace(f"{folder}/", "") == fault


def test_files_that_change_are_read_again_and_bad_ones_change_nothing(tmp_path):
    seconds = iter((0, 0, 0.5, 1, 1.5, 2))
    authority = Authority(tmp_path)
    own = authority.files("replica")
    kept = Renewed(own.paths, lambda: credentials.contexts(own), print, lambda: next(seconds))
    before = kept.newest
    authority.sign("replica", not_after=LONG_AGO)
    assert all(kept.newest is before for _ in range(3))
    written = [(path, path.stat().st_mtime_ns) for path in tmp_path.iterdir()]
    authority.sign("replica")
    for path, at_ns in written:  # same times, as if only a slow clock had made the files invalid
        os.utime(path, ns=(at_ns, at_ns))
    assert kept.newest is before
    assert kept.newest is not before


@pytest.mark.parametrize(("days", "said"), [(29, "tls_certificate = "), (31, "")])
def test_a_certificate_that_expires_soon_is_warned_of_while_it_still_works(tmp_path, days, said):
    Authority(tmp_path).sign("replica", not_after=datetime.now(UTC) + timedelta(days))
    for authorities in ("authority", ""):
        found = credentials.trouble(files(tmp_path, f"replica replica {authorities}"), time.time())
        assert bool(found) == bool(said)
        assert said in found


def test_an_expiring_issuer_and_a_host_that_the_certificate_lacks_are_warned_of(folder):
    chain, then = files(folder, "chain chain authority"), datetime(2999, 12, 20, tzinfo=UTC)
    assert "chain.pem ends" in credentials.trouble(chain, then.timestamp(), "127.0.0.1")
    assert "does not name 10.0.0.1 in its" in credentials.trouble(chain, time.time(), "10.0.0.1")


def test_each_bad_renewal_is_logged_and_good_files_are_read_once(tmp_path):
    file, warnings, reads, now = tmp_path / "file", [], [], [0]

    def read():
        reads.append(1)
        return int(file.read_text())

    def renew(kept):
        for text in ("no number", "1"):
            file.write_text(text)
            now[0] += 10
            os.utime(file, (now[0], now[0]))
            assert kept.newest == kept.newest == 1

    file.write_text("1")
    kept = Renewed([file], read, warnings.append, lambda: now[0])
    twice(kept, renew, may_differ={"<running>": "the time of the file"})
    assert (len(warnings), len(reads)) == (2, 5)


def test_a_certificate_of_ten_days_is_named_only_in_its_last_fifth(tmp_path):
    now = datetime.now(UTC)
    Authority(tmp_path).sign("replica", not_before=now - timedelta(1), not_after=now + timedelta(9))
    own = files(tmp_path, "replica replica ")
    found = [credentials.trouble(own, now.timestamp() + days * 86400) for days in (6.9, 7.1)]
    assert [bool(each) for each in found] == [False, True]


def test_on_request_unchanged_files_are_read_again_once(tmp_path):
    reads = count()
    kept = Renewed([tmp_path], reads.__next__, pytest.fail)
    assert kept.newest == 0
    pem.read_anew()
    assert kept.newest == kept.newest == 1


def test_openssls_own_reason_is_passed_on(folder, monkeypatch):
    def refuse(*_arguments):
        raise error

    error = ssl.SSLError()
    error.reason = "EE_KEY_TOO_SMALL"
    for module in (credentials, pem):  # with `pem` patched, the second check fails too
        monkeypatch.setattr(module, "load_identity", refuse)
        with pytest.raises(credentials.CredentialError, match=r"good\.pem: ee key too small$"):
            credentials.contexts(files(folder, "good good"))


def test_a_root_in_the_certificates_own_file_ends_the_chain(monkeypatch):
    monkeypatch.setattr(credentials, "_authorities", lambda _path: [{"subject": 1, "issuer": 1}])
    signers = credentials._signers(SimpleNamespace(certificate="own.pem", authority=None), 1)
    assert [key for key, _path, _found in islice(signers, 2)] == ["tls_certificate"]


def test_a_file_that_is_replaced_by_one_with_the_same_time_is_read_again(tmp_path):
    file, new = tmp_path / "file", tmp_path / "new"
    for path in (file, new):
        path.write_text(path.name)
        os.utime(path, (0, 0))
    kept = Renewed([file], file.read_text, pytest.fail)
    new.replace(file)
    assert kept.newest == "new"


UNTIDY = {
    "glued": lambda text: text.replace("-----\n-----", "-" * 10),
    "indented BEGIN": lambda text: text.replace("-----BEGIN", "  -----BEGIN"),
    "indented first line": lambda text: f"\t{text}",
    "indented later blocks": lambda text: text.replace("\n-----BEGIN", "\n -----BEGIN"),
    "indented": lambda text: indent(text, "    "),
    "empty lines": lambda text: text.replace("\n", "\n\n"),
    "old Mac": lambda text: text.replace("\n", "\r"),
}


@pytest.mark.parametrize("encoding", ["ascii", "utf-16"])
@pytest.mark.parametrize("shape", UNTIDY)
def test_blocks_may_be_glued_together_or_indented(folder, tmp_path, shape, encoding):
    tidy = files(folder, "chain chain authority")
    chain, key, authority = (path.read_text() for path in tidy.paths)
    store, trust = tmp_path / "store.pem", tmp_path / "trust.pem"
    store.write_text(UNTIDY[shape](chain + key), encoding)
    trust.write_text(UNTIDY[shape](authority), encoding)
    for trusted in (trust, None):
        untidy = credentials.CredentialFiles(store, store, trusted, "need")
        assert credentials.contexts(untidy).shown == credentials.contexts(tidy).shown
        assert credentials.trouble(untidy, time.time()) == ""


def test_an_indented_pair_does_not_replace_the_one_that_openssl_reads(folder, tmp_path):
    old, new = (
        (folder / f"{name}.pem").read_text() + (folder / f"{name}.key").read_text()
        for name in ("foreign", "good")
    )
    (store := tmp_path / "store.pem").write_text(indent(old, " ") + new)
    made = credentials.contexts(credentials.CredentialFiles(store, store, None, "need"))
    assert made.shown == credentials.contexts(files(folder, "good good")).shown


@pytest.mark.parametrize(
    "joint",
    [pytest.param("\n  ", id="OpenSSL skips it"), pytest.param("", id="ZooKeeper skips it")],
)
def test_an_authority_that_did_not_count_is_warned_of_and_not_trusted(
    folder, tmp_path, caplog, joint
):
    first = (folder / "authority.pem").read_text().strip() + joint
    (trust := tmp_path / "trust.pem").write_text(first + (folder / "stranger.pem").read_text())
    own = credentials.CredentialFiles(folder / "good.pem", folder / "good.key", trust, "need")
    warning = f"{trust}: the certificate at line {len(first.splitlines())} is ignored"
    assert warning in credentials.trouble(own, time.time())
    clients = pem.client_context(trust, None, None, check_hostname=True)
    assert warning in caplog.text
    expected = ssl.create_default_context(cafile=folder / "authority.pem").get_ca_certs()
    assert credentials.contexts(own).client_listener.get_ca_certs() == expected
    assert clients.get_ca_certs() == expected


@pytest.mark.skipif(not shutil.which("openssl"), reason="openssl is not installed")
@pytest.mark.parametrize("is_named", [True, False], ids=["named", "the system's"])
def test_a_client_accepts_an_authority_without_key_usage_only_if_it_trusts_it(
    folder, tmp_path, monkeypatch, is_named
):
    def trusts(authority):
        monkeypatch.setenv("SSL_CERT_FILE", os.devnull if is_named else str(authority))
        named = authority if is_named else None
        return admits(server, pem.client_context(named, None, None, check_hostname=True))

    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes"
    made = run(
        "sh",
        "-ec",
        f"{new} -subj /CN=firm -keyout firm.key -out firm.pem;"
        f"{new} -subj /CN=server -keyout server.key -out server.pem -CA firm.pem -CAkey firm.key"
        " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE",
        folder=tmp_path,
    )
    assert made.returncode == 0, made.stderr
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(tmp_path / "server.pem", tmp_path / "server.key")
    assert trusts(tmp_path / "firm.pem")
    assert not trusts(folder / "authority.pem")
