"""/v1/locks, and writes that are conditional on holding a lock."""

import ctypes
import logging
import socket
import struct
import sys

import pytest

from coord.base.host.clock import boottime
from coord.base.wire.errors import ThrottledOp
from coord.base.wire.numbers import OpCode
from coord.client import TimedOut
from coord.programs.gateway import data
from tests.gateway.callers import Answer
from tests.support.processes import wait_for


def take(http, holder, ttl="1h", body=b""):
    """Acquire the lock /l, and return the query string with its holder ID and token."""
    token = http(f"PUT locks/l?holder={holder}&ttl={ttl}", body).json["token"]
    return f"holder={holder}&token={token}"


def queued(http, count):
    wait_for(lambda: len(http("GET locks/l").json["waiters"]) == count, "the queue")


def test_a_lock_acquired_at_one_gateway_can_be_renewed_and_released_at_another(start, zk):
    first = start()
    second = start()
    hold = take(first, "a", body=b"host 7")
    first.stop()
    assert take(second, "a", body=b"host 7") == hold
    refused = second("PUT locks/l?holder=b&ttl=1h")
    assert (refused.problem, refused.json["holder"]["data"]) == ((409, "held"), "host 7")
    with pytest.raises(TimedOut), zk.lock("/l", timeout=0):
        pass
    assert 1_800_000 < second(f"PUT locks/l?{hold}").json["valid_ms"] < 3_600_000
    assert second("DELETE locks/l?holder=a").problem == (409, "conflict")
    assert second(f"DELETE locks/l?{hold.replace('=a', '=b')}").problem == (410, "lost")
    assert second(f"DELETE locks/l?{hold}").status == 204
    assert second(f"PUT locks/l?{hold}&ttl=1h").problem == (410, "lost")
    assert second("GET locks/l").json == {"holder": None, "waiters": []}


def test_a_locks_valid_ms_counts_from_the_request_and_includes_the_time_spent_waiting(http):
    ended = take(http, "a", ttl="3s")
    sent = boottime()
    valid = http("PUT locks/l?holder=b&ttl=1s&wait=5m").json["valid_ms"] / 1000
    waited = boottime() - sent
    assert min(waited / 4, 1.1) < valid < waited + 1
    assert http(f"PUT locks/l?{ended}").problem == (410, "lost")


def test_retrying_a_timed_out_acquire_keeps_the_place_in_the_lock_queue(http, zk):
    with zk.lock("/l"):
        assert http("PUT locks/l?holder=a&ttl=1h&wait=10ms").status == 409
        [place] = http("GET locks/l").json["waiters"]
        again = http.begin("PUT locks/l?holder=a&ttl=1h&wait=5m")
        [login] = http.logins._open.values()
        wait_for(lambda: login.zk._target._reservations._waiters, "the second request")
    assert Answer(again).json["token"] == place["token"]


def fall_silent(sock):
    """Drop all packets for a socket, as a dead host does."""
    if sys.platform != "linux":
        pytest.skip("needs Linux")
    attach_filter = 26
    return_0 = ctypes.create_string_buffer(struct.pack("HBBI", 6, 0, 0, 0))
    program = struct.pack("HP", 1, ctypes.addressof(return_0))
    try:
        sock.setsockopt(socket.SOL_SOCKET, attach_filter, program)
    except PermissionError:
        pytest.skip("only root may filter a TCP socket on this kernel")


def test_a_waiter_whose_host_dies_is_not_granted_the_lock(http, zk, monkeypatch):
    # Slow down the ordinary keep-alive, so that only the faster keep-alive for lock waiters can
    # detect the dead host.
    monkeypatch.setattr("coord.programs.gateway.connections.KEEP_ALIVE", (3600, 5))
    with zk.lock("/l"):
        waiting = http.begin("PUT locks/l?holder=a&ttl=1h&wait=5m")
        queued(http, 1)
        fall_silent(waiting)
        wait_for(lambda: not http.gateway._requests._used, "the end of the request")
    # The status would be 409 if the dead waiter had been granted the lock.
    assert http("DELETE locks/l?holder=a").status == 204


