"""Decompresses Snappy, with which ZooKeeper may compress snapshots.

    magic, 8 bytes | version u32 | compatible version u32 | blocks
    block          length u32 | compressed bytes

Source: SnappyOutputStream.java of snappy-java.
"""

from collections.abc import Iterator
from contextlib import suppress
from typing import BinaryIO, Final

lazy import cramjam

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
    with suppress(cramjam.DecompressionError):
        if cramjam.snappy.decompress_raw_len(block) <= _BLOCK_MAX:
            return bytes(cramjam.snappy.decompress_raw(block))
    raise ValueError(
        "the compressed ZooKeeper snapshot is damaged: a Snappy block is invalid. The import tries"
        " an older snapshot"
    )
