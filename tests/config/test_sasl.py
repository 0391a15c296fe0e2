"""SASL logins with DIGEST-MD5 and Kerberos. Some use pure-sasl, the library that kazoo uses."""

import sys
from types import SimpleNamespace

import pytest

from coord.base.wire import digest_md5
from coord.base.wire.errors import AuthFailed
from coord.server.config.sasl import (
    NAMES,
    UNPROTECTED,
    DigestLogin,
    KeytabError,
    TicketLogin,
    logins,
    named,
)

client = pytest.importorskip("puresasl.client", reason="pure-sasl is not installed")

PASSWORDS = {"bob": "secret", "zoë": "pässword", 'qu"ote\\': 'a"b\\c'}


def asking(user, password, host="zk-sasl-md5"):
    return client.SASLClient(host, "zookeeper", "DIGEST-MD5", username=user, password=password)


@pytest.mark.parametrize(
    ("principal", "names"),
    [
        ("bob/host@REALM", ["bob/host@REALM", "bob@REALM", "bob/host", "bob"]),
        ("bob@REALM", ["bob@REALM", "bob@REALM", "bob", "bob"]),
    ],
)
def test_an_acl_may_name_a_principal_with_or_without_host_and_realm(principal, names):
    assert [named(principal, form) for form in NAMES] == names


@pytest.mark.parametrize("user", PASSWORDS)
def test_the_right_password_logs_in_and_the_server_proves_that_it_knows_it(user):
    login, asks = DigestLogin(PASSWORDS, "nonce"), asking(user, PASSWORDS[user])
    challenge, nobody = login.step(b"")
    proof, name = login.step(asks.process(challenge))
    assert (nobody, name) == (None, user)
    asks.process(proof)  # raises if the server's proof is wrong
    assert asks.complete


def test_our_own_client_logs_in_with_the_same_proof():
    for user, password in PASSWORDS.items():
        login = DigestLogin(PASSWORDS, "nonce")
        told, expected = digest_md5.answer(user, password, login.step(b"")[0] or b"", b"once")
        assert login.step(told) == (expected, user)


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (lambda asked: asking("bob", "guess").process(asked), "user 'bob' is unknown, or the"),
        (lambda asked: asking("eve", "secret").process(asked), "user 'eve' is unknown, or the"),
        (lambda asked: asking("bob", "secret", "host").process(asked), "a wrong digest-uri"),
        (lambda _: asking("bob", "secret").process(DigestLogin({}, "old").step(b"")[0]), "nonce"),
        (lambda _: b"", "a wrong realm and nonce"),
        (lambda _: b"`\x82\x02", "not DIGEST-MD5"),
    ],
)
def test_a_client_without_a_valid_proof_is_refused(answer, reason):
    login = DigestLogin(PASSWORDS, "nonce")
    challenge, _ = login.step(b"")
    with pytest.raises(AuthFailed, match=reason):
        login.step(answer(challenge))


class RefusedTicketError(Exception):
    pass


class AcceptingContext:
    """A fake GSSAPI context, which accepts one ticket, and wraps messages without changing them."""

    complete, initiator_name = False, "bob/host@REALM"

    def step(self, token):
        if token != b"ticket":
            raise RefusedTicketError("Major (1): failure, Minor (2): it has expired")
        self.complete = True
        return b"proof"

    def wrap(self, message, **_options):
        return SimpleNamespace(message=message)

    unwrap = wrap


def test_a_ticket_needs_to_be_valid_and_to_ask_for_no_security_layer(monkeypatch):
    errors = SimpleNamespace(GSSError=RefusedTicketError)
    monkeypatch.setitem(sys.modules, "gssapi", SimpleNamespace(exceptions=errors))
    login = TicketLogin(AcceptingContext(), "name@REALM")
    with pytest.raises(AuthFailed, match="Kerberos ticket is refused: it has expired"):
        login.step(b"old")
    assert [login.step(b"ticket"), login.step(b"")] == [(b"proof", None), (UNPROTECTED, None)]
    with pytest.raises(AuthFailed, match="use TLS"):
        login.step(b"\x04\0\0\0")
    assert login.step(b"\x01\0\1\0bob") == (None, "bob@REALM")


def test_a_keytab_without_the_library_says_what_to_install(monkeypatch, tmp_path):
    monkeypatch.setitem(sys.modules, "gssapi", None)
    with pytest.raises(KeytabError, match=r"pip install .*gssapi"):
        logins({}, tmp_path / "keytab")


def test_a_proof_is_good_for_its_own_login_only():
    begin = logins(PASSWORDS, None)
    first, second = begin(b""), begin(b"")
    proof = asking("bob", "secret").process(first.step(b"")[0])
    assert first.step(proof)[1] == "bob"
    second.step(b"")
    with pytest.raises(AuthFailed, match="a wrong nonce"):
        second.step(proof)


def test_an_unknown_user_does_not_get_in_with_an_empty_password():
    login = DigestLogin(PASSWORDS, "nonce")
    told, _ = digest_md5.answer("eve", "", login.step(b"")[0], b"once")
    with pytest.raises(AuthFailed, match="user 'eve' is unknown"):
        login.step(told)
