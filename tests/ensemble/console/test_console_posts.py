"""POST requests to a real replica's console, as scripts send them: limits, ACLs and bad input."""

import json
import shutil
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager
from http.client import HTTPConnection

import pytest
from kazoo.security import make_acl, make_digest_acl

from coord.core.status.admin_pages import JSON
from tests.ensemble.console.editable_ensemble import EditableEnsemble
from tests.ensemble.operating.admin_ports import AdminEnsemble
from tests.ensemble.support.changing_ensemble import SUPER
from tests.support.commands import start_coord
from tests.support.processes import wait_for
from tests.support.servers import PATIENT_MS, kazoo


@pytest.fixture
def ensemble(tmp_path_factory):
    with EditableEnsemble(tmp_path_factory.mktemp("coord"), 1) as it:
        yield it


@pytest.fixture
def zk(ensemble):
    with kazoo(ensemble.hosts) as opened:
        yield opened


def post(ensemble, place, body, **more):
    connection = HTTPConnection("127.0.0.1", ensemble.spare_ports[1], timeout=60)
    headers = {"Content-Type": "application/json", "Authorization": "digest ann:secret"}
    try:
        connection.request("POST", f"/console/{place}", json.dumps(body), headers | more)
        response = connection.getresponse()
        return response.status, response.read().decode()
    finally:
        connection.close()


def save(ensemble, path, data):
    seen = json.loads(ensemble.get(1, f"/console/znode?path={path}")[1])["revision"]
    return post(ensemble, "save", {"path": path, "seen": seen, "data": b64encode(data).decode()})


@contextmanager
def following(ensemble):
    """Run `coord backup --follow` into the replica's `console_history` folder during the block."""
    folder = ensemble.folder / "kept"
    shutil.rmtree(folder, ignore_errors=True)
    assert post(ensemble, "history", {"path": "/"})[0] == 503, "the folder is not there yet"
    options = ("--follow", str(folder), "--hosts", ensemble.hosts)
    with start_coord("backup", *options, COORD_AUTH=f"digest:{SUPER}") as follower:
        try:
            wait_for(lambda: list(folder.glob("*.backup")), "it follows")
            yield
        finally:
            follower.kill()


def test_a_replica_without_editors_takes_no_post(tmp_path):
    with AdminEnsemble(tmp_path, 1) as plain:
        assert save(plain, "/", b"x")[0] == 405


def test_quotas_sizes_and_acls_apply_and_an_ip_acl_grants_nothing(ensemble, zk):
    zk.create("/small", b"1")
    zk.create("/zookeeper/quota/small/zookeeper_limits", b"byteHardLimit=5", makepath=True)
    zk.create("/zookeeper/quota/small/zookeeper_stats", b"count=0,bytes=0")
    wait_for(lambda: b"bytes=1" in zk.get("/zookeeper/quota/small/zookeeper_stats")[0], "counted")
    assert [save(ensemble, "/small", bytes(size))[0] for size in (50, 1 << 20, 2)] == [
        507,
        413,
        200,
    ]
    acl = [make_acl("world", "anyone", read=True), make_acl("ip", "127.0.0.1", all=True)]
    zk.create("/local", b"1", acl)
    assert save(ensemble, "/local", b"2")[0] == 403
    wait_for(
        lambda: ensemble.metrics(1)["zk_global_sessions"] == "1",
        "the console has closed its sessions",
        seconds=PATIENT_MS / 1000,  # they would expire after twice that
    )


def test_a_body_that_is_no_edit_is_refused(ensemble):
    bodies = [[], {"path": 1}, {"path": "a"}, {"path": "/\ud800"}, {"path": "/a", "data": "!"}]
    bodies += [{"path": "/a", "zxid": 1}, {"path": "/a"}, {"path": "/new", "data": ""}]
    assert {post(ensemble, "save", body)[0] for body in bodies} == {400}
    assert post(ensemble, "znode", {})[0] == 405


def test_a_body_far_over_the_limit_gets_its_refusal_and_no_reset(ensemble):
    assert save(ensemble, "/", bytes(10 << 20))[0] == 413


def test_a_site_at_another_port_of_the_replicas_own_host_cannot_post(ensemble):
    assert post(ensemble, "preview-delete", {"path": "/a"}, Origin="http://127.0.0.1:1")[0] == 403


def test_an_empty_znode_is_compared_with_binary_data(ensemble, zk):
    zk.create("/empty")
    seen = json.loads(ensemble.get(1, "/console/znode?path=/empty")[1])["revision"]
    status, text = post(ensemble, "preview-save", {"path": "/empty", "seen": seen, "data": "AA=="})
    assert status == 200, text
    assert [line[:10] for line in json.loads(text)["difference"]] == ["- (0 bytes", "+ (1 bytes"]


