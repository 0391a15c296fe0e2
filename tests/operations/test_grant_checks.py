"""Which requests need a grant with `access=closed`, and what a grant covers.

A *grant* is a user's right to read or write a subtree.
"""

import attrs
import pytest

from coord.base import jute
from coord.base.wire import requests as r
from coord.base.wire import reservations
from coord.base.wire.errors import NoAuth, ZooKeeperError
from coord.base.wire.multi import MultiOperation, MultiRequest
from coord.base.wire.numbers import OpCode
from coord.core.operations import table
from coord.core.operations.grant_checks import Grant
from coord.core.state.permissions import SUPER
from coord.core.state.tree import recompute_digest
from tests.operations.server import SETTINGS, error_of, grant
from tests.operations.shell import OPEN, MachineShell, answers, user_change
from tests.operations.teams import SECRET, TEAMS

CLOSED = f"{TEAMS}; access closed"


def closed(*cases):
    return answers(*[(title, f"{CLOSED}; {script}", answer) for title, script, answer in cases])


test_closed_access_allows_only_granted_paths = closed(
    ("a team writes below its grant", "create /teams/shop/a; set /teams/shop/a y", "1"),
    ("a team writes the granted znode itself", "set /teams/shop y", "1"),
    ("a read grant allows reads", "get /common/app", "v"),
    ("a read grant allows no writes", "set /common/app w", "-102"),
    ("a grant is not a string prefix", "create /teams/shopping", "-102"),
    ("a cached grant is no prefix", "create /teams/shop/a; create /teams/shop2", "-102"),
    ("a sequence number would leave the grant", "create:2 /teams/shop", "-102"),
    ("a sequential child is allowed", "create:2 /teams/shop/", "/teams/shop/0000000000"),
    ("a missing znode of another team is refused alike", "exists /teams/blog/none", "-102"),
    ("the ACL must permit too", "create /teams/shop/a x :1; set /teams/shop/a y", "-102"),
    ("a grant to anyone needs no login", "user grant anyone w:/solr; 3: set /solr x", "1"),
    ("a grant to anyone covers users", "user grant anyone w:/solr; set /solr x", "1"),
    ("a SASL user has grants", "user grant sasl:bob r:/common; 3: login bob; 3: ls /common", "app"),
    ("a SASL login lacks a digest user's grants", "3: login shop; 3: get /teams/shop", "-102"),
    ("an unknown user has no grants", "3: auth digest eve:pw; 3: get /common/app", "-102"),
    ("two logins add up", f"auth digest blog:pw; get {SECRET}", "hidden"),
    ("a super user needs none", f"3: auth digest super:test; 3: get {SECRET}", "hidden"),
    ("a revoked grant is gone", "get /common/app; user revoke shop r:/common; ls /common", "-102"),
    ("open access serves everybody", f"access open; 3: get {SECRET}", "hidden"),
    ("warn mode serves everybody", f"access warn; 3: set {SECRET} y", "1"),
    ("each part of a multi", f"multi create /teams/shop/a + check {SECRET} 0", "0 | -102"),
    ("each part of a multiRead", f"multiread get /common/app + get {SECRET}", "v | -102"),
)

test_ancestors_of_a_granted_path_reveal_only_their_existence = closed(
    ("an ancestor exists", "exists /teams", "0"),
    ("create fails with NodeExists", "create /teams", "-110"),
    ("createContainer fails with NodeExists", "container /teams", "-110"),
    ("its children are hidden", "ls /teams", "-102"),
    ("its data is hidden", "get /teams", "-102"),
    ("its descendant count is hidden", "count /teams", "-102"),
    ("a persistent watch is rejected", "addwatch /teams 1", "-102"),
    ("delete is rejected", "delete /teams", "-102"),
    ("a stranger does not learn of it", "3: exists /teams", "-102"),
    ("create reveals nothing to a stranger", "3: create /teams", "-102"),
    ("everybody may ask for the root", "3: exists /", "0"),
    ("listing the root needs a grant", "3: ls /", "-102"),
    ("everybody reads the members", "3: existsw /zookeeper/config", "-1"),
    ("everybody may sync", "3: sync /teams/blog", "/teams/blog"),
    ("everybody lists only own ephemerals", "2: create:1 /teams/blog/e; 3: eph /", ""),
    ("the reports of an ancestor do not exist", "exists /teams.coord-readers", "-101"),
    ("a watch on an ancestor's reports is rejected", "existsw /teams.coord-readers", "-102"),
)

