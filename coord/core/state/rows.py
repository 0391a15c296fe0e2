"""The rows of the tables beside the znodes: their checksums and their keys.

A stored value is `checksum u32 | value`. The checksum covers table, key and value, and is added to
the digest, the sum by which replicas compare their states.
"""

from hashlib import blake2b
from struct import Struct
from typing import Final

from librt.strings import BytesWriter, read_i64_be, write_i32_be, write_i64_be

from coord.core.state.paths import last_slash
from coord.core.state.record import crc32, wrapped
from coord.core.state.store import Table

_HASH_SIZE: Final = 16
_PATH_LENGTH_MAX: Final = 180
"""A key holds the hash of a longer path, because keys have at most 204 bytes."""

_NUMBER: Final = Struct(">q")
_HASHES_MAX: Final = 256
_HASHES: Final[dict[bytes, bytes]] = {}
"""A cache of the hashes of parents: a lock needs that of its path six times."""


def term_of(table: Table, key: bytes, value: bytes) -> int:
    """Return the checksum of a row."""
    return crc32(key + value, table)


def sealed(term: int, value: bytes) -> bytes:
    """Return a row's value behind its checksum."""
    packed = BytesWriter()
    write_i32_be(packed, wrapped(term))
    packed.write(value)
    return packed.getvalue()


def number_key(number: int) -> bytes:
    """Return a session id or a due time as a key, or as the prefix of keys."""
    return _NUMBER.pack(number)


def number_in(key: bytes) -> int:
    """Return the session id or the due time that a key begins with."""
    return read_i64_be(key, 0)


def listed_key(number: int, path: bytes) -> bytes:
    """Return a znode's key under its owner in EPHEMERALS, or under its due time in REAPABLE.

    Siblings are adjacent and, unless their names are long, sorted as in the tree's file. Deleting
    them in this order rewrites each page of that file once, instead of one page for each znode.
    """
    cut = last_slash(path)
    key = BytesWriter()
    write_i64_be(key, number)
    key.write(_cached_hash(path[:cut]))
    key.write(path_key(path[cut:]))
    return key.getvalue()


def siblings_prefix(key: bytes) -> bytes:
    """Return what a `listed_key` shares with the keys of its siblings; all of a `hashed_key`."""
    return key[: _NUMBER.size + _HASH_SIZE]


def hashed_key(number: int, path: bytes) -> bytes:
    """Return a znode's key in the same tables before format level 9."""
    return _NUMBER.pack(number) + _hash(path)


def path_key(path: bytes) -> bytes:
    """Return a path as a key, or as the end of a key. No path begins with `#`."""
    return path if len(path) <= _PATH_LENGTH_MAX else b"#" + _hash(path)


def _hash(path: bytes) -> bytes:
    return blake2b(path, digest_size=_HASH_SIZE).digest()


def _cached_hash(path: bytes) -> bytes:
    hashed = _HASHES.get(path)  # a hit in `lru_cache` costs four times as much
    if hashed is None:
        hashed = _hash(path)
        if len(_HASHES) >= _HASHES_MAX:
            _HASHES.clear()
        if len(path) <= _PATH_LENGTH_MAX:
            _HASHES[path] = hashed
    return hashed
