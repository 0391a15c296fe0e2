"""A state machine without consensus, with helpers for reservations (locks with a TTL)."""

from coord.base.wire.numbers import OpCode
from coord.base.wire.requests import CreateRequest
from coord.base.wire.reservations import ChangeReservationRequest, ReserveRequest
from coord.client import OPEN_ACL
from coord.core.operations.sessions import ElapseRequest, Internal
from coord.core.state.store import Table
from coord.core.state.tree import recompute_digest
from tests.operations.server import SETTINGS, LoneReplica


class Reserving(LoneReplica):
    def __init__(self, settings=SETTINGS):
        super().__init__(settings)
        self.client = self.connect()

    def reserve(self, time_ms=1000, key=b"a", path="/x"):
        request = ReserveRequest(path, b"me", OPEN_ACL, key, time_ms, 5000)
        return self.client.ask(OpCode.RESERVE, request)

    def change(self, act, time_ms=0, key=b"a", token=0):
        request = ChangeReservationRequest("/x", key, token, act, time_ms)
        return self.client.ask(OpCode.CHANGE_RESERVATION, request).stage

    def create(self, path, data=b"", acl=OPEN_ACL):
        self.client.ask(OpCode.CREATE, CreateRequest(path, data, acl, 0))

    def elapse(self, elapsed_ms, seen_zxid=None):
        self.internal(Internal.ELAPSE, ElapseRequest(seen_zxid or self.machine.zxid, elapsed_ms))

    @property
    def names(self):
        return set(self.machine.store.children(b"/x"))

    def assert_ends_after(self, time_ms):
        names = self.names
        self.elapse(time_ms - 1)
        assert self.names == names != set()
        self.elapse(1)
        assert not self.names
        store = self.machine.store
        assert not [*store.rows(Table.RESERVATIONS), *store.rows(Table.TIMERS)]
        assert recompute_digest(store) == self.machine.digest
