"""What edits through the web console do to an in-memory replica, and when they are refused."""

import json
import math
import socket
import sys
from base64 import b64encode
from contextlib import ExitStack, closing
from functools import partial

import pytest
import trio

from coord.base import jute
from coord.base.wire.numbers import OpCode
from coord.base.wire.records import Acl, Id
from coord.base.wire.requests import DeleteRequest
from coord.core.console.answers import NotShownError
from coord.core.console.tree import revision_of
from coord.core.state import record as znode
from coord.core.state.permissions import AclList, digest_id, masked_acl
from coord.server.driver.admin import console_edits
from coord.server.driver.admin.console_edits import ConsoleEdits, PostedEdit
from coord.server.driver.admin.console_job import history
from coord.server.driver.admin.console_session import ConsoleSession
from coord.server.driver.admin.console_site import editing_rules
from tests.backups.restores import config
from tests.driver.admin.editors import PostingEditor, jobs
from tests.history.folders import FollowedNight

__all__ = ["jobs"]


def posted(**fields):
    return PostedEdit.of(json.dumps({"path": "/a", **fields}).encode())


def test_empty_data_differ_from_none_and_a_zxid_is_hexadecimal():
    assert posted(data="", seen="1") == PostedEdit("/a", "1", b"", None)
    assert posted(zxid="10") == posted(zxid="0x10") == PostedEdit("/a", "", None, 16)


@pytest.mark.parametrize(
    "fields", [{"data": "YQ==!"}, {"acl": "YQ=="}, {"path": "a"}, {"path": 1}, {"zxid": 1}]
)
def test_a_malformed_post_is_refused(fields):
    with pytest.raises(NotShownError) as refused:
        posted(**fields)
    assert refused.value.status == 400


def test_a_post_that_is_nested_too_deeply_is_refused():
    with pytest.raises(NotShownError, match="write the body as"):
        PostedEdit.of(b"[" * 1_000_000)


def test_the_case_of_a_listed_host_name_does_not_matter(tmp_path):
    mixed, lower = (config(tmp_path, console_hosts=[name]) for name in ("Ops.Test", "ops.test"))
    assert editing_rules(mixed) == editing_rules(lower)


def test_the_names_in_a_replicas_own_addresses_need_not_be_listed(tmp_path):
    hosts = editing_rules(config(tmp_path, admin_address="Admin.test:8181")).hosts
    assert hosts == {"admin.test", "host1", socket.gethostname().lower()}


BOB = Id("digest", digest_id(b"bob:secret"))
READABLE = (Acl(1, Id("world", "anyone")),)


@pytest.fixture
def editor(mock_clock, tmp_path):
    made = PostingEditor(mock_clock, tmp_path)
    yield made
    made.poller.close_sockets(kept=())
    made.poller.close()


async def test_a_save_writes_once_and_closes_its_session(editor):
    seen = editor.create("/a")
    sessions = editor.life.replica.machine.session_count
    status, answer = await editor.post("save", data=b"new", seen=seen)
    assert (status, answer["version"], znode.data_of(editor.record("/a"))) == (200, 1, b"new")
    assert editor.life.replica.machine.session_count == sessions
    assert (await editor.refusal("save", data=b"newer", seen=seen)).startswith("409 somebody")


@pytest.mark.parametrize("action", ["save", "create", "delete"])
async def test_an_edit_that_is_repeated_succeeds_without_a_second_write(editor, action):
    seen = "" if action == "create" else editor.create("/a")
    if action == "delete":
        seen = (await editor.post("preview-delete"))[1]["seen"]
    records = []
    for _ in range(2):
        assert (await editor.post(action, data=b"new", seen=seen, was_missing=True))[0] == 200
        records.append(editor.record("/a"))
    assert records[0] == records[1]


async def test_a_save_of_a_deleted_znode_says_that_it_was_deleted(editor):
    refusal = await editor.refusal("save", data=b"new", seen="1-1-0")
    assert refusal.startswith("409 somebody has deleted /a meanwhile")


async def test_a_save_is_made_with_the_editors_identity(editor):
    own = editor.create("/own", acl=(Acl(31, BOB),))
    assert (await editor.post("save", "/own", b"", seen=own))[0] == 200
    refusal = await editor.refusal("save", data=b"", seen=editor.create("/a", acl=READABLE))
    assert refusal.startswith("403 an ACL does not let this user change /a; nothing was written")


@pytest.mark.parametrize(
    ("action", "fields", "refusal"),
    [
        ("nothing", {}, "405 /console/nothing does not accept POST"),
        ("save", {}, "400 the request does not say what to write"),
        (
            "save",
            {"path": "/b", "data": b"", "seen": ""},
            "400 /b does not exist, and the console restores only",
        ),
        ("save", {"data": bytes(1 << 20)}, "413 the write to /a is too large"),
        ("preview-save", {"data": b"", "seen": "1"}, "409 somebody has changed /a"),
        ("delete", {"seen": "1"}, "409 somebody has changed /a or a znode below it"),
    ],
)
async def test_a_post_that_cannot_be_done_changes_nothing(editor, action, fields, refusal):
    seen = editor.create("/a")
    assert (await editor.refusal(action, **{"seen": seen, **fields})).startswith(refusal)
    assert (revision_of(editor.record("/a")), editor.record("/b")) == (seen, None)


