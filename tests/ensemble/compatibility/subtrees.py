"""Reads a whole subtree, to compare it between ZooKeeper and coord."""

from coord.state import record
from tests.support import frames


def seen_below(probe, path):
    """All that there is at a path and below it."""
    data, stat = probe.get(path)
    acl = probe.call(frames.GET_ACL, frames.text(path)).body[: -record.STAT_SIZE]
    yield path, (data, stat, acl)
    for name in probe.children(path)[0]:
        yield from seen_below(probe, f"{path.rstrip('/')}/{name}")
