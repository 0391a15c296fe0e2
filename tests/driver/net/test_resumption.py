"""When a listener resumes a TLS session, and when it refuses, as after a certificate's expiry."""

import contextlib
import socket
import ssl
import time
from datetime import UTC, datetime

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from coord.server.config.credentials import contexts
from coord.server.driver.net import resumption
from coord.server.driver.net.tls_socket import TlsSocket
from tests.support.certificates import Authority

HOUR = 3600
DECADES = 40 * 365 * 24 * HOUR
"""A lifetime that ends after 2050, from when certificates encode their dates differently."""
KEY = ec.generate_private_key(ec.SECP256R1())
listeners = pytest.mark.parametrize("port", ["client_listener", "peer_listener"])


def issued(name, issuer, seconds):
    names = (x509.Name.from_rfc4514_string(f"CN={each}") for each in (issuer, name))
    return (
        x509.CertificateBuilder(*names, KEY.public_key(), x509.random_serial_number())
        .not_valid_before(datetime(2020, 1, 1, tzinfo=UTC))
        .not_valid_after(datetime.fromtimestamp(time.time() + seconds, UTC))
        .add_extension(x509.BasicConstraints(name != "leaf", None), critical=True)
        .sign(KEY, hashes.SHA256())
        .public_bytes(serialization.Encoding.PEM)
    )


def ends_of(folder, port, *, brief="", renewed=False, version=ssl.TLSVersion.TLSv1_2):
    """Return the TLS contexts of a client and a listener.

    `brief` names the certificate that expires in an hour: leaf, intermediate, root or unrelated.
    """

    def certificate(name, issuer):
        return issued(name, issuer, HOUR if name == brief else DECADES)

    authority = Authority(folder)
    with authority.path.open("ab") as trusted:
        trusted.write(certificate("root", "root") + certificate("unrelated", "unrelated"))
        if renewed:
            trusted.write(issued("root", "root", DECADES))
    key = KEY.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    chain = certificate("leaf", "intermediate") + certificate("intermediate", "root")
    (folder / "caller.pem").write_bytes(chain + issued("superfluous", "root", -HOUR) + key)
    caller = authority.context(folder / "caller.pem")
    caller.maximum_version = version
    return caller, getattr(contexts(authority.files("replica")), port)


def visit(caller, listener, session=None, *, after_s=0):
    """Connect, and return the session and whether it was resumed."""
    ours, theirs = socket.socketpair()
    ours.setblocking(False)
    theirs.setblocking(False)
    acceptor = TlsSocket(theirs, listener, now_s=lambda: time.time() + after_s)
    options = {"server_hostname": "localhost", "do_handshake_on_connect": False}
    with caller.wrap_socket(ours, session=session, **options) as link, contextlib.closing(acceptor):
        while not acceptor.shake_hands():
            with contextlib.suppress(ssl.SSLWantReadError):
                link.do_handshake()
        acceptor.encrypt(b"welcome")
        acceptor.push()
        assert link.recv(7) == b"welcome"
        assert acceptor.subjects == ("CN=leaf",)
        return link.session, link.session_reused


@listeners
@pytest.mark.parametrize("brief", ["leaf", "intermediate", "root"])
def test_a_session_is_resumed_until_a_certificate_of_its_chain_expires(tmp_path, port, brief):
    ends = ends_of(tmp_path, port, brief=brief)
    session, _ = visit(*ends)
    assert visit(*ends, session, after_s=HOUR - 600)[1]
    with pytest.raises(ConnectionError, match="has expired"):
        visit(*ends, session, after_s=HOUR)


def test_a_refused_session_gives_way_to_a_full_handshake(tmp_path):
    ends = ends_of(tmp_path, "client_listener", brief="leaf")
    session, _ = visit(*ends)
    with pytest.raises(ConnectionError):
        visit(*ends, session, after_s=HOUR)
    assert not visit(*ends, session)[1]


def test_a_renewed_chain_of_the_same_certificate_does_not_prolong_an_older_session(tmp_path):
    caller, listener = ends_of(tmp_path, "client_listener", brief="intermediate")
    older, _ = visit(caller, listener)
    leaf = x509.load_pem_x509_certificate((tmp_path / "caller.pem").read_bytes())
    chain = leaf.public_bytes(serialization.Encoding.PEM) + issued("intermediate", "root", DECADES)
    (tmp_path / "renewed.pem").write_bytes(chain)
    caller.load_cert_chain(tmp_path / "renewed.pem", tmp_path / "caller.pem")
    newer, _ = visit(caller, listener)
    assert visit(caller, listener, newer, after_s=HOUR)[1]
    with pytest.raises(ConnectionError, match="has expired"):
        visit(caller, listener, older, after_s=HOUR)


def test_a_renewed_authority_counts_beside_the_old_one(tmp_path):
    ends = ends_of(tmp_path, "client_listener", brief="root", renewed=True)
    session, _ = visit(*ends)
    assert visit(*ends, session, after_s=HOUR)[1]


@pytest.mark.parametrize(("limit", "after_s"), [(1, 0), (9, 3 * HOUR)])
def test_old_and_surplus_sessions_are_forgotten_and_refused(tmp_path, monkeypatch, limit, after_s):
    monkeypatch.setattr(resumption, "MAX_SESSIONS", limit)
    ends = ends_of(tmp_path, "client_listener")
    first, _ = visit(*ends)
    second, _ = visit(*ends, after_s=after_s)
    assert visit(*ends, second)[1]
    with pytest.raises(ConnectionError):
        visit(*ends, first)


def test_the_expiry_of_an_unrelated_authority_ends_no_session(tmp_path):
    ends = ends_of(tmp_path, "client_listener", brief="unrelated")
    session, _ = visit(*ends)
    assert visit(*ends, session, after_s=HOUR)[1]


@listeners
def test_with_tls_1_3_each_connection_shows_its_certificate(tmp_path, port):
    ends = ends_of(tmp_path, port, version=ssl.TLSVersion.TLSv1_3)
    session, _ = visit(*ends)
    assert not visit(*ends, session)[1]
