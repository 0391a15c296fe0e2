"""Reads a whole subtree, to compare it between ZooKeeper and coord."""

from coord.core.state import record
from tests.support import frames


def seen_below(probe, path):
    """Yield the path, data, stat and ACL of the znode at `path` and of each descendant."""
    data, stat = probe.get(path)
    acl = probe.call(frames.GET_ACL, frames.text(path)).body[: -record.STAT_SIZE]
    yield path, (data, stat, acl)
    for name in probe.children(path)[0]:
        yield from seen_below(probe, f"{path.rstrip('/')}/{name}")
