"""The examples of the page "Other languages" run as written, before a real gateway."""

import json
import os
import re
import shutil
import signal
import subprocess
from contextlib import ExitStack, contextmanager

import pytest

from coord import client
from tests.gateway.callers import PATIENT
from tests.support.commands import coord_after
from tests.support.gateways import COORD, GatewayProcess
from tests.support.pages import blocks, page
from tests.support.processes import PATIENCE_S, ServerProcess, stretched, wait_for
from tests.support.servers import CoordEnsemble

PAGE = page("guide/other-languages")
LEADER, SETTINGS = "/shop/leader", "/shop/settings"
TTL_S = 15


def require(*programs):
    for program in programs:
        if shutil.which(program) is None:
            pytest.skip(f"{program} is missing")


@pytest.fixture(scope="module", params=["node", "go"])
def shop(request, tmp_path_factory):
    """The command of the page's program."""
    require(request.param)
    folder = tmp_path_factory.mktemp(request.param)
    if request.param == "node":
        (folder / "shop.mjs").write_text(*blocks(PAGE, "js"))
        return ["node", str(folder / "shop.mjs"), "anna"]
    (folder / "shop.go").write_text(*blocks(PAGE, "go"))
    subprocess.run(["go", "build", "shop.go"], cwd=folder, check=True)
    return [str(folder / "shop"), "anna"]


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
def start(gateway, tmp_path):
    def started(command):
        environment = {"COORD_HTTP": gateway.url, "no_proxy": "127.0.0.1"}
        process = ServerProcess(command, tmp_path, environment)
        stack.callback(lambda: print(process.output))
        stack.callback(process.kill)
        process.start()
        return process

    with ExitStack() as stack:
        yield started


def printed(process, pattern, times=1, seconds=PATIENCE_S):
    """Wait until a pattern is in the output so many times, and return that match."""

    def found():
        was_running, matches = process.running, re.findall(pattern, process.output)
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
    script = start(["sh", "-ec", blocks(PAGE, "sh")[0]])
    printed(script, "workers")
    zk.put(SETTINGS, b"changed")
    wait_for(lambda: not script.running, "the script ends")
    assert (script.status, script.output) == (0, '{"workers": 4}changed')


def test_curl_runs_its_job_only_under_the_lock(start, zk, tmp_path):
    require("curl", "jq", "openssl")
    command = ["sh", "-ec", blocks(PAGE, "sh")[1]]
    os.mkfifo(tmp_path / "end")
    (tmp_path / "report").write_text("#!/bin/sh\necho reporting; cat end")
    (tmp_path / "report").chmod(0o755)
    with zk.lock("/shop/report"):
        refused = start(command)
        wait_for(lambda: not refused.running, "the script ends")
        assert "409" in refused.output
        assert "reporting" not in refused.output
    script = start(command)
    printed(script, "reporting")
    assert zk.describe_lock("/shop/report").holders
    (tmp_path / "end").write_text("")
    wait_for(lambda: not script.running, "the script ends")
    assert script.status == 0
    assert not zk.describe_lock("/shop/report").holders


def test_a_program_follows_settings_and_leads_in_its_turn(shop, start, zk):
    with zk.lead(LEADER, b"python") as term:
        program = start(shop)
        printed(program, "settings null")
        zk.put(SETTINGS, b"4")
        printed(program, "settings 4")
        election = json.loads(printed(program, "election (.*anna.*)\n"))
        assert election["holder"]["data"] == "python"
        assert "migrating" in program.output
        assert not zk.describe_lock("/shop/migration").holders
        assert "leading" not in program.output
    assert int(printed(program, r"leading (\d+)")) > term.token
    printed(program, r'"holder": ?\{[^}]*anna')
    assert next(iter(zk.observe(LEADER))).data == b"anna"
    assert program.output.count("settings") == 2


def test_a_program_stops_at_the_renewal_of_a_broken_lock_and_stands_again(shop, start, zk):
    program = start(shop)
    token = printed(program, r"leading (\d+)")
    zk.delete(f"{LEADER}/{zk.get_children(LEADER)[0]}")
    steps = program.output.count("leading")
    assert int(printed(program, r"(?s)lost\n.*?leading (\d+)")) > int(token)
    assert program.output.count(f"leading {token}") - steps < stretched(TTL_S / 2)


@pytest.mark.parametrize("gateway", [COORD], ids=["impatient"], indirect=True)
def test_a_program_retries_after_503_and_renews_past_its_ttl(shop, start, servers, gateway):
    servers.kill(1)
    program = start(shop)
    printed(program, "retrying.*503", times=6)
    servers.restart(1)
    token = printed(program, r"leading (\d+)")
    with paused(gateway):
        printed(program, "(?i)retrying.*timeout")
    printed(program, f"leading {token}", times=TTL_S + 3)
    assert "lost\n" not in program.output


def test_a_program_whose_renewals_hang_stops_before_the_next_holder(shop, start, zk, gateway):
    program = start(shop)
    printed(program, "leading")
    with paused(gateway), zk.lock(LEADER):
        steps = program.output.count("leading")
        printed(program, "lost\n", seconds=stretched(TTL_S))
        assert program.output.count("leading") == steps


def test_a_program_does_no_work_on_a_grant_that_it_reads_too_late(shop, start, zk):
    with ExitStack() as hold:
        hold.enter_context(zk.lock(LEADER))
        program = start(shop)
        printed(program, "election .*anna")
        with paused(program):
            hold.close()
            hold.enter_context(zk.lock(LEADER))
        wait_for(lambda: zk.describe_lock(LEADER).waiting, "the program stands again")
        assert "leading" not in program.output
