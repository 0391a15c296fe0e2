"""Hashes of passwords, and the setting that names their algorithms."""

import pytest

from coord.core.state.passwords import algorithms_in, digest_id, guessed, hash_size, lockout
from coord.core.state.permissions import SUPER, authenticate


@pytest.mark.parametrize(
    "name", ["SHA1", "sha", "MD5", "SHA224", "sha-256", "SHA512/256", "SHA3-384", "sha3_512"]
)
def test_a_hash_accepts_its_password_and_no_other(name):
    (algorithm,) = algorithms_in(name)
    digest = digest_id(b"bob:secret", algorithm)
    algorithms = guessed([hash_size(digest)])
    for credential, fits in ((b"bob:secret", True), (b"bob:wrong", False)):
        known = authenticate("digest", credential, (), algorithms=algorithms)
        assert (digest in [who.id for who in known]) == fits
        assert (SUPER in authenticate("digest", credential, (), digest)) == fits


@pytest.mark.parametrize("digest", ["bob:secret", "bob:x", "bob", "", f"bob:{'a' * 27}"])
def test_a_text_that_is_no_hash_suggests_no_algorithm(digest):
    assert hash_size(digest) == 0


def test_an_algorithm_that_is_named_twice_counts_once():
    assert algorithms_in("sha, SHA3-256,SHA-1") == ("SHA-1", "SHA3-256")


def test_only_hashes_that_no_algorithm_of_the_ensemble_makes_lock_users_out():
    assert lockout([20], ("SHA-1",)) == lockout([20, 16], ("MD5", "SHA-1")) == ""
    assert lockout([20, 16], ("SHA-1",)).endswith("--digest-algorithm SHA-1,MD5`")