async def test_a_delete_removes_the_subtree_that_its_preview_has_listed(editor):
    for path in ("/a", "/a/b", "/a/b/c", "/ab"):
        editor.create(path)
    _, preview = await editor.post("preview-delete")
    assert preview["paths"] == ["/a", "/a/b", "/a/b/c"]
    status, answer = await editor.post("delete", seen=preview["seen"])
    assert (status, answer["deleted"], editor.record("/a")) == (200, 3, None)
    assert editor.record("/ab")


def just_before(monkeypatch, wanted, action):
    """Run `action` just before the console sends a request with the opcode `wanted`."""
    call = ConsoleSession.call

    def late_call(session, opcode, *arguments):
        if opcode == wanted:
            action()
        return call(session, opcode, *arguments)

    monkeypatch.setattr(ConsoleSession, "call", late_call)


@pytest.mark.parametrize("action", ["save", "delete"])
async def test_a_change_after_the_last_check_is_not_overwritten(editor, monkeypatch, action):
    def change():
        editor.client.set("/a", b"theirs")
        editor.ensemble.run(100)

    seen = editor.create("/a")
    if action == "delete":
        seen = (await editor.post("preview-delete"))[1]["seen"]
    just_before(monkeypatch, OpCode.SET_DATA if action == "save" else OpCode.MULTI, change)
    assert (await editor.refusal(action, data=b"", seen=seen)).startswith("409 somebody")
    assert znode.data_of(editor.record("/a")) == b"theirs"


async def test_a_save_that_hit_a_znode_of_the_same_name_says_so(editor, monkeypatch):
    def create_again():
        editor.client.send(OpCode.DELETE, DeleteRequest("/a", -1))
        editor.create("/a")

    just_before(monkeypatch, OpCode.SET_DATA, create_again)
    refusal = await editor.refusal("save", data=b"", seen=editor.create("/a"))
    assert refusal.startswith("409 somebody deleted /a and created it again during this save")


@pytest.mark.parametrize(
    ("opcode", "outcome"),
    [(OpCode.SYNC, "nothing was written"), (OpCode.SET_DATA, "the write may still happen")],
)
async def test_a_save_without_a_leader_says_whether_it_was_sent(
    editor, monkeypatch, opcode, outcome
):
    others = set(editor.ensemble.hosts) - {editor.life.replica.id}
    just_before(monkeypatch, opcode, lambda: editor.ensemble.stop(*others))
    refusal = await editor.refusal("save", data=b"", seen=editor.create("/a"))
    assert refusal.startswith(f"503 this replica reaches no leader; {outcome}.")


@pytest.mark.parametrize("was_ephemeral", [False, True])
async def test_a_deleted_znode_comes_back_with_its_acl_if_it_was_persistent(
    editor, jobs, was_ephemeral
):
    acl = b64encode(jute.encode(AclList(READABLE))).decode()
    jobs.result = {"data": "b2xk", "acl": acl, "was_ephemeral": was_ephemeral}
    status, _ = await editor.post("save", zxid="1f")
    record = editor.record("/a")
    assert (jobs.all[0]["zxid"], status) == (31, 400 if was_ephemeral else 200)
    assert (record is None) if was_ephemeral else (znode.data_of(record) == b"old")
    if record:
        assert (await editor.post("save", data=b"", seen=revision_of(record)))[0] == 403


async def test_a_deleted_znode_does_not_come_back_with_masked_password_hashes(editor, jobs):
    acl = masked_acl(jute.encode(AclList((Acl(1, BOB),))))
    jobs.result = {"data": "", "acl": b64encode(acl).decode(), "was_ephemeral": False}
    assert "with the ADMIN permission" in await editor.refusal("save", zxid="1f")
    assert editor.record("/a") is None


async def test_a_replica_without_a_leader_shows_no_history(editor, jobs):
    """It may have missed a request to forget."""
    editor.ensemble.stop(*set(editor.ensemble.hosts) - {editor.life.replica.id})
    assert (await editor.refusal("history")).startswith("503 this replica reaches no leader")
    assert jobs.all == []


@pytest.mark.parametrize("action", ["preview-save", "preview-delete"])
async def test_a_preview_shows_nothing_that_the_editor_may_not_read(editor, jobs, action):
    editor.create("/a")
    seen = editor.create("/a/b", acl=(Acl(30, BOB),))
    path = "/a/b" if action == "preview-save" else "/a"
    refusal = await editor.refusal(action, path, b"", seen=seen)
    assert (refusal, jobs.all) == (
        "403 an ACL protects this znode: sign in as a user who may read /a/b",
        [],
    )


