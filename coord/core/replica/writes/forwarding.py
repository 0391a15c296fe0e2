"""Encodes and decodes `Forward` as `messages` does, but faster: each forwarded write needs it."""

from typing import Final

from librt.strings import BytesWriter, read_i32_be, write_i32_be

from coord.core.replica.messages import Forward

_TAG: Final[int] = Forward.TAG
_BUNDLE_AT: Final = 5


def encode_forward(bundle: bytes) -> bytes:
    """Return the frame of a Forward."""
    head = BytesWriter()
    head.append(_TAG)
    write_i32_be(head, len(bundle))
    return head.getvalue() + bundle


def decode_forward(frame: bytes) -> Forward | None:
    """Read a Forward whose bundle fills the frame; None for anything else."""
    size = len(frame) - _BUNDLE_AT
    if size < 0 or frame[0] != _TAG or read_i32_be(frame, 1) != size:
        return None
    return Forward(frame[_BUNDLE_AT:])
