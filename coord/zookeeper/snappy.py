"""Decompresses Snappy, with which ZooKeeper may compress snapshots.

    magic, 8 bytes | version u32 | compatible version u32 | blocks
    block          length u32 | compressed bytes

A compressed block starts with its expanded length as a varint. Literals and back references follow.
Source: SnappyOutputStream.java of snappy-java, and format_description.txt of google/snappy.
"""

from collections.abc import Iterator
from typing import BinaryIO, Final

MAGIC: Final = b"\x82SNAPPY\0"
_HEAD_SIZE: Final = 16
_BLOCK_MAX: Final = 64 << 20
"""Far above any real block: ZooKeeper compresses 32 KiB at a time."""


def blocks_in(file: BinaryIO) -> Iterator[bytes]:
    """Yield the expanded blocks. Raises ValueError."""
    if not file.read(_HEAD_SIZE).startswith(MAGIC):
        raise ValueError(
            "the compressed ZooKeeper snapshot is damaged: it does not begin with Snappy's header."
            " The import tries an older snapshot"
        )
    while head := file.read(4):
        length = int.from_bytes(head)
        block = file.read(min(length, _BLOCK_MAX))
        if len(head) < 4 or len(block) < length:
            raise ValueError(
                "the compressed ZooKeeper snapshot is damaged: its last Snappy block is cut short."
                " The import tries an older snapshot"
            )
        yield _expanded(block)


def _expanded(block: bytes) -> bytes:
    length, at = _varint(block)
    made = bytearray()
    while at < len(block):
        tag = block[at]
        at += 1
        if tag & 3:
            at = _copy(made, block, tag, at)
            continue
        size = tag >> 2
        if size >= 60:  # the size is in the next 1 to 4 bytes
            end = at + size - 59
            size = int.from_bytes(block[at:end], "little")
            at = end
        made += block[at : at + size + 1]
        at += size + 1
    if len(made) != length:
        raise ValueError(
            f"the compressed ZooKeeper snapshot is damaged: a Snappy block expands to {len(made)}"
            f" bytes, but its header says {length}. The import tries an older snapshot"
        )
    return bytes(made)


def _copy(made: bytearray, block: bytes, tag: int, at: int) -> int:
    """Expand a back reference. Return where the next element begins."""
    if tag & 3 == 1:
        size, end = (tag >> 2 & 7) + 4, at + 1
        distance = tag >> 5 << 8 | int.from_bytes(block[at:end])
    else:
        size, end = (tag >> 2) + 1, at + (2 if tag & 3 == 2 else 4)
        distance = int.from_bytes(block[at:end], "little")
    start = len(made) - distance
    if not distance or start < 0:
        raise ValueError(
            "the compressed ZooKeeper snapshot is damaged: a Snappy block refers to data before its"
            " start. The import tries an older snapshot"
        )
    repeated = made[start : start + size]
    if distance < size:  # the reference overlaps its own output
        repeated = (repeated * (size // distance + 1))[:size]
    made += repeated
    return end


def _varint(block: bytes) -> tuple[int, int]:
    number = 0
    for at, byte in enumerate(block[:5]):
        number |= (byte & 0x7F) << 7 * at
        if byte < 0x80:
            return number, at + 1
    raise ValueError(
        "the compressed ZooKeeper snapshot is damaged: a Snappy block does not begin with a valid"
        " length. The import tries an older snapshot"
    )