REPORTED = "container:4 /common.coord-readers null; create:1 /common.coord-readers/a"
test_a_grant_covers_the_sibling_znodes_of_recipes = closed(
    (
        "kazoo's semaphore",
        "create /teams/shop-__lock__; create:3 /teams/shop-__lock__/",
        "/teams/shop-__lock__/0000000000",
    ),
    ("a reader cannot take the semaphore", "create /common-__lock__", "-102"),
    ("a reader reports", f"{REPORTED}; set /common.coord-readers/a y", "1"),
    ("a reader deletes its report", f"{REPORTED}; delete /common.coord-readers/a", ""),
    ("also below its grant", 'create /common/app.coord-readers ""', "/common/app.coord-readers"),
    (
        "a reader cannot change another session's report",
        f"{REPORTED}; 3: auth digest shop:pw; 3: set /common.coord-readers/a y",
        "-102",
    ),
    (
        "a reader cannot delete another session's report",
        f"{REPORTED}; 3: auth digest shop:pw; 3: delete /common.coord-readers/a",
        "-102",
    ),
    ("a reader cannot set the ACL", f"{REPORTED}; setacl /common.coord-readers :1", "-102"),
    (
        "a reader's folder always gets the open ACL",
        "create /common.coord-readers null auth::31; acl /common.coord-readers",
        "world:anyone:31",
    ),
    ("a report cannot be persistent", f"{REPORTED}; create /common.coord-readers/b", "-102"),
    ("a report cannot be a container", f"{REPORTED}; container:1 /common.coord-readers/b", "-102"),
    ("the folder cannot have data", "create /common.coord-readers data", "-102"),
    ("an ephemeral folder would shut others out", "create:1 /common.coord-readers null", "-102"),
    ("it reports nothing that it cannot read", "create /teams/blog.coord-readers null", "-102"),
)

BESIDE_X = "create /common/x.coord-readers null"
test_where_a_reader_may_create_the_folder_of_reports = closed(
    ("not beside a missing znode", BESIDE_X, "-102"),
    ("nor in a multi", f"multi check /common -1 + {BESIDE_X}", "0 | -102"),
    ("not beside an ephemeral znode", f"2: create:1 /common/x; {BESIDE_X}", "-102"),
    (
        "not beside the item of a queue",
        "2: create:2 /common/app/item-; create /common/app/item-0000000000.coord-readers null",
        "-102",
    ),
    (
        "but beside another name that ends in ten digits",
        "2: create /common/1700000000; create /common/1700000000.coord-readers null",
        "/common/1700000000.coord-readers",
    ),
    (
        "not beside another such folder",
        f"2: {BESIDE_X}; create /common/x.coord-readers.coord-readers null",
        "-102",
    ),
    ("not with a sequence number", "create:2 /common/app.coord-readers null", "-102"),
    ("the owner may create it anywhere", f"2: {BESIDE_X}; {BESIDE_X}", "-110"),
    (
        "it ends with its last report, even if the reader asked for a persistent one",
        f"2: create /common/x; {BESIDE_X}; create:1 /common/x.coord-readers/a; close; 2: reap",
        "/common/x.coord-readers",
    ),
    ("names in it are short", f"{REPORTED}; create:1 /common.coord-readers/{'a' * 256}", "-102"),
)


@pytest.mark.parametrize(
    "name",
    [f"term-{'a' * 32}", f"op-once-{'a' * 32}", "lease_holder", "dead/0000000007/a-0000000042"],
)
def test_a_read_grant_allows_no_report_folder_next_to_a_lease_or_queue_znode(name):
    shell = MachineShell()
    shell.run(f"{CLOSED}; 2: create /common/dead; 2: create /common/dead/0000000007")
    assert shell.run(f"2: create /common/{name}") == f"/common/{name}"
    assert shell.run(f"create /common/{name}.coord-readers null") == "-102"


def test_a_status_report_without_a_grant_is_counted_as_a_missing_read_grant():
    """A program that reads a configuration writes a znode to report which version it uses.

    Without a grant, that write must count as a missing read grant. Otherwise the log would suggest
    giving the program write access to the configuration.
    """
    shell = MachineShell()
    refusals = shell.server.machine.refusals
    refusals.replica = 1
    folder = "/teams/blog.coord-readers"
    shell.run(
        f"{TEAMS}; access warn; container:4 {folder} null; create:1 {folder}/web;"
        f" set {folder}/web report; delete {folder}/web"
    )
    assert {verb for _user, _subtree, verb in refusals.warned_of} == {"read"}


def test_format_level_12_lets_a_reader_create_a_report_folder_next_to_a_missing_znode():
    shell = MachineShell(attrs.evolve(SETTINGS, format_level=12))
    assert shell.run(f"{CLOSED}; {BESIDE_X}; wait 999999; reap") == ""
    assert shell.run("ls /common") == "app x.coord-readers"


