"""The memory that a process may use, as read from imitations of /proc and of cgroups."""

import sys

import pytest

from coord.base.host.memory import Memory, measure_memory

HOST = Memory(8192, 4096)
V1 = "cgroup cgroup rw,memory"
V2 = "cgroup2 cgroup2 rw,memory_recursiveprot"


@pytest.fixture
def measured(tmp_path):
    def measure(memberships, files, kind=V2, root="/"):
        texts = {
            "meminfo": "MemTotal:   8 kB\nMemFree:   1 kB\nMemAvailable:   4 kB",
            "self/cgroup": memberships,
            "self/mountinfo": rf"36 27 0:32 {root} {tmp_path}/c\040groups rw shared:9 - {kind}",
            **{f"c groups/{name}": text for name, text in files.items()},
        }
        for name, text in texts.items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_text(f"{text}\n")
        return measure_memory(tmp_path)

    return measure


@pytest.mark.parametrize("limit", ["max", 9000])
def test_without_a_lower_limit_the_host_counts(measured, limit):
    assert measured("0::/a", {"a/memory.max": limit}) == HOST


@pytest.mark.parametrize("lowest", ["a/b/memory.max", "a/b/memory.high", "a/memory.max"])
def test_the_lowest_limit_of_a_cgroup_and_its_ancestors_counts(measured, lowest):
    files = {"a/b/memory.max": 900, "a/other/memory.max": 1, lowest: 500}
    assert measured("0::/a/b", files) == Memory(500, 500, is_cgroup=True)


def test_cached_files_are_available_but_shared_memory_is_not(measured):
    stat = "anon 100\nfile 350\nshmem 300\ninactive_file 20\nactive_file 30"
    files = {"memory.max": 500, "memory.current": 450, "memory.stat": stat}
    assert measured("0::/", files).available_bytes == 100


def test_only_reclaimable_slabs_are_available(measured):
    stat = "slab_reclaimable 300\nslab_unreclaimable 100\nslab 400"
    files = {"memory.max": 500, "memory.current": 450, "memory.stat": stat}
    assert measured("0::/", files).available_bytes == 350


@pytest.mark.parametrize("meminfo", ["", "MemTotal: 8 kB"])
def test_a_cgroup_alone_does_not_tell_the_available_memory(measured, tmp_path, meminfo):
    assert measured("0::/", {"memory.max": 500}).tells_available
    (tmp_path / "meminfo").write_text(meminfo)
    assert measure_memory(tmp_path) == Memory(500, 0, is_cgroup=True, tells_available=False)


def test_a_full_ancestor_leaves_little_available_below_the_own_limit(measured):
    files = {"a/b/memory.max": 500, "a/memory.max": 900, "a/memory.current": 890}
    assert measured("0::/a/b", files) == Memory(500, 10, is_cgroup=True)


def test_a_container_of_v1_finds_its_own_part_of_the_hierarchy(measured):
    files = {
        "memory.limit_in_bytes": 500,
        "memory.usage_in_bytes": 450,
        "memory.stat": "active_file 1\ntotal_inactive_file 20\ntotal_active_file 30",
    }
    memberships = "5:cpu:/\n4:memory:/docker/a\\x2db\n0::/"
    found = measured(memberships, files, V1, root=r"/docker/a\134x2db")
    assert found == Memory(500, 100, is_cgroup=True)


def test_v1_tells_the_limit_of_a_hidden_ancestor(measured):
    files = {"memory.limit_in_bytes": 900, "memory.stat": "hierarchical_memory_limit 500"}
    assert measured("4:memory:/", files, V1).total_bytes == 500


@pytest.mark.parametrize(("memberships", "root"), [("0::/../a", "/"), ("0::/a", "/b"), ("", "/")])
def test_the_limit_of_a_foreign_cgroup_does_not_count(measured, memberships, root):
    assert measured(memberships, {"memory.max": 500}, root=root) == HOST


def test_without_proc_only_the_size_of_the_host_is_known(tmp_path):
    found = measure_memory(tmp_path)
    assert 1 << 20 < found.total_bytes < sys.maxsize
    assert found.available_bytes == 0


def test_this_host_can_be_measured():
    assert 1 << 20 < measure_memory().total_bytes < sys.maxsize
