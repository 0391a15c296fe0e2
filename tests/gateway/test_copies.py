"""A followed subtree costs reads in proportion to its changes, and answers as a whole read does."""

import random
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from coord.client import OPEN_ACL, NodeExists, NoNode, NotEmpty
from coord.gateway.copies import SPARE_CREATES
from coord.wire.numbers import OpCode
from tests.gateway.callers import Answer
from tests.support.processes import PATIENCE_S, wait_for

ZNODES = 50
"""Those of /app, with itself."""


@pytest.fixture(autouse=True)
def app(zk):
    zk.put_many({f"/app/{number}": b"old" for number in range(ZNODES - 1)})


@pytest.fixture
def http(start):
    return start(copy_s=PATIENCE_S)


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


def test_a_304_reads_no_znode_and_a_change_reads_one(http, servers, zk):
    tag = follow(http).tag
    before = reads(servers)
    assert http("GET data/app?tree&wait=10ms", if_none_match=tag).status == 304
    assert reads(servers) == before
    waiting = http.begin("GET data/app?tree&wait=5m", if_none_match=tag)
    http.until_waiting(1)
    zk.set("/app/1", b"new")
    assert Answer(waiting).json["znodes"]["/1"]["data"] == "new"
    assert reads(servers) == before + 1


def test_a_copy_outlives_changes_between_two_requests(http, servers, zk, ann):
    ann.create("/app/secret")
    http("GET data/app?tree&wait=10ms", if_none_match="*")
    zk.create("/app/new")
    zk.delete("/app/1")
    ann.set("/app/secret", b"new")
    ann.create("/elsewhere")
    assert reads_to_follow(http, servers) <= 1


def test_a_copy_shows_changes_that_fire_no_watch(http, ann):
    follow(http)
    ann.create("/app/secret")
    assert follow(http).json["unreadable"] == ["/secret"]
    ann.set_acls("/app/1", ann.get_acls("/app/secret")[0])
    assert follow(http).json["unreadable"] == ["/1", "/secret"]
    ann.delete("/app/secret")
    assert follow(http).json["unreadable"] == ["/1"]
    ann.create("/app/1/open", acl=OPEN_ACL)
    assert "/1/open" not in follow(http).json["znodes"]


def test_a_copy_answers_as_a_whole_read_does(http, start, ann):
    without_copies = start(copies_bytes=0)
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


def test_a_copy_never_shows_half_a_transaction(http, zk):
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


def test_each_login_has_its_own_copy(http, ann):
    ann.create("/app/secret")
    for _ in range(2):
        assert "/secret" in follow(http, login="ann:a").json["znodes"]
        assert "/secret" not in follow(http, login="ann:wrong").json["znodes"]


def test_a_copy_is_not_trusted_on_a_new_connection(http, servers, ann):
    follow(http)
    ann.create("/app/secret")
    servers.disconnect()  # the next connection counts hidden creates from 0
    assert follow(http).json["unreadable"] == ["/secret"]


def test_a_server_without_a_permissions_version_is_read_whole(http, servers, monkeypatch):
    monkeypatch.setattr("coord.operations.queries._ABILITIES_PATH", b"")
    follow(http)
    assert reads_to_follow(http, servers) >= ZNODES


def test_a_tree_beyond_the_memory_for_copies_is_read_whole(start, servers):
    http = start(copies_bytes=10_000)
    follow(http)
    assert reads_to_follow(http, servers) >= ZNODES


def test_a_copy_does_not_collect_creates_without_limit(http, servers, zk):
    follow(http)
    creates = ZNODES + SPARE_CREATES + 1
    zk.put_many({f"/app/new{number}": b"" for number in range(creates)})
    assert reads_to_follow(http, servers) >= ZNODES + creates


def test_a_copy_that_nobody_follows_frees_its_memory_and_its_watch(start, servers):
    http = start(copy_s=0.01)
    follow(http)
    wait_for(lambda: servers.requests[OpCode.REMOVE_WATCHES], "the end of the watch")
    wait_for(lambda: not http.gateway._topics._copies._used, "the return of the memory")
