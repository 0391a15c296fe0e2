"""`ROOMY`: a measurement of disk space that shows plenty of room, to give to a replica."""

from coord.core.replica.disk_reserve import MIB, Space

ROOMY = Space(100_000 * MIB, 50_000 * MIB, 0, 0)
