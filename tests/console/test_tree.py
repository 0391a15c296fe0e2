"""The console's view of a znode: its data, children and siblings, and what an ACL hides."""

from base64 import b64decode

import attrs
import pytest

from coord.base.wire.opcodes import OpCode
from coord.base.wire.records import Acl, Id
from coord.base.wire.requests import CreateRequest
from coord.core.state.permissions import digest_id
from coord.core.status.admin_pages import AdminRequest
from tests.console.visitors import BOBS, Visitor, console, three
from tests.replica.ensemble import ServedEnsemble

__all__ = ["three"]


@pytest.fixture
def anybody(three):
    return Visitor(console(three, three.leader))


@pytest.fixture
def bob(three):
    return Visitor(console(three, three.leader), b"digest bob:secret")


def test_a_znode_is_shown_with_its_children(anybody):
    told = anybody.told("znode", path="/a")
    assert b64decode(told["data"]) == b'{"name": "<script>"}'
    assert told["acl"] == [{"who": "world:anyone", "may": "rwcda"}]
    assert [child["name"] for child in told["children"]] == ["<script>", "deep", "secret"]
    rest = anybody.told("znode", path="/a", after="deep")
    assert [child["name"] for child in rest["children"]] == ["secret"]


def test_a_znode_is_shown_with_its_nearest_siblings(anybody, monkeypatch):
    def siblings(path):
        told = anybody.told("znode", path=path)["siblings"]
        before, after = ([each["name"] for each in told[side]] for side in ("before", "after"))
        return before, after, told["more"]

    assert siblings("/a/deep") == (["<script>"], ["secret"], 0)
    monkeypatch.setattr("coord.core.console.tree.SIBLINGS_SHOWN", 1)
    assert siblings("/a") == ([], ["locks"], 1)
    assert anybody.told("znode", path="/")["siblings"] is None


def test_siblings_are_named_only_to_a_user_who_may_list_the_parent():
    ensemble = ServedEnsemble.led(1)
    client, closed = ensemble.client(1), (Acl(30, Id("world", "anyone")),)
    client.send(OpCode.CREATE, CreateRequest("/closed", b"", closed, 0))
    client.create("/closed/known")
    client.create("/closed/hidden")
    ensemble.run(20)
    assert Visitor(console(ensemble, 1)).told("znode", path="/closed/known")["siblings"] is None


def test_data_is_cut_off_except_for_the_editor_and_children_come_in_pages(anybody, monkeypatch):
    monkeypatch.setattr("coord.core.console.tree.DATA_SHOWN", 2)
    monkeypatch.setattr("coord.core.console.tree.CHILDREN_SHOWN", 2)
    first = anybody.told("znode", path="/a")
    second = anybody.told("znode", path="/a", after="<script>", whole="")
    assert (len(b64decode(first["data"])), first["has_more"]) == (2, True)
    assert (len(b64decode(second["data"])), second["has_more"]) == (first["bytes"], False)


def test_a_protected_znode_needs_a_password(anybody, bob):
    assert anybody.get("znode", path="/a/secret")[0] == 403
    assert b64decode(bob.told("znode", path="/a/secret")["data"]) == b"hidden"
    listed = {each["name"]: each["bytes"] for each in anybody.told("znode", path="/a")["children"]}
    assert listed == {"<script>": 0, "deep": 0, "secret": None}
    assert Visitor(anybody.console, b"digest bob:guess").get("znode", path="/a/secret")[0] == 403
    assert Visitor(anybody.console, b"Basic Ym9i").get("znode", path="/a")[0] == 200


def test_a_page_lists_fewer_children_if_their_names_are_very_long():
    ensemble = ServedEnsemble.led(1)
    client = ensemble.client(ensemble.leader)
    for number in range(40):
        client.create(f"/{number:0200000}")
        ensemble.run(20)
    told = Visitor(console(ensemble, ensemble.leader)).told("znode", path="/")
    assert (len(told["children"]), told["has_more"]) == (10, True)


@pytest.mark.parametrize(
    ("of_ensemble", "passwords"), [(None, ["file", "users"]), (b"super:own", ["own", "users"])]
)
def test_the_files_super_password_counts_only_if_the_ensemble_has_none(of_ensemble, passwords):
    founded_with = {"super_digest": of_ensemble and digest_id(of_ensemble)}
    ensemble = ServedEnsemble.led(1, founded_with=founded_with)
    ensemble.client(1).send(OpCode.CREATE, CreateRequest("/secret", b"", BOBS, 0))
    ensemble.run(100)
    replica = ensemble[1].replica
    replica.settings = attrs.evolve(
        replica.settings,
        super_digest=digest_id(b"super:file"),
        super_users=frozenset({Id("digest", digest_id(b"super:users"))}),
    )

    def may_read(password):
        visitor = Visitor(console(ensemble, 1), f"digest super:{password}".encode())
        return visitor.get("znode", path="/secret")[0] == 200

    assert [*filter(may_read, ("own", "file", "users"))] == passwords


@pytest.mark.parametrize(("permissions", "sees_hash"), [(1, False), (15, False), (17, True)])
def test_only_an_admin_of_a_znode_sees_the_hashes_in_its_acl(permissions, sees_hash):
    ensemble, acl = ServedEnsemble.led(1), (*BOBS, Acl(permissions, Id("world", "anyone")))
    ensemble.client(1).send(OpCode.CREATE, CreateRequest("/a", b"", acl, 0))
    ensemble.run(100)
    bobs, _ = Visitor(console(ensemble, 1)).told("znode", path="/a")["acl"]
    assert bobs["who"] == f"digest:{BOBS[0].id.id if sees_hash else 'bob:x'}"


def test_the_pages_of_a_wide_znode_reach_each_child_in_order_and_in_steps(monkeypatch):
    for name, value in {"LISTED_AT_ONCE": 7, "CHILDREN_SHOWN": 10, "SLICE_NAMES": 20}.items():
        monkeypatch.setattr(f"coord.core.console.tree.{name}", value)
    ensemble = ServedEnsemble.led(1)
    client, names = ensemble.client(1), [str(number) for number in range(45)]
    for path in ("/w", *(f"/w/{name}" for name in names)):
        client.create(path)
    ensemble.run(100)
    visitor = Visitor(console(ensemble, 1))
    assert len([*visitor.console.page(AdminRequest("/console/znode", "path=/w"))]) >= 45 / 7
    shown, after = [], ""
    while after is not None:
        told = visitor.told("znode", path="/w", after=after)
        shown += [each["name"] for each in told["children"]]
        after = told["page"]["next"]
    assert shown == sorted(names)
