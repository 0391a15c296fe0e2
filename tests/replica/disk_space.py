"""What a replica is told about a disk that has plenty of room."""

from coord.replica.disk_reserve import MIB, Space

ROOMY = Space(100_000 * MIB, 50_000 * MIB, 0, 0)
