"""Fakes for tests of links between replicas: a Hello message, a node, and a transport."""

from types import SimpleNamespace

from coord.core.consensus.messages import DiskProgress
from coord.core.replica.messages import VERSION, Hello, decode
from coord.core.state.genesis import FORMAT_LEVEL

HERE = DiskProgress(0x701, 0x701, 40)


class FakeTransport:
    def __init__(self, shown=frozenset({1, 2, 3})):
        self.address = "10.0.0.9:1"
        self.unsent_bytes = 0
        self.sent: list[object] = []
        self.closed = False
        self.shown = shown

    def vouches_for(self, peer):
        return peer in self.shown

    def send(self, frame):
        self.sent.append(decode(frame))

    def close(self):
        self.closed = True


def known(replica, ensemble=77, members=(1, 2, 3), **more):
    """Return a fake consensus node, with the fields that a replica's peer handshake reads."""
    is_not = dict.fromkeys(("is_untried", "serves", "is_relied_on"), False)
    votes = {"leader": replica, "counts": lambda peer, disk_id: disk_id == 1000 + peer}
    return SimpleNamespace(
        disk=(replica, 1000 + replica),
        ensemble=ensemble,
        others=tuple({*members} - {replica}),
        progress=lambda: HERE,
        **is_not | {"has_stable_members": True, "has_joined": True} | votes | more,
    )


def hello(sender, receiver, ensemble=77, version=VERSION, progress=HERE, disk_id=0):
    disk_id = disk_id or 1000 + sender
    return Hello(version, ensemble, sender, receiver, disk_id, progress, FORMAT_LEVEL)