@pytest.mark.parametrize("how", ["disconnects", "deletes"])
def test_a_waiter_that_disconnects_or_cancels_is_not_granted_the_lock(http, start, zk, how):
    with zk.lock("/l"):
        waiting = http.begin("PUT locks/l?holder=a&ttl=1h&wait=5m")
        queued(http, 1)
        if how == "deletes":
            assert start()("DELETE locks/l?holder=a").status == 204
            assert Answer(waiting).problem == (409, "held")
        waiting.close()
        wait_for(lambda: not http.gateway._requests._used, "the end of the request")
    assert http("PUT locks/l?holder=b&ttl=1h&wait=5m").status == 200


def leave(http, target, login=""):
    """Cancel a lock request as the Go and Node clients do.

    Send a DELETE. If the lock was granted meanwhile (409), repeat the DELETE with its token.
    """
    left = http(f"DELETE {target}", login=login)
    if left.status == 409:
        left = http(f"DELETE {target}&token={left.json['token']}", login=login)
    assert left.status == 204


@pytest.mark.parametrize("wait", ["", "&wait=5m"])
def test_a_take_that_is_cancelled_at_once_leaves_no_lock_behind(http, wait):
    for number in range(20):
        http.begin(f"PUT locks/l/{number}?holder=a&ttl=1h{wait}").close()
        leave(http, f"locks/l/{number}?holder=a")
    wait_for(lambda: not http.server.running, "the end of the requests")
    assert [http(f"GET locks/l/{n}").json["holder"] for n in range(20)] == [None] * 20


@pytest.mark.parametrize("login", ["", "another:login"])
@pytest.mark.parametrize("hangs_up", [False, True])
def test_a_delete_awaits_the_write_of_a_take_that_the_servers_have_delayed(
    http, servers, login, hangs_up
):
    leave(http, "locks/l?holder=a", login)
    delayed = servers._target._plan("refuse", None, OpCode.RESERVE, ThrottledOp.code)
    taking = http.begin("PUT locks/l?holder=a&ttl=1h&wait=5m")
    wait_for(delayed.is_set, "the write")
    if hangs_up:
        taking.close()
    leave(http, "locks/l?holder=a", login)
    [anonymous] = [each for each in http.logins._open.values() if not each.origin[1]]
    assert not anonymous.zk._target._reservations._asking
    assert http("GET locks/l").json == {"holder": None, "waiters": []}
    assert hangs_up or Answer(taking).status in (200, 409)


def test_a_delete_ends_a_take_whose_body_is_late_and_the_id_can_be_used_again(http):
    head = "PUT /v1/locks/l?holder=a&ttl=1h HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1"
    assert http("GET health").status == 200
    wait_for(lambda: not http.server.running, "the end of the request")
    taking = http.raw(f"{head}\r\n\r\n".encode())
    wait_for(lambda: http.server.running, "the take")
    assert http("DELETE locks/l?holder=a").status == 204
    taking.sendall(b"x")
    assert Answer(taking).problem == (409, "held")
    assert http("GET locks/l").json["holder"] is None
    assert http(f"DELETE locks/l?{take(http, 'a')}").status == 204


def test_a_delete_ends_only_the_takes_of_its_holder_and_path(http, zk):
    with zk.lock("/l"), zk.lock("/m"):
        targets = ("l?holder=a", "l?holder=a", "l?holder=b", "m?holder=a")
        takes = [http.begin(f"PUT locks/{each}&ttl=1h&wait=5m") for each in targets]
        wait_for(lambda: http.gateway._requests._used.total() == len(targets), "the takes")
        assert http("DELETE locks/l?holder=a&token=1").problem == (410, "lost")
        assert http("DELETE locks/l?holder=a").status == 204
        assert [Answer(each).problem for each in takes[:2]] == [(409, "held")] * 2
    assert [Answer(each).status for each in takes[2:]] == [200, 200]


