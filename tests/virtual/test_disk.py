"""A replica's disk in memory."""

from types import SimpleNamespace

from coord.core.virtual.disk import MemoryDisk


def test_a_read_of_the_disk_fills_its_limit_and_has_at_least_one_entry():
    disk = MemoryDisk(1)
    disk.entries = [SimpleNamespace(payload=b"12345")] * 3
    assert [len(disk.read(1, 3, limit)) for limit in (0, 9, 10, 99)] == [1, 1, 2, 3]
