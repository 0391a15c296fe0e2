"""The random requests of simulated clients. They use few paths, so that they often collide."""

import random
from typing import Any

from coord.base.wire import requests as r
from coord.base.wire.multi import MultiOperation, MultiRequest
from coord.base.wire.numbers import CreateFlag, OpCode, Permission
from coord.base.wire.records import Acl, Id
from coord.core.state.permissions import digest_id
from tests.simulation.model import ANYONE, OPEN

USERS = (b"ann:1", b"bob:2")
"""Digest credentials. A client authenticates with none, one or both of them."""
ANN, BOB = (Id("digest", digest_id(user)) for user in USERS)
FAMILY = Permission.CREATE | Permission.DELETE
"""Every ACL lets anyone create and delete children, so that writes keep colliding."""
ACLS = (
    OPEN,
    OPEN,
    OPEN,
    (Acl(Permission.ALL - Permission.READ, ANYONE), Acl(Permission.READ, ANN)),
    (Acl(Permission.ALL - Permission.READ, ANYONE), Acl(Permission.READ, BOB)),
    (Acl(Permission.ALL - Permission.ADMIN, ANYONE), Acl(Permission.ADMIN, ANN)),
    (Acl(FAMILY, ANYONE), Acl(Permission.ADMIN, ANN), Acl(Permission.ALL, BOB)),
)
PARENTS = ("/a", "/b", "/c")
CONTAINER = "/k"
ONLY_CHILD = "/k/0"
LOCK = "/lock"
FLAGS = (
    CreateFlag.PERSISTENT,
    CreateFlag.PERSISTENT,
    CreateFlag.EPHEMERAL,
    CreateFlag.PERSISTENT_SEQUENTIAL,
    CreateFlag.EPHEMERAL_SEQUENTIAL,
)

Draw = tuple[OpCode, Any]


class Workload:
    def __init__(self, rng: random.Random, *, syncs: int, lock: str = LOCK) -> None:
        """Draw requests with `rng`, about `syncs` syncs for every 100 other requests.

        Each sync interrupts the fast path, on which voters commit without the leader. Runs that use
        the fast path therefore want few syncs.
        """
        self._random = rng
        self._lock = lock
        self._written = 0
        self._drawers = (
            (self._create, 22),
            (self._set, 22),
            (self._set_acl, 6),
            (self._delete, 10),
            (self._multi, 8),
            (self._container, 2),
            (self._get, 14),
            (self._exists, 8),
            (self._children, 8),
            (self._sync, syncs),
        )
        self._kinds = [drawer for drawer, weight in self._drawers for _ in range(weight)]

    def draw(self) -> Draw:
        return self._random.choice(self._kinds)()

    def lock(self) -> Draw:
        return OpCode.CREATE, r.CreateRequest(self._lock, self._data(), OPEN, CreateFlag.EPHEMERAL)

    def unlock(self) -> Draw:
        return OpCode.DELETE, r.DeleteRequest(self._lock, -1)

    def _data(self) -> bytes:
        self._written += 1
        return b"%d" % self._written + bytes(300 if self._random.random() < 0.02 else 0)

    def _path(self) -> str:
        if self._random.random() < 0.15:
            return ONLY_CHILD
        parent = self._random.choice(PARENTS)
        return parent if self._random.random() < 0.2 else f"{parent}/{self._random.randrange(4)}"

    def _acl(self) -> tuple[Acl, ...]:
        return self._random.choice(ACLS)

    def _version(self) -> int:
        return -1 if self._random.random() < 0.7 else self._random.randrange(4)

    def _create(self) -> Draw:
        opcode = self._random.choice((OpCode.CREATE, OpCode.CREATE2))
        path = self._path()
        flags = self._random.choice(FLAGS)
        if path in PARENTS or path == ONLY_CHILD:
            flags = CreateFlag.PERSISTENT
        return opcode, r.CreateRequest(path, self._data(), self._acl(), flags)

    def _container(self) -> Draw:
        path = CONTAINER if self._random.random() < 0.7 else self._path()
        record = r.CreateRequest(path, self._data(), self._acl(), CreateFlag.CONTAINER)
        return OpCode.CREATE_CONTAINER, record

    def _set(self) -> Draw:
        return OpCode.SET_DATA, r.SetDataRequest(self._path(), self._data(), self._version())

    def _set_acl(self) -> Draw:
        return OpCode.SET_ACL, r.SetAclRequest(self._path(), self._acl(), self._version())

    def _delete(self) -> Draw:
        return OpCode.DELETE, r.DeleteRequest(self._path(), self._version())

    def _check(self) -> Draw:
        return OpCode.CHECK, r.CheckRequest(self._path(), self._version())

    def _multi(self) -> Draw:
        drawers = (self._create, self._set, self._delete, self._check)
        parts = [self._random.choice(drawers)() for _ in range(self._random.randint(1, 3))]
        return OpCode.MULTI, MultiRequest(tuple(MultiOperation(*part) for part in parts))

    def _watch(self) -> bool:
        return self._random.random() < 0.4

    def _get(self) -> Draw:
        return OpCode.GET_DATA, r.GetDataRequest(self._path(), self._watch())

    def _exists(self) -> Draw:
        return OpCode.EXISTS, r.ExistsRequest(self._path(), self._watch())

    def _children(self) -> Draw:
        path = self._random.choice(PARENTS)
        return OpCode.GET_CHILDREN2, r.GetChildren2Request(path, self._watch())

    def _sync(self) -> Draw:
        return OpCode.SYNC, r.SyncRequest("/")
