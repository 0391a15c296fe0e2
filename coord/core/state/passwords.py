"""Hashes the passwords of the scheme `digest`: as ZooKeeper does for ACLs, and salted for users.

An ACL holds "user:hash" and does not name the algorithm. The hash's length does not identify it
either: SHA-256 and SHA3-256 have the same. An ensemble may therefore have several algorithms, and a
password gives a client one identity for each. The algorithms have their Java names.

A user's password gives the *proven* identity "user:#number" instead, so the log never holds its
unsalted hash. No hash has a `#`, so no other login can give that identity.

Source: server/auth/DigestAuthenticationProvider.java (digestAlg).
"""

import hashlib
import re
from base64 import b64encode
from collections.abc import Collection, Iterable
from typing import Final, NamedTuple

from coord.base.wire.records import Id

Algorithms = tuple[str, ...]

SHA1: Final = "SHA-1"
DEFAULT_ALGORITHMS: Final = (SHA1,)
_HASHLIB_NAMES: Final = {
    SHA1: "sha1",
    "SHA3-256": "sha3_256",
    "SHA-256": "sha256",
    "SHA-512/256": "sha512_256",
    "SHA3-224": "sha3_224",
    "SHA-224": "sha224",
    "SHA-512/224": "sha512_224",
    "SHA3-384": "sha3_384",
    "SHA-384": "sha384",
    "SHA3-512": "sha3_512",
    "SHA-512": "sha512",
    "MD5": "md5",
    "RIPEMD160": "ripemd160",
    "SM3": "sm3",
}
_NOT_IN_JAVA: Final = ("RIPEMD160", "SM3")
"""ZooKeeper has them only with Bouncy Castle installed, so they are never guessed."""
SALT_BYTES: Final = 16
SALTED_BYTES: Final = SALT_BYTES + 32
ROUNDS: Final = 1000
"""PBKDF2 iterations. They are few because hashing blocks the replica's loop, for about 0.5 ms. The
passwords that coord generates are too long to guess anyway."""
PROVEN: Final = ":#"
_is_base64: Final = re.compile(r"[A-Za-z0-9+/]+={0,2}").fullmatch


def _size(name: str) -> int:
    """Return the hash's size in bytes; 0 if this host's OpenSSL lacks the algorithm."""
    try:
        return hashlib.new(name, usedforsecurity=False).digest_size
    except ValueError:
        return 0


_SIZES: Final = {java: size for java, name in _HASHLIB_NAMES.items() if (size := _size(name))}
ALGORITHMS: Final = tuple(_SIZES)


def algorithms_in(text: str) -> Algorithms:
    """Parse a comma-separated list, in any of Java's spellings; raises ValueError."""
    known = {"SHA": SHA1} | {_plain(name): name for name in ALGORITHMS}
    try:
        return tuple(dict.fromkeys(known[_plain(word)] for word in text.split(",")))
    except KeyError:
        raise ValueError(
            f"the algorithm must be one of {', '.join(ALGORITHMS)}, not {text[:60]!r}"
        ) from None


def _plain(name: str) -> str:
    return re.sub(r"[-_/]", "", name.strip().upper())


def digest_id(credential: bytes, algorithm: str = SHA1) -> str:
    """Return "user:hash" for "user:password". The hash covers both."""
    user = credential.partition(b":")[0].decode(errors="replace")
    hashed = hashlib.new(_HASHLIB_NAMES[algorithm], credential, usedforsecurity=False)
    return f"{user}:{b64encode(hashed.digest()).decode()}"


def hash_size(digest: str) -> int:
    """Return the size in bytes of the hash in "user:hash"; 0 if no algorithm fits."""
    user, _, text = digest.partition(":")
    size = len(text.rstrip("=")) * 3 // 4
    is_well_formed = user and _is_base64(text) and not len(text) % 4
    return size if is_well_formed and size in _SIZES.values() else 0


def algorithms_of(credential: bytes, digest: str) -> Algorithms:
    """Return the algorithms that turn the credential into this id; none for a wrong password."""
    size = hash_size(digest)
    fitting = (name for name in ALGORITHMS if _SIZES[name] == size)
    return tuple(name for name in fitting if digest_id(credential, name) == digest)


def guessed(sizes: Collection[int]) -> Algorithms:
    """Return each Java algorithm whose hashes have one of these sizes."""
    return tuple(name for name in ALGORITHMS if _SIZES[name] in sizes and name not in _NOT_IN_JAVA)


def lockout(sizes: Iterable[int], algorithms: Algorithms) -> str:
    """Warn of hashes whose size fits none of the algorithms; "" if there are none."""
    lacking = guessed(set(sizes) - {_SIZES.get(name) for name in algorithms})
    if not lacking:
        return ""
    return (
        f"some ACLs hold hashes of {' or '.join(lacking)}, but passwords are hashed with"
        f" {' and '.join(algorithms)}: no password matches those entries. To accept them, run"
        f" `coord settings --digest-algorithm {','.join((*algorithms, *lacking))}`"
    )


class Proof(NamedTuple):
    """A login's user name and the SHA-256 of "user:password", kept instead of the password."""

    name: str
    secret: bytes


def proof_of(credential: bytes) -> Proof:
    """Hash "user:password" into a `Proof`. A trailing newline, as from a file, is ignored."""
    name = credential[:1000].partition(b":")[0].decode(errors="replace")
    return Proof(name, hashlib.sha256(credential.rstrip(b"\r\n")).digest())


def salted(proof: Proof, salt: bytes) -> bytes:
    """Return what is stored of a user's password: a salt of SALT_BYTES, and the slow hash."""
    return salt + hashlib.pbkdf2_hmac("sha256", proof.secret, salt, ROUNDS)


def proven_id(name: str, number: int) -> Id:
    """Return the identity of a user who has shown the password with this number."""
    return Id("digest", f"{name}{PROVEN}{number}")


def proven_in(who: Id) -> tuple[str, int]:
    """Return the user name and password number of a verified login; otherwise ("", 0)."""
    name, mark, number = (who.id or "").partition(PROVEN)
    return (name, int(number)) if mark and who.scheme == "digest" else ("", 0)
