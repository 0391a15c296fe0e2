"""The files of docs/examples/failover, read by their tools. `benchmarks failover` runs them."""

import re

import pytest

from tests.support.commands import run
from tests.support.failover_hosts import EXAMPLES, UNIT, missing


def said(*command):
    if reason := missing(command[0]):
        pytest.skip(reason)
    done = run(*map(str, command))
    return done.returncode, done.stdout + done.stderr


def test_the_scripts_are_plain_shell_that_passes_shellcheck():
    assert said("shellcheck", "--shell=sh", *EXAMPLES.glob("*.sh")) == (0, "")


def test_systemd_understands_every_line_of_the_unit_and_finds_the_script(tmp_path):
    unit = tmp_path / "coord-failover@redis.service"
    unit.write_text(UNIT.read_text().replace("/etc/coord/failover", str(EXAMPLES)))
    assert said("systemd-analyze", "verify", "--man=no", unit) == (0, "")


def test_a_sidecar_stops_before_its_service_and_never_waits_for_a_replica_of_its_host():
    [after] = re.findall(r"^After=(.*)$", UNIT.read_text(), re.MULTILINE)
    assert {"redis-server.service", "postgresql.service"} <= set(after.split())
    assert "coord.service" not in after.split()


@pytest.mark.parametrize("timeout", ["7.5", "10s", "010"])
def test_a_script_refuses_a_timeout_with_which_its_hooks_could_not_calculate(timeout):
    done = run(str(EXAMPLES / "address.sh"), "run", TIMEOUT=timeout)
    assert done.returncode == 2
    assert f"TIMEOUT is {timeout}: set it to a whole number of seconds" in done.stderr
