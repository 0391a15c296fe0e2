"""Computing the response value of SASL DIGEST-MD5, and rejecting a bad challenge."""

from hashlib import md5

import pytest

from coord.base.wire.digest_md5 import BY_CLIENT, answer, directives, proof


def hashed(text: bytes) -> bytes:
    return md5(text).hexdigest().encode()


@pytest.mark.parametrize(("directive", "in_a1"), [(b"", b""), (b',authzid="bob"', b":bob")])
def test_the_proof_covers_an_authzid_if_the_client_sends_one(directive, in_a1):
    given = directives(b'nonce="n",nc=00000001,cnonce="c",digest-uri="u",qop=auth' + directive)
    a1, a2 = hashed(b"secret:n:c" + in_a1), hashed(b"AUTHENTICATE:u")
    assert proof(b"secret", given, BY_CLIENT) == hashed(b"%b:n:00000001:c:auth:%b" % (a1, a2))


@pytest.mark.parametrize("challenge", [b'realm="other",nonce="n"', b'realm="zk-sasl-md5",nonce=""'])
def test_a_client_answers_only_a_challenge_with_our_realm_and_a_nonce(challenge):
    with pytest.raises(ValueError, match="challenge lacks the nonce"):
        answer("bob", "secret", challenge, b"c")
