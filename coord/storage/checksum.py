"""The checksum of every stored value, because LMDB has none.

It is a CRC-32 over key and value, so a value under the wrong key fails too. The checksum follows
the value in little-endian order, so the CRC-32 over key, value and checksum is a constant.
"""

from typing import Final

from coord.state.record import crc32, crc32_over

_RESIDUE: Final = 0x2144DF1C


def with_checksum(key: bytes, value: bytes) -> bytes:
    """Return what to store under the key."""
    return value + crc32_over(key, value).to_bytes(4, "little")


def verified(key: bytes, stored: bytes) -> bytes | None:
    """Return the value stored under the key; None when it is damaged."""
    if crc32(stored, crc32(key)) != _RESIDUE:
        return None
    return stored[:-4]