async def test_a_history_needs_a_folder_and_the_present_acl(editor, jobs):
    editor.create("/a")
    editor.create("/secret", acl=(Acl(31, Id("digest", digest_id(b"eve:other"))),))
    assert [(await editor.post("history", path))[0] for path in ("/a", "/secret")] == [200, 403]
    (job,) = jobs.all
    assert [BOB.scheme, BOB.id] in job["identities"]
    editor.edits = ConsoleEdits(editor.console, editor.admit, None)
    assert "404 neither this replica nor another" in await editor.refusal("history")


async def test_a_session_that_the_replica_closes_writes_nothing(editor):
    def hang_up(sock, _address):
        stack.enter_context(sock).shutdown(socket.SHUT_WR)

    editor.edits = ConsoleEdits(editor.console, hang_up, None)
    with ExitStack() as stack:
        assert "no leader; nothing was written" in await editor.refusal("delete")


async def test_a_job_that_cannot_start_or_gets_no_turn_is_refused(autojump_clock, monkeypatch):
    monkeypatch.setattr(sys, "executable", "/nowhere/python")
    autojump_clock.autojump_threshold = math.inf
    turn = trio.Semaphore(1)
    with pytest.raises(NotShownError, match=r"the subprocess .* has failed: .*nowhere"):
        await console_edits._run({})
    autojump_clock.autojump_threshold = 0
    async with turn:
        with pytest.raises(NotShownError, match=r"gave up .* after 50 s"):
            async with console_edits._in_turn(turn):
                pass


@pytest.mark.parametrize("change", ["set", "create", "create again"])
async def test_a_delete_is_refused_after_any_change_below_its_znode(editor, change):
    for path in ("/a", "/a/b"):
        editor.create(path)
    _, preview = await editor.post("preview-delete")
    if change == "create again":
        editor.client.send(OpCode.DELETE, DeleteRequest("/a/b", -1))
    if change == "set":
        editor.client.set("/a/b", b"theirs")
    else:
        editor.create("/a/c" if change == "create" else "/a/b")
    editor.ensemble.run(100)
    assert (await editor.refusal("delete", seen=preview["seen"])).startswith("409 somebody")
    assert editor.record("/a/b")


@pytest.mark.parametrize("action", ["save", "delete"])
async def test_the_revision_is_checked_after_the_replica_has_caught_up(editor, monkeypatch, action):
    def create_again():
        editor.client.send(OpCode.DELETE, DeleteRequest("/a", -1))
        editor.create("/a", b"theirs")

    seen = editor.create("/a")
    if action == "delete":
        seen = (await editor.post("preview-delete"))[1]["seen"]
    just_before(monkeypatch, OpCode.SYNC, create_again)
    assert (await editor.refusal(action, data=b"", seen=seen)).startswith("409 somebody")
    assert znode.data_of(editor.record("/a")) == b"theirs"


@pytest.mark.parametrize("breaks", [False, True])
async def test_a_write_counts_although_its_session_cannot_be_closed(editor, monkeypatch, breaks):
    async def fail(_session, _frame):
        if breaks:
            raise trio.BrokenResourceError
        await trio.sleep_forever()

    lose_connection = partial(monkeypatch.setattr, ConsoleSession, "_exchange", fail)
    just_before(monkeypatch, OpCode.CLOSE_SESSION, lose_connection)
    assert (await editor.post("save", data=b"", seen=editor.create("/a")))[0] == 200


def test_an_old_version_is_given_out_by_the_last_acl_and_with_it(tmp_path, monkeypatch):
    def first_of(path):
        zxid = night.changes(path)[0].zxid
        return history(str(night.folder), path, [["world", "anyone"]], zxid)

    monkeypatch.setenv("TMPDIR", str(tmp_path))
    with closing(FollowedNight(tmp_path)) as night:
        night.run("create /a old; set /a new; setacl /a :1; delete /a; create:1 /e; delete /e")
        night.run("create /closed; set /closed new; setacl /closed :2; delete /closed")
        acl = b64encode(jute.encode(AclList(READABLE))).decode()
        assert first_of("/a") == {"data": "b2xk", "acl": acl, "was_ephemeral": False}
        assert (first_of("/e")["was_ephemeral"], first_of("/closed")["status"]) == (True, 403)


async def test_a_new_znode_and_its_missing_parents_inherit_the_acl(editor):
    editor.create("/a", acl=(Acl(31, BOB),))
    assert (await editor.post("create", "/a/b/c", b"new"))[1]["created"] == 2
    parent, middle, new = map(editor.record, ("/a", "/a/b", "/a/b/c"))
    assert (znode.data_of(middle), znode.data_of(new)) == (b"", b"new")
    assert znode.acl_of(new) == znode.acl_of(middle) == znode.acl_of(parent)


async def test_a_create_replaces_nothing_and_heeds_the_parent(editor):
    editor.create("/a", acl=READABLE)
    editor.client.create("/e", flags=1)
    assert (await editor.refusal("create", "/a", b"new")).startswith("409 /a exists already")
    assert (await editor.refusal("create", "/a/b")).startswith("403 ")
    assert (await editor.refusal("create", "/e/b")).endswith("Choose a persistent parent")
    assert (await editor.refusal("create", "/deep" * 21)).startswith("413 ")
    assert (znode.data_of(editor.record("/a")), editor.record("/deep")) == (b"old", None)