test_changing_a_quota_needs_a_grant_on_the_quota_path = closed(
    ("a team cannot change one", "create /zookeeper/quota/teams", "-102"),
    ("not with a grant on the root", "user grant shop w:/; create /zookeeper/quota/a", "-102"),
    ("a root grant covers the rest", "user grant shop w:/; create /zookeepers", "/zookeepers"),
    (
        "nor by a report there, which could be named as the limits of an inner quota",
        "user grant shop r:/; create /zookeeper/quota/a.coord-readers null",
        "-102",
    ),
    ("a quota grant suffices", "user grant shop w:/zookeeper/quota; set /zookeeper/quota x", "1"),
)

CHANGE = r.ReconfigRequest("ttl=false", None, None, -1)
ON_THE_SECRET = {
    OpCode.CREATE: r.CreateRequest(f"{SECRET}/a", b"", OPEN, 0),
    OpCode.CREATE2: r.CreateRequest(f"{SECRET}/a", b"", OPEN, 0),
    OpCode.CREATE_CONTAINER: r.CreateRequest(f"{SECRET}/a", b"", OPEN, 4),
    OpCode.CREATE_TTL: r.CreateTtlRequest(f"{SECRET}/a", b"", OPEN, 5, 1000),
    OpCode.DELETE: r.DeleteRequest(SECRET, -1),
    OpCode.SET_DATA: r.SetDataRequest(SECRET, b"", -1),
    OpCode.CHECK: r.CheckRequest(SECRET, -1),
    OpCode.SET_ACL: r.SetAclRequest(SECRET, OPEN, -1),
    OpCode.PLACE: r.PlaceRequest(SECRET, b"", OPEN, bytes(68), 0, 0),
    OpCode.CHANGE_USER: user_change("grant", "shop", f"w:{SECRET}"),
    OpCode.GET_DATA: r.GetDataRequest(SECRET, True),
    OpCode.GET_CHILDREN: r.GetChildrenRequest(SECRET, True),
    OpCode.GET_CHILDREN2: r.GetChildren2Request(SECRET, True),
    OpCode.EXISTS: r.ExistsRequest(SECRET, True),
    OpCode.GET_ALL_CHILDREN_NUMBER: r.GetAllChildrenNumberRequest(SECRET),
    OpCode.GET_ACL: r.GetAclRequest(SECRET),
    OpCode.SET_WATCHES: r.SetWatchesRequest(0, (), (SECRET,), ()),
    OpCode.SET_WATCHES2: r.SetWatches2Request(0, (), (), (), (), ("/teams",)),
    OpCode.ADD_WATCH: r.AddWatchRequest(SECRET, 0),
    OpCode.CHANGES: r.ChangesRequest(SECRET, False, 0, r.ALL_OF_ZXID, True),
    OpCode.RECONFIG: CHANGE,
    OpCode.ALTER: r.AlterRequest(CHANGE, is_trial=False),
    OpCode.BACKUP: r.BackupRequest(0),
    OpCode.HISTORY: r.HistoryRequest(SECRET, False, -1, -1, -1, -1, 0),
    OpCode.ENTRIES: r.EntriesRequest(0),
    OpCode.WHEREABOUTS: r.WhereaboutsRequest(SECRET),
    OpCode.USERS: r.UsersRequest(),
    OpCode.FORGET: r.ForgetRequest(SECRET, False),
    OpCode.RESERVE: reservations.ReserveRequest(SECRET, b"", OPEN, b"key", 1000, 1000),
    OpCode.CHANGE_RESERVATION: reservations.ChangeReservationRequest(SECRET, b"key", 0, 1),
    OpCode.GET_RESERVATION: reservations.GetReservationRequest(SECRET, 0),
}
OF_THE_OWN_SESSION = {
    OpCode.AUTH, OpCode.SASL, OpCode.WHO_AM_I, OpCode.PING, OpCode.SYNC, OpCode.CLOSE_SESSION,
    OpCode.INTRODUCE, OpCode.GET_EPHEMERALS, OpCode.CHECK_WATCHES, OpCode.REMOVE_WATCHES,
    OpCode.TOP,
}  # fmt: skip
PARTS = {
    OpCode.MULTI: [row.opcode for row in table.IN_MULTI],
    OpCode.MULTI_READ: [OpCode.GET_DATA, OpCode.GET_CHILDREN],
}


class ServesAll:
    def piece(self, *_, **__):
        return b"hidden"

    history = piece

    def entries(self, *_):
        return r.EntriesReply(1, (b"hidden",))


