"""Long polls, the sharing of reads and watches, and the freshness of responses."""

import asyncio

import pytest

from coord.base.wire.numbers import OpCode
from coord.client import OPEN_ACL
from coord.programs.gateway.limits import Limits
from tests.gateway.callers import Answer
from tests.support.processes import PATIENCE_S, wait_for

FORMS = ["", "children&", "tree&"]


@pytest.mark.parametrize("form", FORMS)
def test_a_long_poll_wakes_when_a_znode_is_created_changed_or_deleted(http, zk, form):
    def change():
        with zk.transaction() as both:
            both.set_data("/a", b"1")
            both.create("/a/b")

    line = f"GET data/a?{form}wait=5m"
    answer = http(line)
    statuses = []
    for step in (lambda: zk.create("/a"), change, lambda: zk.delete("/a", recursive=True)):
        assert http(f"GET data/a?{form}wait=10ms", if_none_match=answer.tag).status == 304
        waiting = http.begin(line, if_none_match=answer.tag)
        http.until_waiting(1)
        step()
        statuses.append((answer := Answer(waiting)).status)
        assert answer.body == http(line).body
    assert statuses == [200, 200, 404]


def test_long_polls_on_the_same_znode_share_one_watch_and_one_read(http, servers, zk):
    tag = http("PUT data/a", b"1").tag
    exists_calls = servers.requests[OpCode.EXISTS]
    waiting = [http.begin("GET data/a?wait=5m", if_none_match=tag) for _ in range(50)]
    http.until_waiting(50)
    wait_for(lambda: servers.requests[OpCode.EXISTS] > exists_calls, "the watch")
    # Two round trips ensure that the watch is set and that the read which it triggers has finished.
    for _ in range(2):
        http("GET data/a")
    reads = servers.requests[OpCode.GET_DATA]
    zk.set("/a", b"2")
    assert {Answer(each).body for each in waiting} == {b"2"}
    assert servers.requests[OpCode.GET_DATA] == reads + 1
    # One `exists` set the watch, and one set it again after the change.
    assert servers.requests[OpCode.EXISTS] == exists_calls + 2


def test_long_polls_on_data_children_and_subtree_of_one_path_work_independently(start, servers, zk):
    http = start(cache_s=0.1)
    zk.create("/a")
    lines = [f"GET data/a?{form}wait=5m" for form in FORMS]
    value, children, tree = (http.begin(each, if_none_match=http(each).tag) for each in lines)
    http.until_waiting(3)
    zk.create("/a/b")
    assert Answer(children).status == Answer(tree).status == 200
    wait_for(lambda: len(http.gateway._topics._open) == 1, "the end of two topics")
    wait_for(lambda: servers.requests[OpCode.REMOVE_WATCHES], "the end of their watches")
    zk.set("/a", b"1")
    assert Answer(value).body == b"1"


def test_the_watch_is_removed_when_the_last_long_poll_disconnects(http, servers):
    waiting = http.begin("GET data/?wait=5m", if_none_match="*")
    wait_for(lambda: servers.requests[OpCode.GET_DATA] > 1, "the read that follows the watch")
    waiting.close()
    wait_for(lambda: servers.requests[OpCode.REMOVE_WATCHES], "the end of the watch")
    assert not http.gateway._topics._open


def test_reads_of_a_watched_subtree_reflect_an_acl_change_immediately(http, servers, zk):
    zk.create("/a")
    with servers.connect(auth="digest:ann:a", default_acl="auth::cdrwa") as ann:
        ann.put("/a/b", b"1")
        private, _ = ann.get_acls("/a/b")
        http.begin("GET data/a?tree&wait=10m", if_none_match="*")
        http.until_waiting(1)
        ann.set_acls("/a/b", OPEN_ACL)
        assert "/b" in http("GET data/a?tree").json["znodes"]
        ann.set_acls("/a/b", private)
        assert "/b" not in http("GET data/a?tree").json["znodes"]
    waiting = http.begin("GET data/a?tree&wait=10m", if_none_match=http("GET data/a?tree").tag)
    http.until_waiting(2)
    zk.create("/a/c")
    assert [*Answer(waiting).json["znodes"]] == ["/", "/c"]


def test_a_long_poll_sees_a_change_made_while_the_gateway_replaces_an_expired_session(
    http, servers, zk
):
    waiting = http.begin("GET data/a?wait=5m", if_none_match='"missing"')
    http.until_waiting(1)
    [login] = http.logins._open.values()
    servers.expire(login.zk.session.id)
    zk.put("/a", b"1")
    assert Answer(waiting).body == b"1"


@pytest.mark.parametrize("form", FORMS)
def test_a_gateway_on_a_lagging_replica_never_returns_stale_data(start, servers, form):
    behind = next(each for each in servers.replicas if each != servers.leader)
    first = start(f"replica:{servers.leader}")
    second = start(f"replica:{behind}")
    line = f"GET data/a?{form}wait=5m"
    second.begin(line, if_none_match='"missing"')
    second.until_waiting(1)
    servers.cut(behind, *{*servers.replicas} - {behind})
    first("PUT data/a", b"1")
    tag = first(line).tag
    plain = second.begin(line)
    waiting = second.begin(line, if_none_match=tag)
    [login] = second.logins._open.values()
    wait_for(lambda: len(login.requests) == 3, "both requests")
    servers.heal()
    assert Answer(plain).tag == tag
    second.until_waiting(1)
    first("DELETE data/a")
    assert Answer(waiting).status == 404


def test_a_queued_read_runs_if_its_request_still_waits_and_is_skipped_if_it_timed_out(
    start, servers
):
    http = start(work_s=0.5)
    wait_for(lambda: http("GET health").status == 200, "a session")
    [login] = http.logins._open.values()
    login.reading = asyncio.Semaphore(0)
    reads = servers.requests[OpCode.GET_DATA]
    patient = http.begin("GET data/a?wait=5m")
    wait_for(lambda: http.gateway._topics._open, "the first read")
    assert http("GET data/b").problem == (503, "unavailable")
    for topic in [*http.gateway._topics._open.values()]:
        # On a busy machine, the read itself may take longer than 0.5 s.
        topic._source.limits = Limits(work_s=PATIENCE_S)
    http.logins._tasks[login].get_loop().call_soon_threadsafe(login.reading.release)
    assert Answer(patient).status == 404
    wait_for(lambda: not http.gateway._topics._open, "the end of both topics")
    assert servers.requests[OpCode.GET_DATA] == reads + 1


def test_gateway_shutdown_answers_open_long_polls_with_503(http):
    waiting = http.begin("GET data/?wait=5m", if_none_match="*")
    http.until_waiting(1)
    http.stop()
    assert Answer(waiting).problem == (503, "unavailable")
