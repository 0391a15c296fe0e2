"""Authentication of HTTP callers, and the gateway's pool of sessions."""

import attrs
import pytest

from coord.base.wire.numbers import OpCode
from coord.client import AuthFailed, ClientConfig
from coord.client._base.errors import refused_identity
from coord.programs.gateway.logins import UNVERIFIED_PER_USER
from tests.gateway.callers import Answer
from tests.support.processes import wait_for

pytestmark = pytest.mark.short


def test_requests_use_the_callers_credentials_and_never_those_of_the_gateway(start, servers):
    with servers.connect(auth="digest:ann:ä:1", default_acl="auth::cdrwa") as ann:
        ann.put("/a", b"1")
    http = start(ClientConfig(servers.hosts, auth="digest:ann:ä:1"))
    assert http("GET data/a", login="ann:ä:1").body == b"1"
    assert http("GET data/a", login="ann:other").problem == (403, "forbidden")
    refused = http("GET data/a")
    assert (refused.status, refused.headers["www-authenticate"][:5]) == (401, "Basic")


def test_an_anonymous_request_under_require_auth_gets_401_with_login_instructions(http, servers):
    for number in (1, 2, 3):
        servers._target._running(number).replica.clients.require_auth = frozenset({"digest"})
    refused = http("GET data/")
    assert refused.problem == (401, "login")
    assert "Authorization: Basic" in refused.json["detail"]
    assert http("GET data/", login="a:b").status == 200


@pytest.mark.parametrize(("scheme", "fault"), [("digest", "stop"), ("x509", "pause")])
def test_the_health_check_needs_no_login_under_require_auth_and_still_needs_a_quorum(
    start, servers, scheme, fault
):
    for number in (1, 2, 3):
        servers._target._running(number).replica.clients.require_auth = frozenset({scheme})
    http = start()
    assert [Answer(each).status for each in [http.begin("GET health") for _ in "123"]] == [200] * 3
    assert http("GET data/").problem == (401, "login")
    syncs = servers.requests[OpCode.SYNC]
    assert http("GET health").status == 200
    assert servers.requests[OpCode.SYNC] == syncs, "each would be refused and logged"
    for replica in (1, 2):
        getattr(servers, fault)(replica)
    http.logins._limits = attrs.evolve(http.logins._limits, quorum_s=0.5)
    wait_for(lambda: http("GET health").status == 503, "the loss of the quorum")
    (servers.start if fault == "stop" else servers.resume)(1)
    wait_for(lambda: http("GET health").status == 200, "a quorum")


@pytest.mark.parametrize(
    ("error", "problem"),
    [
        (refused_identity("digest", b"ann:wrong"), (401, "login")),
        (AuthFailed("in any other words"), (401, "login")),
        (refused_identity("anonymous"), (503, "unavailable")),
    ],
)
def test_a_wrong_password_gets_401_and_servers_too_old_for_the_gateway_get_503(
    http, error, problem
):
    def refuse(_config):
        raise error

    http.logins._connect = refuse
    assert http("GET data/", login="ann:wrong").problem == problem


def test_requests_with_the_same_login_share_one_session_that_closes_when_idle(start, servers):
    http = start(idle_s=0.1)
    waiting = [http.begin("GET data/?wait=5m", login="a:b", if_none_match="*") for _ in range(9)]
    http.until_waiting(9)
    assert len(http.logins._open) == 1
    for each in waiting:
        each.close()
    wait_for(lambda: servers.requests[OpCode.CLOSE_SESSION], "the end of the session")
    assert http("GET data/", login="a:b").status == 200


def test_a_full_session_pool_evicts_idle_logins_but_not_those_with_open_requests(start):
    http = start(logins=4)
    assert {http("GET data/", login=f"u{number}:p").status for number in range(9)} == {200}
    for number in range(4):
        http.begin("GET data/?wait=5m", login=f"u{number}:p", if_none_match="*")
        http.until_waiting(number + 1)
    assert http("GET data/", login="late:p").problem == (429, "busy")


def test_password_guessing_locks_out_neither_the_real_user_nor_other_users(start, servers):
    http = start(idle_s=0.1)
    http("GET data/", login="ann:right")
    wait_for(lambda: not http.logins._tasks, "the end of the session")
    for replica in servers.replicas:
        servers.pause(replica)
    for number in range(UNVERIFIED_PER_USER):
        http.begin("GET data/", login=f"ann:{number}")
    wait_for(lambda: len(http.logins._open) == UNVERIFIED_PER_USER, "the guesses")
    assert http("GET data/", login="ann:more").problem == (429, "busy")
    good = [http.begin("GET data/", login=each) for each in ("ann:right", "bob:new")]
    wait_for(lambda: len(http.logins._open) == UNVERIFIED_PER_USER + 2, "the good logins")
    for replica in servers.replicas:
        servers.resume(replica)
    assert [Answer(each).status for each in good] == [200, 200]


def test_a_login_at_its_long_poll_limit_can_still_write_and_other_logins_can_still_poll(start):
    http = start(connections=16)
    for _ in range(6):
        http.begin("GET data/?wait=5m", login="ann:a", if_none_match="*")
    http.until_waiting(6)
    assert http("GET data/?wait=5m", login="ann:a", if_none_match="*").problem == (429, "busy")
    assert http("GET data/?wait=1ms", login="bob:b", if_none_match="*").status == 304
    # Requests without `wait`, such as lock renewals, must still succeed.
    assert http("PUT data/a", login="ann:a").status == 201


@pytest.mark.parametrize(("fault", "repair"), [("stop", "start"), ("pause", "resume")])
def test_losing_the_quorum_fails_new_requests_and_open_long_polls_with_503(
    start, servers, fault, repair
):
    http = start(quorum_s=20)
    waiting = http.begin("GET data/?wait=5m", if_none_match="*")
    http.until_waiting(1)
    for replica in (1, 2):
        getattr(servers, fault)(replica)
    patient = http.logins._limits
    http.logins._limits = attrs.evolve(patient, quorum_s=0.5)
    assert Answer(waiting).problem == (503, "unavailable")
    assert http("GET health").problem == http("PUT data/a").problem == (503, "unavailable")
    assert http("PUT data/a", login="new:p").problem == (503, "unavailable")
    http.logins._limits = patient
    getattr(servers, repair)(1)
    wait_for(lambda: http("GET health").status == 200, "a quorum")
    assert http("GET data/a").status == 404
