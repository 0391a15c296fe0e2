"""Reads and writes at /v1/data, without long polling."""

import pytest

from coord.base.wire.numbers import OpCode
from coord.client._settings.releases import digest_of
from coord.programs.gateway import data
from tests.support.processes import wait_for

pytestmark = pytest.mark.short


def test_bytes_are_put_read_and_deleted(http, zk):
    value = bytes(range(256)) + b"a=%41+b"
    made = http("PUT data/a/b", value, content_type="application/x-www-form-urlencoded")
    assert (made.status, zk.get("/a/b", sync=True).data) == (201, value)
    got = http("GET data/a/b")
    head = http("HEAD data/a/b")
    assert (got.status, got.body, got.tag) == (200, value, made.tag)
    assert (head.tag, head.headers["content-length"]) == (made.tag, str(len(value)))
    assert http("PUT data/a/b").status == 204
    assert http("DELETE data/a").problem == (409, "conflict")
    assert http("DELETE data/a/b").status == 204
    assert http("DELETE data/a/b").problem == http("GET data/a/b").problem == (404, "not-found")


def test_put_and_delete_honour_if_match_and_if_none_match(http):
    assert http("PUT data/a/b", b"0", if_match="*").problem == (412, "changed")
    assert http("GET data/a").status == 404
    tag = http("PUT data/a/b", b"1", if_none_match="*").tag
    for header in ('"other"', f"W/{tag}", '"missing"', ""):
        assert http("PUT data/a/b", b"2", if_match=header).status == 412
        assert http("DELETE data/a/b", if_match=header).status == 412
    refused = http("PUT data/a/b", b"2", if_none_match="*")
    assert (refused.status, refused.tag) == (412, tag)
    assert http("GET data/a/b", if_none_match=f'"x", W/{tag}').status == 304
    tag = http("PUT data/a/b", b"3", if_match=f'"x,y", {tag}').tag
    assert http("DELETE data/a/b", if_match=tag.strip('"')).status == 204
    assert http("PUT data/a/b", b"4", if_match='"missing"').status == 201


@pytest.mark.parametrize("method", ["GET", "PUT", "DELETE"])
def test_the_412_for_an_etag_altered_by_a_proxy_mentions_compression(http, method):
    tag = http("PUT data/a", b"1").tag
    for header in (f"W/{tag}", '"other", W/"older"', f'{tag[:-1]}-gzip"'):
        refused = http(f"{method} data/a", if_match=header)
        assert (refused.problem, refused.tag) == ((412, "changed"), tag)
        assert "compression" in refused.json["detail"]
    assert "compression" not in http(f"{method} data/a", if_match='"other"').json["detail"]


def test_if_match_on_a_lock_explains_that_lock_etags_are_always_weak(http):
    assert "always weak" in http("GET locks/l", if_match=http("GET locks/l").tag).json["detail"]


def test_a_recreated_znode_has_a_different_etag(http):
    tag = http("PUT data/a", b"1").tag
    http("DELETE data/a")
    assert http("PUT data/a", b"1").tag != tag
    assert http("PUT data/a", b"2", if_match=tag).status == 412


@pytest.mark.parametrize("method", ["PUT", "DELETE"])
def test_if_match_fails_if_the_znode_is_recreated_between_the_check_and_the_commit(
    http, zk, monkeypatch, method
):
    tag = http("PUT data/a", b"1").tag
    commit = data.commit

    async def late(*arguments):
        await zk._target.delete("/a")
        await zk._target.create("/a", b"new")  # the new znode has version 0, as the old one had
        return await commit(*arguments)

    monkeypatch.setattr(data, "commit", late)
    assert http(f"{method} data/a", b"2", if_match=tag).problem == (412, "changed")
    assert http("GET data/a").body == b"new"


def test_a_write_with_if_match_gets_501_if_the_servers_are_too_old(http, monkeypatch):
    tag = http("PUT data/", b"1", if_match="*").tag
    monkeypatch.setattr("coord.core.operations.nodes.CHECKED_MZXID_LEVEL", 99)
    assert http("PUT data/", b"2", if_match=tag).problem == (501, "old-servers")
    assert http("GET data/").body == b"1"


def test_the_etag_of_a_quota_stats_znode_changes_with_its_data(http, zk):
    zk.create("/a")
    zk.put("/zookeeper/quota/a/zookeeper_limits", b"count=9,bytes=-1")
    zk.put("/zookeeper/quota/a/zookeeper_stats", b"count=0,bytes=0")
    line = "GET data/zookeeper/quota/a/zookeeper_stats"
    before = http(line)
    zk.create("/a/b")
    wait_for(lambda: http(line).body != before.body, "another count")
    assert http(line).tag != before.tag


def test_get_lists_child_names_with_children_and_returns_the_subtree_with_tree(http, zk):
    files = {"/": b"", "/b": b"\xff", "/a": "ä".encode()}
    zk.put_many({f"/app{path}".rstrip("/"): value for path, value in files.items()})
    assert http("GET data/app?children").json == {"children": ["a", "b"]}
    tree = http("GET data/app?tree").json
    assert http("GET data/app?children&tree").json == tree
    assert tree["release"] == digest_of(files)
    assert tree["znodes"]["/a"] == {"data": "ä", "etag": http("GET data/app/a").tag}
    assert tree["znodes"]["/b"]["base64"] == "/w=="
    assert [*http("GET data?tree").json["znodes"]] == ["/", "/app", "/app/a", "/app/b"]


def test_a_subtree_response_lists_unreadable_paths_without_their_data(http, servers, zk):
    zk.put("/app/open", b"1")
    with servers.connect(auth="digest:ann:a", default_acl="auth::cdrwa") as ann:
        ann.put("/app/secret", b"2")
    tree = http("GET data/app?tree").json
    assert ([*tree["znodes"]], tree["unreadable"]) == (["/", "/open"], ["/secret"])


@pytest.mark.parametrize("limit", [{"tree_znodes": 5}, {"tree_bytes": 1000}])
def test_a_huge_tree_is_refused_before_it_is_read(start, servers, zk, limit):
    zk.put_many({f"/app/{number}": bytes(1000) for number in range(300)})
    assert start(**limit)("GET data/app?tree").problem == (413, "too-large")
    assert servers.requests[OpCode.GET_DATA] < 150


def test_paths_are_below_the_chroot(start, servers, zk):
    http = start(f"{servers.hosts}/team/x")
    assert http("PUT data/a", b"1", if_none_match="*").status == 201
    assert zk.get("/team/x/a", sync=True).data == b"1"
    assert [*http("GET data/?tree").json["znodes"]] == ["/", "/a"]


def test_after_a_lost_reply_a_plain_put_succeeds_and_a_conditional_put_reports_outcome_unknown(
    http, servers
):
    http("PUT data/a", b"1")
    servers.drop_next_reply(None, OpCode.SET_DATA)
    tag = http("PUT data/a", b"2").tag
    servers.drop_next_reply(None, OpCode.MULTI)
    assert http("PUT data/a", b"3", if_match=tag).problem == (503, "outcome-unknown")
    assert http("GET data/a").body == b"3"
