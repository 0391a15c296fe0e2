"""The guide's web applications and programs under faults, and its steps for changing settings."""

import re
import runpy
from contextlib import ExitStack
from dataclasses import asdict, make_dataclass

import pytest

from coord.client import blocking
from tests.support.commands import coord_here, run_python
from tests.support.pages import EXAMPLES, PYTHON_PROGRAMS, example, page
from tests.support.processes import PATIENCE_S

ORDERING = """
from tests.support.processes import wait_for

with client.blocking.connect() as other, browser:
    with other.lock("/locks/orders/7"):
        assert browser.put("/orders/7").status_code == 503
    assert other.exists("/orders/7", sync=True) is None
    wait_for(lambda: browser.put("/orders/7").status_code == 200, "the order is placed")
    assert other.get("/orders/7", sync=True)[0] == b"placed"
    other.delete("/orders/7")
"""
BROWSERS = {
    "flask": "browser = app.test_client()",
    "fastapi": "from fastapi.testclient import TestClient; browser = TestClient(app)",
}


@pytest.mark.parametrize("framework", BROWSERS)
def test_a_handler_writes_under_its_lock_and_answers_503_without_it(coord, framework):
    pytest.importorskip(framework)
    application = example(page("guide/flavours"), f"{framework}-lock")
    application = application.replace("timeout=3", "timeout=0.1")
    run_python("-c", application + BROWSERS[framework] + ORDERING, COORD_HOSTS=coord.hosts)


def test_the_feature_flags_start_beside_a_new_flag(servers, capsys):
    before, after = PYTHON_PROGRAMS["feature_flags"].split('["ann"]')
    with servers.intercept():
        exec(f'{before}["ann"], "dark_mode": true{after}', {"__name__": __name__})
    assert capsys.readouterr().out == "new\n"


def test_the_feature_flags_time_out_at_a_start_with_invalid_flags(servers):
    before, after = PYTHON_PROGRAMS["feature_flags"].replace('["ann"]', "7").split("timeout=10")
    with servers.intercept(), pytest.raises(TimeoutError):
        exec(f"{before}timeout=0.1{after}", {"__name__": __name__})


def test_the_rate_limiter_blocks_in_an_outage_and_works_again_after_a_timeout(servers):
    with servers.intercept(), blocking.connect() as zk:
        program = runpy.run_path(str(EXAMPLES / "python/rate_limiter.py"))
        limit = program["RateLimit"](zk, "/limits/other", 25)
        servers.partition(*servers.replicas)
        with pytest.raises(TimeoutError), blocking.fail_after(0.2):
            limit.allows()
        servers.heal()
        assert limit.allows()


@pytest.mark.parametrize(
    ("change", "old", "new"),
    [
        ("add", {"price"}, {"price", "rate"}),
        ("rename", {"price", "rate"}, {"price", "speed"}),
        ("remove", {"price", "rate"}, {"price"}),
    ],
)
def test_programs_accept_each_step_of_a_change_of_settings_and_of_its_rollback(
    coord, tmp_path, change, old, new
):
    [row] = re.findall(rf"(?m)^\| {change} \|(.*)\|$", page("guide/configuration"))
    states = [(old, [old])]  # the published keys, and the fields of each running program
    for step in filter(None, map(str.strip, row.split("|"))):
        keys, programs = states[-1]
        states += {
            "publish the new key": [(keys | new, programs)],
            "publish both keys": [(old | new, programs)],
            "deploy the new code": [(keys, [old, new]), (keys, [new])],
            "delete the old key": [(keys & new, programs)],
        }[step]
    assert states[-1] == (new, [new])

    path = f"/{change}"
    apply = ("config", "apply", "--hosts", coord.hosts, "--yes", "--delete", "--wait")
    readers = 0
    with blocking.connect(coord.hosts) as zk, ExitStack() as running:
        for number, (keys, programs) in enumerate(states + states[-2::-1]):
            (folder := tmp_path / str(number)).mkdir()
            for key in keys:
                (folder / key).write_text(str(number))
            done = coord_here(*apply, str(folder), path, f"--readers={readers}")
            readers = len(programs)
            assert done.returncode == 0, "a running program refuses the release"
            running.close()
            zk.sync()
            assert set(zk.get_children(path)) == keys
            for fields in programs:  # each program must also be able to start now
                settings = make_dataclass("Settings", [(field, int) for field in fields])
                config = zk.config(path, settings, ignore_unknown=True, name="program")
                current = running.enter_context(config).ready(timeout=PATIENCE_S)
                assert asdict(current) == dict.fromkeys(fields, number)