def codes_of(connection, opcode):
    """Send this op code's request from `ON_THE_SECRET`; return the set of error codes (0: none).

    For a multi or a multiRead, send one request for each kind of part that it may contain.
    """
    if opcode not in PARTS:
        return {error_of(connection.ask_bytes, opcode, jute.encode(ON_THE_SECRET[opcode]))}
    requests = [MultiRequest((MultiOperation(p, ON_THE_SECRET[p]),)) for p in PARTS[opcode]]
    return {getattr(connection.ask(opcode, each).results[0].reply, "code", 0) for each in requests}


@pytest.mark.parametrize("stranger", [1, 3], ids=["another team", "no login"])
@pytest.mark.parametrize(
    "opcode", sorted({*table.LAYOUTS, *table.ANSWERS} - OF_THE_OWN_SESSION), ids=lambda o: o.name
)
def test_every_operation_rejects_a_client_without_a_grant_despite_open_acls(opcode, stranger):
    """With closed access, each operation fails with NoAuth for a client without a grant.

    Those in OF_THE_OWN_SESSION are exempt. A new op code must be added there or to ON_THE_SECRET.
    """
    shell = MachineShell()
    machine = shell.server.machine
    connection = shell.connection(stranger)
    shell.run(f"{CLOSED}; 0: setacl /zookeeper/config :31")
    grant(machine, backups=ServesAll())
    nodes = machine.node_count, machine.store.get(SECRET.encode())
    assert codes_of(connection, opcode) == {NoAuth.code}
    assert (machine.node_count, machine.store.get(SECRET.encode())) == nodes
    assert not machine.watches.count
    assert not connection.events
    assert NoAuth.code not in codes_of(shell.connection(0), opcode)


def test_only_requests_about_the_clients_own_session_need_no_grant():
    public = {*table.LAYOUTS, *table.ANSWERS}
    assert {each for each in public if table.GRANTS[each] == Grant.NONE} == OF_THE_OWN_SESSION


def test_a_multi_read_built_in_slices_checks_grants_in_later_slices_too():
    shell = MachineShell()
    shell.run(CLOSED)
    paths = ["/common/app"] * 6000 + [SECRET]
    parts = [MultiOperation(OpCode.GET_DATA, r.GetDataRequest(path, False)) for path in paths]
    slices = shell.connection(1).ask_bytes(
        OpCode.MULTI_READ, jute.encode(MultiRequest(tuple(parts)))
    )
    with pytest.raises(StopIteration) as done:
        [next(slices) for _ in paths]
    assert b"hidden" not in b"".join(done.value.value)


def test_a_write_in_flight_fails_if_its_grant_is_revoked_before_it_is_applied():
    shell = MachineShell()
    shell.run(CLOSED)
    body = jute.encode(r.SetDataRequest("/teams/shop", b"", -1))
    on_its_way = shell.connection(1).operation(OpCode.SET_DATA, body)
    shell.run("user revoke shop w:/teams/shop")
    with pytest.raises(NoAuth):
        shell.server.write(on_its_way)


@pytest.mark.parametrize("path", ["", "x", "//", "/teams/shop/../blog", "/a" * 400_000, "/\0"])
@pytest.mark.parametrize("verb", ["get", "exists", "create", "create:2", "delete"])
def test_a_malformed_path_gets_an_error_under_closed_access(verb, path):
    shell = MachineShell()
    shell.run(CLOSED)
    request = {"get": r.GetDataRequest(path, False), "exists": r.ExistsRequest(path or "/x", False)}
    opcode = {"get": OpCode.GET_DATA, "exists": OpCode.EXISTS, "delete": OpCode.DELETE}
    request["delete"] = r.DeleteRequest(path, -1)
    create = r.CreateRequest(path, b"", OPEN, 2 if verb == "create:2" else 0)
    with pytest.raises(ZooKeeperError):
        shell.connection(1).ask(opcode.get(verb, OpCode.CREATE), request.get(verb, create))
    assert shell.server.machine.digest == recompute_digest(shell.server.machine.store)


@pytest.mark.parametrize("line", ["access=closed", "ttl=true,access=open", "super_digest="])
def test_changing_access_settings_needs_a_super_user_even_with_an_open_config_acl(line):
    shell = MachineShell()
    shell.run(f"{TEAMS}; 0: setacl /zookeeper/config :31")
    change = jute.encode(r.ReconfigRequest(line, None, None, -1))
    assert error_of(shell.connection(1).ask_bytes, OpCode.RECONFIG, change) == NoAuth.code
    assert SUPER in shell.connection(0).caller.identities
    assert shell.connection(0).ask_bytes(OpCode.RECONFIG, change) == change
