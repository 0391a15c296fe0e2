"""Which users may edit in the console, from where, and what a delete may remove."""

import attrs
import pytest

from coord.core.console import editing
from coord.core.console.answers import NotShownError
from coord.core.console.editing import EditingRules, revision_of_all, subtree
from coord.core.state.passwords import digest_id
from coord.core.status.admin_pages import AdminRequest
from coord.server.config import ConfigError, structure
from tests.console.queues import QueueStage

ANN = f"digest:{digest_id(b'ann:secret')}"
RULES = EditingRules((ANN,), frozenset({"127.0.0.1", "zk1"}), frozenset({"ops.example"}))
POST = AdminRequest(
    "/console/save",
    authorization=b"digest ann:secret",
    content_type="application/json; charset=utf-8",
    host="127.0.0.1:8181",
    origin="http://127.0.0.1:8181",
)


def status_of(call, *arguments):
    try:
        call(*arguments)
    except NotShownError as refused:
        return refused.status
    return 200


@pytest.mark.parametrize(
    ("status", "differences"),
    [
        (200, {}),
        (200, {"origin": ""}),  # not a browser
        (200, {"host": "[::1]:1", "origin": "http://[::1]:1"}),
        (200, {"host": "localhost:1", "origin": "http://localhost:1"}),
        (200, {"origin": "https://ops.example"}),  # through a proxy
        (200, {"host": "ops.example", "origin": "https://ops.example:8443"}),
        (200, {"host": "zk1:8181", "origin": "http://zk1:8181"}),
        (403, {"host": "zk1:8181", "origin": "http://zk1:3000"}),
        (403, {"origin": "http://127.0.0.1:8182"}),
        (403, {"origin": "https://ops.example.other.test"}),
        (403, {"origin": "null"}),
        (403, {"host": "ops.example", "origin": "https://other.test"}),
        (403, {"host": "other.test:8181", "origin": "http://other.test:8181"}),
        (403, {"host": "[", "origin": ""}),
        (415, {"content_type": "text/plain; application/json"}),
        (401, {"authorization": b""}),
        (401, {"authorization": b"digest ann:guess"}),
        (401, {"authorization": b"digest bob:secret"}),
    ],
)
def test_only_an_editor_at_the_console_may_post(status, differences):
    assert status_of(RULES.admit, attrs.evolve(POST, **differences)) == status


def test_the_console_has_no_editor_by_default_and_a_star_accepts_any_login():
    assert not EditingRules().is_editor(POST.authorization)
    headers = (b"digest bob:", b"digest :x", b"ip bob:x", b"")
    assert [*map(EditingRules(("*",)).is_editor, headers)] == [True, False, False, False]


def test_a_delete_is_bounded_and_notices_a_znode_that_was_created_again(monkeypatch):
    stage = QueueStage()
    child = stage.create("/q/a")
    tree = stage.visitor.console.tree(b"")
    seen = revision_of_all(subtree(tree, b"/q"))
    stage.leave(child)
    stage.create(child)
    assert revision_of_all(subtree(tree, b"/q")) != seen
    monkeypatch.setattr(editing, "DELETED_MAX", 2)
    tops = (b"/q", b"/", b"/zookeeper/quota", b"/zookeeper2")
    assert [status_of(subtree, tree, top) for top in tops] == [200, 400, 400, 404]
    stage.create("/q/a/b")
    assert status_of(subtree, tree, b"/q") == 413
    stage.leave("/q/a/b")
    stage.create("/q/b")
    assert status_of(subtree, tree, b"/q") == 413


@pytest.mark.parametrize(
    ("keys", "fault"),
    [
        ({"console_editors": ["ann:secret"]}, "console_editors: an editor must be"),
        ({"console_editors": ["digest:ann:secret"]}, "console_editors: an editor must be"),
        ({"console_editors": [ANN], "admin_address": None}, "admin_address: is missing"),
        ({"console_history": "/backups"}, "console_editors: is missing"),
        ({"console_hosts": ["https://ops.example"]}, "is not a host name"),
    ],
)
def test_a_file_that_cannot_work_is_refused(keys, fault):
    replicas = [{"id": 1, "peer": "127.0.0.1:1", "client": "127.0.0.1:2"}]
    file = {"id": 1, "data_dir": "/d", "replicas": replicas, "admin_address": "127.0.0.1:3"}
    with pytest.raises(ConfigError, match=fault):
        structure(file | keys)


def test_an_edit_is_refused_if_the_znode_was_created_again():
    stage = QueueStage()
    tree = stage.visitor.console.tree(b"")
    seen = stage.visitor.told("znode", path="/q")["revision"]
    assert status_of(editing.unchanged, tree, b"/q", seen) == 200
    stage.leave("/q")
    assert status_of(editing.unchanged, tree, b"/q", seen) == 409
    stage.create("/q")
    assert {status_of(editing.unchanged, tree, b"/q", each) for each in (seen, "")} == {409}
