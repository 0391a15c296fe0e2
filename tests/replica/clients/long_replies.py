"""Helpers for replies so long that a replica builds them in steps, such as big child lists."""

from coord.base.wire import requests as r
from coord.base.wire.opcodes import OpCode
from coord.core.operations.slices import SLICE_NAMES
from coord.core.state.dict_store import DictStore
from coord.core.state.record import with_children
from tests.replica.served import Served, ServedClient

MANY = 2 * SLICE_NAMES + 1


def fill(served: Served, store: DictStore, parent: str, names: list[str]) -> None:
    """Create a znode, and put its children straight into the store, which is quicker."""
    served.attached().create(parent)
    served.commit()
    grow(served, store, parent, names)


def grow(served: Served, store: DictStore, parent: str, names: list[str]) -> None:
    path = parent.encode()
    record = child = store.get(path)
    for name in names:
        record = with_children(record, path, served.machine.zxid, 1, 0)
        store.put(path + b"/" + name.encode(), child)
    store.put(path, record)


def children(client: ServedClient, path: str = "/wide") -> int:
    return client.send(OpCode.GET_CHILDREN, r.GetChildrenRequest(path, watch=False))


def finish(served: Served) -> None:
    served.clients.go_on()
    while served.clients.back_pressure.sliced:
        served.clients.go_on()


def long_reply():
    yield
    return [bytes(1000)]