def test_a_take_that_waited_in_vain_names_the_holder_as_a_try_does(http):
    take(http, "a", body=b"\xff")
    waited, tried = (
        http(f"PUT locks/l?holder=b&ttl=1h&wait={each}").json["holder"] for each in ("10ms", "0s")
    )
    assert 0 < tried.pop("left_ms") <= waited.pop("left_ms")
    assert waited == tried


def test_a_long_poll_on_a_lock_wakes_when_the_holder_changes_but_not_on_renewal(http):
    following = http.begin("GET locks/l?wait=5m", if_none_match=http("GET locks/l").tag)
    http.until_waiting(1)
    hold = take(http, "a", body=b"10.0.0.1")
    led = Answer(following)
    assert led.json["holder"]["data"] == "10.0.0.1"
    following = http.begin("GET locks/l?wait=5m", if_none_match=led.tag)
    http(f"PUT locks/l?{hold}&ttl=2h")
    assert http("GET locks/l", if_none_match=led.tag).status == 304
    http(f"DELETE locks/l?{hold}")
    assert Answer(following).json["holder"] is None


def test_a_long_poll_on_an_election_wakes_when_the_leader_updates_its_data(http, zk):
    for _ in range(2):
        with zk.lead("/l", b"starting") as term:
            for address in ("host:80", "host:81"):
                tag = http("GET locks/l").tag
                following = http.begin("GET locks/l?wait=10m", if_none_match=tag)
                http.until_waiting(1)
                assert http("GET locks/l", if_none_match=tag).status == 304
                term.update(address.encode())
                assert Answer(following).json["holder"]["data"] == address


def test_a_write_guarded_by_a_lock_succeeds_only_while_that_token_holds_the_lock(start, servers):
    http = start(f"{servers.hosts}/team")
    hold = take(http, "a")
    assert [http(f"PUT data/a/b?lock=/l&{hold}").status for _ in "12"] == [201, 204]
    assert http(f"PUT data/a/b?{hold}").problem == (400, "bad-request")
    http(f"DELETE locks/l?{hold}")
    take(http, "a")
    assert http(f"DELETE data/a/b?lock=l&{hold}").problem == (410, "lost")


def test_a_guarded_write_creates_no_parents_if_the_lock_is_lost_just_before_the_commit(
    http, zk, monkeypatch
):
    hold = take(http, "a")
    commit = data.commit

    async def late(*arguments):
        await zk._target._reservations.release("/l", "a", int(hold.rpartition("=")[2]))
        return await commit(*arguments)

    monkeypatch.setattr(data, "commit", late)
    assert http(f"PUT data/a/b?lock=/l&{hold}").problem == (410, "lost")
    assert http("GET data/a").status == 404


def test_the_secret_holder_id_appears_in_no_log_line_or_response(http, caplog):
    caplog.set_level(logging.DEBUG)
    take(http, "SECRET")
    lines = ["GET locks/l", "GET data/l?tree", "PUT locks/l?holder=b&ttl=1h"]
    assert "SECRET" not in str([http(each).body for each in lines]) + caplog.text


def test_an_invalid_lock_request_is_rejected_and_leaves_the_lock_free(http):
    for query in ("ttl=1h", "holder=&ttl=1h", "holder=a", "holder=a&ttl=8d", "holder=a&token="):
        assert http(f"PUT locks/l?{query}").problem == (400, "bad-request")
    assert http("PUT locks/?holder=a&ttl=1h").problem == (400, "bad-request")
    assert http("PUT locks/l?holder=a&ttl=1h", bytes(16385)).problem == (413, "too-large")
    assert http("GET locks/l").json["holder"] is None


def test_waiters_that_timed_out_or_disconnected_do_not_block_a_free_lock(http, zk, monkeypatch):
    monkeypatch.setattr("coord.client._locks.queue.reserving.WAIT_SECONDS", 3600)
    with zk.lock("/l"):
        assert http("PUT locks/l?holder=a&ttl=1h&wait=10ms").status == 409
        with http.begin("PUT locks/l?holder=b&ttl=1h&wait=5m"):
            queued(http, 2)
        wait_for(lambda: not http.gateway._requests._used, "the end of the request")
    assert http("PUT locks/l?holder=c&ttl=1h&wait=5m").status == 200
