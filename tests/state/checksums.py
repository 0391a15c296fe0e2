"""Checks stored znode records and table rows against their own checksums."""

from zlib import crc32

from coord.core.state import record as znode
from coord.core.state import rows


def is_intact(path, record):
    """Whether a stored znode's record is undamaged and belongs to `path`, by its checksum."""
    if len(record) < znode.ACL_AT + 4 + znode.STAT_SIZE:
        return False
    return crc32(record[znode.HEAD_AT :], crc32(path)) == znode.checksum_of(record)


def is_row_intact(table, key, stored):
    """Whether a stored row is undamaged and belongs to this table and key, by its checksum."""
    return len(stored) >= 4 and rows.term_of(table, key, stored[4:]) == znode.checksum_of(stored)
