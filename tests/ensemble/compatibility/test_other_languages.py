"""The page "Other languages" and the clients in docs/examples, with real and fake gateways."""

import json
import os
import re
import shutil
import signal
import subprocess
import threading
from contextlib import ExitStack, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import count
from pathlib import Path

import pytest

from coord import client
from tests.ensemble.security import secure_ensemble as secure
from tests.gateway.callers import PATIENT, Caller
from tests.support.commands import coord_after
from tests.support.gateways import COORD, GatewayProcess
from tests.support.pages import ROOT, blocks, example, page
from tests.support.processes import PATIENCE_S, ServerProcess, stretched, wait_for
from tests.support.servers import CoordEnsemble

PAGE = page("guide/other-languages")
GO = ROOT / "docs/examples/go"
NODE = ROOT / "docs/examples/node"
HERE = Path(__file__).parent
LEADER = "/shop/leader"
SETTINGS = "/shop/settings"
TTL_S = 15

serve = secure.serve


def require(*programs):
    for program in programs:
        if shutil.which(program) is None:
            pytest.skip(f"{program} is missing")


def built(source, folder):
    """Compile a Go program with the race detector, and return its path."""
    require("go", "gcc")
    program = str(folder / source.stem)
    subprocess.run(["go", "build", "-race", "-o", program, source], cwd=GO, check=True)
    return program


@pytest.fixture(scope="module")
def go_shop(tmp_path_factory):
    return [built(GO / "main.go", tmp_path_factory.mktemp("go")), "anna"]


@pytest.fixture
def node_shop():
    require("node")
    return ["node", str(NODE / "shop.mjs"), "anna"]


@pytest.fixture(params=["node_shop", "go_shop"])
def shop(request):
    """Return the command line of the example program, once for each language."""
    return request.getfixturevalue(request.param)


@pytest.fixture
def servers(tmp_path):
    with CoordEnsemble(tmp_path, 1) as ensemble:
        yield ensemble


@pytest.fixture
def zk(servers):
    with client.blocking.connect(servers.hosts) as connected:
        yield connected


@pytest.fixture
def gateway(servers, request):
    coord = getattr(request, "param", coord_after(PATIENT))
    with GatewayProcess(servers.folder, servers.hosts, coord) as process:
        yield process


@pytest.fixture
def secure_gateways(serve, tmp_path, monkeypatch):
    """Start three TLS gateways in front of a secure ensemble. COORD_AUTH gets a team's login."""
    serve(1, 2, 3)
    secure.await_health()
    password = secure.succeeds("user", "add", "shop").strip().rpartition(":")[2]
    secure.succeeds("user", "grant", "shop", "--write", "/shop")
    monkeypatch.setenv("COORD_AUTH", f"digest:shop:{password}")
    monkeypatch.setenv("COORD_HTTP_CA", str(tmp_path / "coord-ensemble/http-authority.pem"))
    pem = str(tmp_path / secure.HOST / "coord-http.pem")
    with ExitStack() as stack:
        gateways = []
        for _ in range(3):
            gateway = GatewayProcess(tmp_path, os.environ["COORD_HOSTS"], coord_after(PATIENT))
            gateway.command = [*gateway.command, "--certificate", pem, "--key", pem]
            gateway.url = gateway.url.replace("http:", "https:")
            gateways.append(stack.enter_context(gateway))
        yield gateways


@pytest.fixture
def launch(tmp_path):
    """A function that starts a program with the given gateway URLs, and returns its process.

    At the test's end, no program may have reported a data race, or printed a warning, a holder ID
    or the password "hunter2".
    """
    numbers = count()

    def launched(command, urls, folder=None, **variables):
        variables |= {"COORD_HTTP": ",".join(urls), "no_proxy": "127.0.0.1"}
        process = ServerProcess(command, folder or tmp_path / f"program.{next(numbers)}", variables)
        stack.callback(finish, process)
        process.start()
        return process

    def finish(process):
        print("exit status:", process.status)
        process.kill()
        print(process.output)
        assert not re.search("DATA RACE|Warning|holder=|hunter2", process.output)

    with ExitStack() as stack:
        yield launched


