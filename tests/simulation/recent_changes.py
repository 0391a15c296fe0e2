"""Checks a replica's list of recent changes, which `zk.changes` reads, against the model.

The list must hold the model's creates, deletes and data changes that the reader may see, except the
oldest, which it has evicted (invariant 37 of `history`). /zookeeper/config is left out.
"""

from collections import defaultdict

from coord.base import jute
from coord.base.wire.numbers import EventType, OpCode, Permission
from coord.base.wire.requests import ALL_OF_ZXID, ChangesReply, ChangesRequest
from coord.client._base.znodes import read_znode
from coord.core.operations.context import Caller
from coord.core.operations.machine import StateMachine
from coord.core.state.permissions import SUPER
from coord.server.history.visibility import path_and_ancestors
from tests.simulation.access import NOBODY, READ
from tests.simulation.invariant_table import exercised
from tests.simulation.invariants import require
from tests.simulation.model import permits


def _told(machine: StateMachine, caller: Caller) -> list[tuple]:
    place = (machine.recent.lost_zxid, ALL_OF_ZXID)
    told = []
    while place != (machine.zxid, ALL_OF_ZXID):
        frame = bytes(8) + jute.encode(ChangesRequest("/", True, *place, watch=False))
        reply = jute.decode_all(ChangesReply, machine.answer(caller, OpCode.CHANGES, frame))
        place = reply.zxid, reply.number
        told += reply.changes
    return [
        (each.zxid, each.event, each.path, read_znode(each.body).data if each.body else None)
        for each in told
        if each.path != "/zookeeper/config"
    ]


def _deleted(model) -> dict[str, list[tuple]]:
    """Map each path to (zxid of create, zxid of delete, last ACL) of each deleted znode there."""
    created = {}
    gone = defaultdict(list)
    for path, each in model.changes:
        if each.event == EventType.NODE_CREATED:
            created[path] = each.zxid
        elif each.event == EventType.NODE_DELETED:
            gone[path].append((created.get(path, 0), each.zxid, each.acl))
    return gone


def check_changes(world, machine: StateMachine) -> None:
    """Check a replica's recent changes, as the super user and as an anonymous client read them.

    The anonymous client is left out if it has no access to the root. The replica must have applied
    everything that the model has.
    """
    model = world.history.model
    nobody = frozenset()
    every = []
    public = []
    gone = _deleted(model)
    for path, each in model.changes:
        if each.zxid > machine.recent.lost_zxid and each.event != EventType.NODE_CHILDREN_CHANGED:
            data = None if each.event == EventType.NODE_DELETED else each.data
            every.append((each.zxid, each.event, path, data))
            acls = [each.acl]
            for above in path_and_ancestors(path, "/"):
                acls.append(model.at(above, model.zxid).acl)
                acls += [acl for first, last, acl in gone[above] if first <= each.zxid <= last]
            if all(permits(acl, nobody, Permission.READ) for acl in acls):
                public.append(every[-1])
    is_public = world.history.access.now.serves(NOBODY, "/", READ)
    for identities, expected in (((SUPER,), every), ((), public))[: 1 + is_public]:
        caller = Caller(0, identities, None, lambda *_event: None)
        require(_told(machine, caller) == expected, "37: a replica tells other changes")
    world.counts[exercised(37)] += bool(every)