def test_a_version_needs_the_acl_of_its_time(ensemble, zk):
    with following(ensemble):
        zk.add_auth("digest", "bob:his")
        zk.create("/opened", b"his password", [make_digest_acl("bob", "his", all=True)])
        created = zk.set("/opened", b"public").czxid
        zk.set_acls("/opened", zk.get_acls("/")[0])
        wait_for(lambda: "ACL set" in post(ensemble, "history", {"path": "/opened"})[1], "all")
    assert "his password" not in post(ensemble, "history", {"path": "/opened"})[1]
    assert post(ensemble, "preview-save", {"path": "/opened", "zxid": hex(created)})[0] == 403


def test_a_version_that_was_read_before_still_needs_the_last_acl(ensemble, zk):
    def status(place, **fields):
        return post(ensemble, place, {"path": "/closed", **fields})[0]

    with following(ensemble):
        zk.add_auth("digest", "bob:his")
        _, stat = zk.create("/closed", b"1", include_data=True)
        zk.delete("/closed")
        wait_for(lambda: status("preview-save", zxid=hex(stat.mzxid)) == 200, "it is known")
        zk.create("/closed", b"2", [make_digest_acl("bob", "his", all=True)])
        zk.delete("/closed")
        wait_for(lambda: status("history") == 403, "the last ACL is known")
    assert status("save", zxid=hex(stat.mzxid)) == 403


def ask(ensemble, path, method="GET", **headers):
    connection = HTTPConnection("127.0.0.1", ensemble.spare_ports[1], timeout=60)
    try:
        connection.request(method, path, headers=headers)
        response = connection.getresponse()
        return response.status, response.read().decode(), response.headers
    finally:
        connection.close()


@pytest.mark.parametrize("own", ["Basic Ym9iOng=", "Bearer a.b.c", 'Digest username="bob"'])
def test_a_proxy_may_have_a_login_of_its_own(ensemble, own):
    status, body, _ = ask(ensemble, "/console/znode?path=/", Authorization=own)
    assert (status, json.loads(body)["may_edit"]) == (200, False)
    both = {"Authorization": own, "Coord-Login": "digest ann:secret"}
    assert json.loads(ask(ensemble, "/console/znode?path=/", **both)[1])["may_edit"]


def test_under_a_foreign_name_the_console_shows_no_data_and_monitoring_goes_on(ensemble):
    foreign = {"Host": "other.test:8181", "Authorization": "digest ann:secret"}
    for place in ("znode?path=/", "search", "locks", "readers", "sessions/", "ensemble"):
        status, body, _ = ask(ensemble, f"/console/{place}", **foreign)
        assert (status, json.loads(body)["may_edit"]) == (403, False)
        assert "other.test, add it to console_hosts" in body
    wait_for(lambda: ensemble.get(1, "/ready")[0] == 200, "the new replica is ready")
    for path in ("/console", "/health", "/ready", "/metrics", "/commands", "/commands/ruok"):
        assert [ask(ensemble, path + end, **foreign)[0] for end in ("", "/")] == [200, 200], path


def test_a_refusal_says_how_to_sign_in_or_which_methods_there_are(ensemble):
    status, _, headers = ask(ensemble, "/console/save", "POST", **{"Content-Type": JSON})
    assert (status, headers["WWW-Authenticate"]) == (401, 'Coord-Login realm="console"')
    status, _, headers = ask(ensemble, "/health", "POST")
    assert (status, headers["Allow"]) == (405, "GET, HEAD, OPTIONS")
    status, _, headers = ask(ensemble, "/console/save", "PUT")
    assert (status, headers["Allow"]) == (405, "GET, HEAD, OPTIONS, POST")


@pytest.mark.parametrize("place", ["save", "create", "delete"])
def test_an_edit_that_is_repeated_before_its_reply_succeeds_and_writes_once(ensemble, zk, place):
    zk.create("/old", b"old")
    seen = json.loads(ensemble.get(1, "/console/znode?path=/old")[1])["revision"]
    body = {"path": "/old", "seen": seen, "data": b64encode(b"new").decode()}
    if place == "create":
        body |= {"path": "/new", "was_missing": True}
    elif place == "delete":
        body["seen"] = json.loads(post(ensemble, "preview-delete", body)[1])["seen"]
    with ThreadPoolExecutor(3) as pool:
        with ensemble.paused(1):
            tries = [pool.submit(post, ensemble, place, body) for _ in range(3)]
            wait(tries, timeout=0.5)  # all reach the replica's socket
        assert [each.result()[0] for each in tries] == [200] * 3
    stat = zk.exists(body["path"])
    assert (stat and stat.version) == {"save": 1, "create": 0, "delete": None}[place]
