"""Random operations give the same replies and the same tree as a naive model of ZooKeeper."""

from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from coord.base import jute
from coord.base.wire import requests as r
from coord.base.wire.errors import ZooKeeperError
from coord.base.wire.multi import MultiOperation, MultiRequest
from coord.base.wire.numbers import OpCode
from coord.core.state.tree import recompute_digest
from coord.core.state.ttl_and_containers import reapable
from tests.operations.server import LoneReplica
from tests.operations.shell import OPEN
from tests.simulation.model import Model

NAMES = st.sampled_from(["a", "b", "c"])
PATHS = st.one_of(
    st.lists(NAMES, min_size=1, max_size=4).map(lambda names: "/" + "/".join(names)),
    st.sampled_from(["/", "/zookeeper", "/zookeeper/quota", "/a/", "/a/b/c/a0000000000"]),
)
DATA = st.sampled_from([b"", b"x", b"longer data"])
VERSIONS = st.sampled_from([-1, -1, 0, 1, 2, -2])


def request(opcode, record, *fields):
    drawn = (each if isinstance(each, st.SearchStrategy) else st.just(each) for each in fields)
    return st.builds(MultiOperation, st.just(opcode), st.builds(record, *drawn))


PARTS = st.one_of(
    request(OpCode.CREATE, r.CreateRequest, PATHS, DATA, OPEN, st.sampled_from([0, 0, 1, 3])),
    request(OpCode.CREATE2, r.CreateRequest, PATHS, DATA, OPEN, 2),
    request(OpCode.CREATE_CONTAINER, r.CreateRequest, PATHS, DATA, OPEN, 4),
    request(OpCode.CREATE_TTL, r.CreateTtlRequest, PATHS, DATA, OPEN, st.integers(5, 6), 1000),
    request(OpCode.SET_DATA, r.SetDataRequest, PATHS, DATA, VERSIONS),
    request(OpCode.DELETE, r.DeleteRequest, PATHS, VERSIONS),
    request(OpCode.CHECK, r.CheckRequest, PATHS, VERSIONS),
)
"""A strategy for the operations that a multi may contain."""
WRITES = st.one_of(
    PARTS.filter(lambda part: part.opcode != OpCode.CHECK),
    request(OpCode.SET_ACL, r.SetAclRequest, PATHS, OPEN, VERSIONS),
    request(OpCode.MULTI, MultiRequest, st.lists(PARTS, max_size=6).map(tuple)),
)


class TreeAgainstModel(RuleBasedStateMachine):
    @initialize()
    def begin(self):
        self.server = LoneReplica()
        self.model = Model()
        self.model.found()
        self.connections = {}
        for number in (1, 2):
            self.reconnect(number)

    def reconnect(self, number):
        self.connections[number] = self.server.connect()
        self.model.zxid += 1

    @rule(number=st.integers(1, 2), write=WRITES)
    def write(self, number, write):
        connection = self.connections[number]
        model = self.model
        model.zxid = model.zxid + 1
        model.time_ms = self.server.time_ms
        try:
            answer = 0, connection.ask_bytes(write.opcode, jute.encode(write.request))
        except ZooKeeperError as error:
            answer = error.code, b""
        session = connection.session_id
        assert answer == model.apply(write.opcode, write.request, session, frozenset())

    @rule(number=st.integers(1, 2))
    def close(self, number):
        connection = self.connections[number]
        self.model.zxid += 1
        self.model.end_session(connection.session_id)
        connection.ask(OpCode.CLOSE_SESSION, r.CloseSessionRequest())
        self.reconnect(number)

    @rule(passes_ms=st.sampled_from([1, 600, 300_001]))
    def reap(self, passes_ms):
        self.server.time_ms += passes_ms
        found = reapable(self.server.machine.store, self.server.time_ms, 1000)
        expected = {p for p, n in self.model.nodes.items() if is_reapable(n, self.server.time_ms)}
        assert {path.decode() for path, _, _ in found} == expected
        for path, mzxid, pzxid in found:
            self.model.zxid += 1
            self.model.reap(path.decode(), mzxid, pzxid)
            self.server.reap(path, mzxid, pzxid)

    @invariant()
    def the_tree_is_the_models(self):
        machine = self.server.machine
        connection = self.connections[1]
        nodes = self.model.nodes
        assert (machine.zxid, machine.node_count) == (self.model.zxid, len(nodes))
        for path in nodes.keys() - {"/zookeeper/config"}:
            state = self.model.at(path, machine.zxid)
            reply = connection.ask(OpCode.GET_DATA, r.GetDataRequest(path, False))
            assert (reply.data, jute.encode(reply.stat)) == (state.data, state.stat), path
            names = connection.ask(OpCode.GET_CHILDREN, r.GetChildrenRequest(path, False)).children
            assert sorted(names) == sorted(state.children)
            request = r.GetAllChildrenNumberRequest(path)
            total = connection.ask(OpCode.GET_ALL_CHILDREN_NUMBER, request).total
            assert total == len(below(path, nodes)), path

    @invariant()
    def what_is_kept_beside_the_tree_is_right(self):
        machine = self.server.machine
        nodes = self.model.nodes
        assert machine.digest == recompute_digest(machine.store)
        for connection in self.connections.values():
            paths = connection.ask(OpCode.GET_EPHEMERALS, r.GetEphemeralsRequest("/")).paths
            session = connection.session_id
            assert list(paths) == sorted(p for p, n in nodes.items() if n.owner == session)
        assert machine.ephemeral_count == sum(1 for node in nodes.values() if node.owner)
        request = r.GetDataRequest("/zookeeper/config", False)
        config = self.connections[1].ask(OpCode.GET_DATA, request).data
        data = sum(len(path) + len(node.data) for path, node in nodes.items())
        assert machine.data_bytes == data + len(config)


def below(path, paths):
    prefix = path.rstrip("/") + "/"
    return [each for each in paths if each.startswith(prefix) and each != "/"]


def is_reapable(node, now_ms):
    """Whether this is a childless TTL or container znode that the server should now delete."""
    if node.children or (node.is_container and node.version and node.data):
        return False
    is_old = now_ms > node.mtime + (node.ttl_ms or 300_000)
    return is_old if node.ttl_ms else node.is_container and (is_old or node.creates > 0)


TreeAgainstModel.TestCase.settings = settings(
    stateful_step_count=25, suppress_health_check=list(HealthCheck)
)
TestTreeAgainstModel = TreeAgainstModel.TestCase