@pytest.fixture
def start(gateway, launch, tmp_path):
    return lambda command: launch(command, [gateway.url], tmp_path)


@contextmanager
def web_server(answer):
    """Yield the URL of a server that sends the status and text of `answer(method, target)`."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            status, text = answer(self.command, self.path)
            with suppress(ConnectionError):
                self.send_response_only(status)
                self.end_headers()
                self.wfile.write(text.encode())

        def do_PUT(self):
            self.do_GET()

        def do_DELETE(self):
            self.do_GET()

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
            thread.join()


def await_waiters(zk, number):
    wait_for(lambda: len(zk.describe_lock(LEADER).waiting) == number, f"{number} waiters")


def printed(process, pattern, times=1, seconds=PATIENCE_S):
    """Wait until the process has printed `pattern` `times` times, and return that match."""

    def found():
        was_running = process.running
        matches = re.findall(pattern, process.output)
        assert was_running or len(matches) >= times
        return matches[times - 1 :]

    return wait_for(found, f"{times} times {pattern}", seconds=seconds)[0]


@contextmanager
def paused(process):
    process.signal(signal.SIGSTOP)
    wait_for(lambda: process.is_stopped, "the process stops")
    yield
    process.signal(signal.SIGCONT)


def test_curl_writes_reads_and_waits_for_a_change(start, zk):
    require("curl")
    script = start(["sh", "-ec", example(PAGE, "curl-settings")])
    printed(script, "workers")
    zk.put(SETTINGS, b"changed")
    wait_for(lambda: not script.running, "the script ends")
    assert (script.status, script.output) == (0, '{"workers": 4}changed')


def test_curl_runs_its_job_only_under_the_lock(start, zk, tmp_path):
    require("curl", "jq", "openssl")
    command = ["sh", "-ec", example(PAGE, "curl-lock")]
    os.mkfifo(tmp_path / "end")
    (tmp_path / "report").write_text("#!/bin/sh\necho reporting; cat end")
    (tmp_path / "report").chmod(0o755)
    with zk.lock("/shop/report"):
        refused = start(command)
        wait_for(lambda: not refused.running, "the script ends")
        assert "409" in refused.output
        assert "reporting" not in refused.output
        assert refused.status == 22
    script = start(command)
    printed(script, "reporting")
    assert zk.describe_lock("/shop/report").holders
    (tmp_path / "end").write_text("")
    wait_for(lambda: not script.running, "the script ends")
    assert script.status == 0
    assert not zk.describe_lock("/shop/report").holders


@pytest.mark.parametrize("options", ["-c", "-ec"])
def test_curl_releases_the_lock_of_a_failed_job_and_exits_with_its_status(
    start, zk, tmp_path, options
):
    require("curl", "jq", "openssl")
    (tmp_path / "report").write_text("#!/bin/sh\nexit 3")
    (tmp_path / "report").chmod(0o755)
    script = start(["sh", options, example(PAGE, "curl-lock")])
    wait_for(lambda: not script.running, "the script ends")
    assert script.status == 3
    assert not zk.describe_lock("/shop/report").holders


def test_an_example_client_sees_setting_changes_and_leads_after_the_previous_leader(
    shop, start, zk
):
    with zk.lead(LEADER, b"python") as term:
        program = start(shop)
        printed(program, r"settings: \(none\)")
        zk.put(SETTINGS, b"4")
        printed(program, "settings: 4")
        printed(program, "leader: python")
        await_waiters(zk, 1)
        assert "migrating" in program.output
        assert not zk.describe_lock("/shop/migration").holders
        assert "leading" not in program.output
    assert int(printed(program, r"leading (\d+)")) > term.token
    printed(program, "leader: anna")
    assert next(iter(zk.observe(LEADER))).data == b"anna"
    assert program.output.count("settings: 4") == 1
    assert program.output.count("leader: python") == 1


def test_an_example_client_stops_work_and_requeues_when_renewal_finds_its_lock_gone(
    shop, start, zk
):
    program = start(shop)
    token = printed(program, r"leading (\d+)")
    zk.delete(f"{LEADER}/{zk.get_children(LEADER)[0]}")
    steps = program.output.count("leading")
    assert int(printed(program, r"(?s)lock lost.*?leading (\d+)")) > int(token)
    assert program.output.count(f"leading {token}") - steps < stretched(TTL_S / 2)


@pytest.mark.parametrize("gateway", [COORD], ids=["impatient"], indirect=True)
def test_an_example_client_retries_after_503_and_keeps_its_lock_beyond_the_first_ttl(
    shop, start, servers, gateway
):
    servers.kill(1)
    program = start(shop)
    printed(program, "retrying.*503", times=6)
    servers.restart(1)
    token = printed(program, r"leading (\d+)")
    with paused(gateway):
        printed(program, "retrying PUT.*leader.*deadline exceeded")
    printed(program, f"leading {token}", times=TTL_S + 3)
    assert "stopped" not in program.output


def test_an_example_client_whose_renewals_hang_stops_before_the_next_holder_starts(
    shop, start, zk, gateway
):
    program = start(shop)
    printed(program, "leading")
    with paused(gateway), zk.lock(LEADER):
        steps = program.output.count("leading")
        printed(program, "stopped", seconds=stretched(TTL_S))
        assert program.output.count("leading") == steps


@pytest.mark.parametrize("file", ["nested.go", "nested.mjs"])
def test_losing_a_nested_lock_while_leading_returns_the_error_to_the_caller(
    file, start, zk, tmp_path
):
    require("node")
    source = HERE / file
    program = start([built(source, tmp_path)] if source.suffix == ".go" else ["node", str(source)])
    printed(program, "working")
    zk.delete(f"/shop/job/{zk.get_children('/shop/job')[0]}")
    assert printed(program, "(.*): lock lost: /shop/job").startswith("lead ended")
    assert not zk.describe_lock(LEADER).holders


def test_an_example_client_does_no_work_if_its_lock_expired_before_the_response_arrived(
    shop, launch
):
    def answer(method, _target):
        return (200, json.dumps(grants.pop(0))) if method == "PUT" and grants else (504, "")

    grants = [{"token": 1, "valid_ms": 1}, {"token": 2, "valid_ms": TTL_S * 1000}]
    with web_server(answer) as url:
        assert printed(launch(shop, [url]), r"migrating (\d+)") == "2"


def test_a_waiter_that_misses_its_turn_while_paused_rejoins_the_lock_queue(shop, start, zk):
    with ExitStack() as hold:
        hold.enter_context(zk.lock(LEADER))
        program = start(shop)
        await_waiters(zk, 1)
        with paused(program):
            hold.close()
            hold.enter_context(zk.lock(LEADER))
        wait_for(lambda: zk.describe_lock(LEADER).waiting, "the program stands again")
        assert "leading" not in program.output


def test_a_waiter_leaves_the_queue_at_sigterm(shop, start, zk):
    with zk.lock(LEADER):
        program = start(shop)
        await_waiters(zk, 1)
        assert program.terminate() == 0
        assert not zk.describe_lock(LEADER).waiting


def test_a_waiter_releases_its_lock_even_if_a_proxy_dropped_the_acquire_response(
    shop, launch, gateway, zk
):
    def answer(method, target):
        if method == "GET" or (method == "PUT" and dropped.is_set()):
            return 504, ""
        with Caller(gateway.port) as http:
            response = http(f"{method} {target.removeprefix('/v1/')}")
        dropped.set()
        return (504, "") if method == "PUT" else (response.status, response.body.decode())

    dropped = threading.Event()
    with web_server(answer) as proxy:
        program = launch(shop, [proxy])
        wait_for(dropped.is_set, "the grant")
        assert zk.describe_lock("/shop/migration").holders
        assert program.terminate() == 0
    assert not zk.describe_lock("/shop/migration").holders


@pytest.mark.parametrize("is_down", [False, True])
def test_a_waiter_leaves_the_queue_at_the_gateway_of_its_take_first(shop, launch, is_down):
    """A waiter that gives up sends its DELETE first to the gateway that got its PUT.

    The client's watches fail at that gateway, so its other requests already go to the second one.
    """

    def first(method, _target):
        if method == "GET":
            is_taking.wait(PATIENCE_S)
            return 504, ""
        if method == "PUT":
            is_taking.set()
            has_left.wait(PATIENCE_S)
            return 504, ""
        deletes.append("first")
        return (504, "") if is_down else (204, "")

    def second(method, _target):
        if method == "DELETE":
            deletes.append("second")
            return 204, ""
        (has_moved if method == "GET" else was_too_slow).set()
        has_left.wait(PATIENCE_S)
        return 504, ""

    is_taking, has_moved, was_too_slow, has_left = (threading.Event() for _ in range(4))
    deletes = []
    with web_server(first) as one, web_server(second) as other:
        program = launch(shop, [one, other])
        wait_for(has_moved.is_set, "a watch moves on")
        status = program.terminate()
        has_left.set()
    wanted = ["first", "second"] if is_down else ["first"]
    # If the machine has stalled for 4 s, the PUT has timed out and moved to the second gateway too.
    assert (status, deletes) == (0, ["second"] if was_too_slow.is_set() else wanted)


def test_many_node_calls_share_a_signal_without_a_warning(launch, gateway):
    require("node")
    program = launch(["node", str(HERE / "shared_signal.mjs")], [gateway.url])
    wait_for(lambda: not program.running, "the program ends")
    assert (program.status, program.output) == (0, "listeners left: 0\n")


@pytest.mark.parametrize("status", [502, 504])
def test_an_example_client_tries_the_next_url_when_a_proxy_returns_an_error(
    shop, launch, gateway, status
):
    with web_server(lambda _, target: (status, f"<h1>{target} failed</h1>")) as proxy:
        program = launch(shop, [proxy, gateway.url])
        for line in (f"retrying.*HTTP {status}", "leading", "leader: anna", r"settings: \(none"):
            printed(program, line)


@pytest.mark.parametrize("status", [200, 404])
def test_a_response_from_an_unrelated_web_server_is_not_taken_as_a_lock_or_setting(
    shop, launch, status
):
    with web_server(lambda _, target: (status, f"<h1>{target}</h1>")) as url:
        program = launch(shop, [url])
        assert wait_for(lambda: program.status, "the program fails") == 1
    assert "not from a coord gateway" in program.output
    assert not re.search("(?m)^(migrating|settings|leader)", program.output)


def test_credentials_in_a_gateway_url_are_rejected_and_not_printed(shop, launch, gateway):
    program = launch(shop, [gateway.url.replace("//", "//shop:hunter2@")])
    printed(program, "gateway 1 must be .* without a login")


def test_held_locks_waiters_and_watches_survive_a_hanging_gateway(
    shop, launch, servers, gateway, zk
):
    with GatewayProcess(servers.folder, servers.hosts, coord_after(PATIENT)) as spare:
        leader = launch(shop, [gateway.url, spare.url])
        token = printed(leader, r"leading (\d+)")
        waiter = launch(shop, [gateway.url, spare.url])
        await_waiters(zk, 1)
        with paused(gateway):
            zk.put(SETTINGS, b"4")
            printed(leader, f"leading {token}", times=leader.output.count("leading") + TTL_S + 1)
            printed(leader, "settings: 4")
            assert "leading" not in waiter.output
            assert leader.terminate() == 0
            printed(waiter, "leading")


def test_a_wrong_password_and_an_untrusted_certificate_are_reported(shop, launch, secure_gateways):
    urls = [each.url for each in secure_gateways]
    refused = launch(shop, urls, COORD_AUTH="shop:hunter2")
    assert wait_for(lambda: refused.status, "the program fails") == 1
    assert "HTTP 401" in refused.output
    distrustful = launch(shop, urls, COORD_HTTP_CA="")
    printed(distrustful, "retrying PUT.*certificate", times=len(urls))
    assert "migrating" not in distrustful.output


def test_a_leader_survives_a_gateway_failure_and_hands_over_within_a_second_of_sigterm(
    go_shop, node_shop, launch, secure_gateways
):
    urls = [each.url for each in secure_gateways]
    leader = launch(go_shop, urls)
    with client.blocking.connect() as zk:
        for command, gateway in zip((node_shop, go_shop), secure_gateways[:2], strict=True):
            token = printed(leader, r"leading (\d+)")
            successor = launch(command, urls)
            await_waiters(zk, 1)
            gateway.kill()
            printed(leader, f"leading {token}", times=leader.output.count("leading") + TTL_S + 1)
            assert "stopped" not in leader.output
            assert "leading" not in successor.output
            leader.signal(signal.SIGTERM)
            printed(successor, "leading", seconds=stretched(1))
            assert f"stopped {token}" in leader.output
            assert os.environ["COORD_AUTH"].rpartition(":")[2] not in leader.output
            leader = successor


def test_go_node_and_python_share_a_lock_while_gateways_are_killed(
    launch, secure_gateways, tmp_path
):
    require("node")
    path = "/shop/50% off? #ü"
    journal = tmp_path / "journal"
    journal.touch()
    urls = [each.url for each in secure_gateways]
    trust = dict.fromkeys(("SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS"), os.environ["COORD_HTTP_CA"])
    commands = [built(HERE / "contender.go", tmp_path)], ["node", str(HERE / "contender.mjs")]
    programs = [launch([*command, str(journal), path], urls, **trust) for command in commands]

    def turns():
        return min(journal.read_text().count(f"leave {name}") for name in ("go", "node", "python"))

    def contend(goal):
        while turns() < goal:
            assert all(program.running for program in programs), "a hold was lost"
            with zk.lock(path) as held, journal.open("a", buffering=1) as file:
                file.write(f"enter python {held.token}\n")
                zk.put(SETTINGS, b"work")
                file.write(f"leave python {held.token}\n")

    with client.blocking.connect() as zk:
        contend(10)
        for gateway in secure_gateways[:2]:
            gateway.kill()
            contend(turns() + 10)
    assert [program.terminate() for program in programs] == [0, 0]
    lines = journal.read_text().splitlines()
    assert [line.replace("enter", "leave") for line in lines[::2]] == lines[1::2]
    tokens = [int(line.split()[2]) for line in lines[::2]]
    assert tokens == sorted(set(tokens))


def test_the_go_files_pass_gofmt_and_go_vet():
    require("go", "gofmt")
    assert subprocess.check_output(["gofmt", "-l", GO], text=True) == ""
    subprocess.run(["go", "vet", "./..."], cwd=GO, check=True)


def test_the_node_files_pass_prettier():
    require("prettier")
    subprocess.run(["prettier", "--check", NODE], check=True)


@pytest.mark.parametrize(
    ("language", "file"), [("go", GO / "main.go"), ("js", NODE / "shop.mjs")], ids=["go", "js"]
)
def test_the_guides_code_blocks_match_the_example_files(language, file):
    source = file.read_text()
    lines = "".join(blocks(PAGE, language)).splitlines()
    assert lines
    assert [line for line in lines if line.strip() not in source] == []
