"""The checksum of every stored value, because LMDB has none.

It is a CRC-32 over key and value, so a value under the wrong key fails too. The checksum follows
the value in little-endian order, so the CRC-32 over key, value and checksum is a constant.
"""

from typing import Final

from librt.strings import BytesWriter, write_i32_le

from coord.core.state.record import crc32, crc32_over

_RESIDUE: Final = 0x2144DF1C


def with_checksum(key: bytes, value: bytes) -> bytes:
    """Return what to store under the key."""
    checksum = BytesWriter()  # `int.to_bytes` takes longer than the checksum
    write_i32_le(checksum, signed_i32(crc32_over(key, value)))
    return value + checksum.getvalue()


def signed_i32(checksum: int) -> int:
    """Return the signed number that has the same 32 bits."""
    return checksum - ((checksum & 0x8000_0000) << 1)


def verified(key: bytes, stored: bytes) -> bytes | None:
    """Return the value stored under the key; None when it is damaged."""
    if crc32(stored, crc32(key)) != _RESIDUE:
        return None
    return stored[:-4]
