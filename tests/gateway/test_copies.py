"""The gateway's subtree cache: the reads that it saves, its responses, and when it is dropped."""

import random
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from coord.base.wire.numbers import OpCode
from coord.client import OPEN_ACL, NodeExists, NoNode, NotEmpty
from coord.programs.gateway.copies import SPARE_CREATES
from tests.gateway.callers import Answer
from tests.support.processes import PATIENCE_S, wait_for

ZNODES = 50
"""The number of znodes in the subtree /app, including /app itself."""


@pytest.fixture(autouse=True)
def app(zk):
    zk.put_many({f"/app/{number}": b"old" for number in range(ZNODES - 1)})


@pytest.fixture
def http(start):
    return start(cache_s=PATIENCE_S)


@pytest.fixture
def ann(servers):
    with servers.connect(auth="digest:ann:a", default_acl="auth::cdrwa") as ann:
        yield ann


def follow(http, path="app", **headers):
    return http(f"GET data/{path}?tree", if_none_match='"other"', **headers)


def reads(servers):
    return servers.requests[OpCode.GET_DATA] + servers.requests[OpCode.GET_CHILDREN2]


def reads_to_follow(http, servers):
    before = reads(servers)
    assert follow(http).status == 200
    return reads(servers) - before


def test_polling_a_cached_subtree_fetches_only_the_changed_znode(http, servers, zk):
    tag = follow(http).tag
    before = reads(servers)
    assert http("GET data/app?tree&wait=10ms", if_none_match=tag).status == 304
    assert reads(servers) == before
    waiting = http.begin("GET data/app?tree&wait=5m", if_none_match=tag)
    http.until_waiting(1)
    zk.set("/app/1", b"new")
    assert Answer(waiting).json["znodes"]["/1"]["data"] == "new"
    assert reads(servers) == before + 1


def test_the_subtree_cache_stays_valid_when_znodes_change_between_requests(http, servers, zk, ann):
    ann.create("/app/secret")
    http("GET data/app?tree&wait=10ms", if_none_match="*")
    zk.create("/app/new")
    zk.delete("/app/1")
    ann.set("/app/secret", b"new")
    ann.create("/elsewhere")
    assert reads_to_follow(http, servers) <= 1


def test_a_cached_subtree_reflects_acl_changes_and_unreadable_znodes_that_fire_no_watch(http, ann):
    follow(http)
    ann.create("/app/secret")
    assert follow(http).json["unreadable"] == ["/secret"]
    ann.set_acls("/app/1", ann.get_acls("/app/secret")[0])
    assert follow(http).json["unreadable"] == ["/1", "/secret"]
    ann.delete("/app/secret")
    assert follow(http).json["unreadable"] == ["/1"]
    ann.create("/app/1/open", acl=OPEN_ACL)
    assert "/1/open" not in follow(http).json["znodes"]


def test_cached_and_uncached_subtree_reads_agree_after_random_changes(http, start, ann):
    without_copies = start(cache_bytes=0)
    ann.create("/t", acl=OPEN_ACL)
    ann.create("/private")
    acls = [OPEN_ACL, OPEN_ACL, ann.get_acls("/private")[0]]
    changes = [
        lambda path: ann.create(path, acl=random.choice(acls)),
        lambda path: ann.create(path, b"new", acl=random.choice(acls)),
        lambda path: ann.set(path, random.randbytes(4)),
        lambda path: ann.set_acls(path, random.choice(acls)),
        ann.delete,
    ]
    for _ in range(50):
        for change in random.choices(changes, k=3):
            with suppress(NoNode, NodeExists, NotEmpty):
                change(random.choice(["/t/a", "/t/b", "/t/a/c", "/t/a/c/d"]))
        assert follow(http, "t").body == follow(without_copies, "t").body


def test_a_cached_subtree_never_shows_a_partly_applied_transaction(http, zk):
    def write():
        for number in range(100):
            zk.put_many({"/app/1": b"%d" % number, "/app/2": b"%d" % number})

    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(write)
        while not writing.done():
            znodes = follow(http).json["znodes"]
            assert znodes["/1"]["data"] == znodes["/2"]["data"]
        writing.result()
    assert follow(http).json["znodes"]["/1"]["data"] == "99"


def test_cached_subtrees_are_not_shared_between_logins(http, ann):
    ann.create("/app/secret")
    for _ in range(2):
        assert "/secret" in follow(http, login="ann:a").json["znodes"]
        assert "/secret" not in follow(http, login="ann:wrong").json["znodes"]


def test_the_subtree_cache_is_invalidated_when_the_gateway_reconnects(http, servers, ann):
    follow(http)
    ann.create("/app/secret")
    # The new connection's permissions version restarts at 0, and so equals the cached version
    # although an unreadable znode was created.
    servers.disconnect()
    assert follow(http).json["unreadable"] == ["/secret"]


def test_subtrees_are_not_cached_if_the_server_reports_no_permissions_version(
    http, servers, monkeypatch
):
    monkeypatch.setattr("coord.core.operations.queries._ABILITIES_PATH", b"")
    follow(http)
    assert reads_to_follow(http, servers) >= ZNODES


def test_a_subtree_too_large_for_the_cache_is_read_in_full_each_time(start, servers):
    http = start(cache_bytes=10_000)
    follow(http)
    assert reads_to_follow(http, servers) >= ZNODES


def test_the_subtree_cache_is_invalidated_when_too_many_create_events_pile_up(http, servers, zk):
    follow(http)
    creates = ZNODES + SPARE_CREATES + 1
    zk.put_many({f"/app/new{number}": b"" for number in range(creates)})
    assert reads_to_follow(http, servers) >= ZNODES + creates


def test_an_idle_subtree_cache_frees_its_memory_and_removes_its_watch(start, servers):
    http = start(cache_s=0.01)
    follow(http)
    wait_for(lambda: servers.requests[OpCode.REMOVE_WATCHES], "the end of the watch")
    wait_for(lambda: not http.gateway._topics._cache_quota._used, "the return of the memory")
