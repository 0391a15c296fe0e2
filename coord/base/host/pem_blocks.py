"""Finds the blocks of a PEM text, even if they are indented or glued together."""

import re
from typing import Final, NamedTuple

_BLOCK: Final = rb"-----BEGIN ([A-Z0-9 ]+)-----([A-Za-z0-9+/=\s]+)-----END \1-----"
_TIDY_BODY: Final = rb"\r?\n(?:\S+\r?\n)+"
_LINE_LENGTH: Final = 64


class Block(NamedTuple):
    """A certificate or a key, as it is written."""

    label: bytes
    body: bytes
    line: int
    begins_line: bool
    ends_line: bool

    @property
    def is_tidy(self) -> bool:
        """Whether OpenSSL is sure to read the block as it is written."""
        return self.begins_line and self.ends_line and bool(re.fullmatch(_TIDY_BODY, self.body))

    @property
    def tidied(self) -> bytes:
        """The block as OpenSSL would write it."""
        body = b"".join(self.body.split())
        lines = b"\n".join(body[at : at + _LINE_LENGTH] for at in range(0, len(body), _LINE_LENGTH))
        return b"-----BEGIN %s-----\n%s\n-----END %s-----\n" % (self.label, lines, self.label)


def blocks_in(text: bytes) -> list[Block]:
    """Return the blocks in their order. A block with # before each line is a comment."""
    blocks = []
    line = 1
    counted = 0
    for found in re.finditer(_BLOCK, text):
        start, end = found.span()
        line += _line_ends(text[counted:start])
        counted = start
        begins_line = start == 0 or text.startswith(b"\n", start - 1)
        ends_line = end == len(text) or text.startswith((b"\n", b"\r\n"), end)
        blocks.append(Block(found[1], found[2], line, begins_line, ends_line))
    return blocks


def read_by_zookeeper(blocks: list[Block]) -> list[Block]:
    """Return the certificates that ZooKeeper finds. Source: its util/PemReader.java.

    It misses one with spaces in its base64, and one that begins where the previous one ends.
    """
    found = []
    last_line = 0
    for block in blocks:
        is_readable = block.line > last_line and re.fullmatch(rb"\s+\S[^ \t]*", block.body)
        if b"CERTIFICATE" in block.label and is_readable:
            found.append(block)
            last_line = block.line + _line_ends(block.body)
    return found


def _line_ends(text: bytes) -> int:
    return text.count(b"\n") + text.count(b"\r") - text.count(b"\r\n")
