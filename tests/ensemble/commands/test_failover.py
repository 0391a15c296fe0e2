"""`coord failover` as processes: its hooks, and ZooKeeper."""

import json
import signal
from contextlib import ExitStack
from pathlib import Path

import pytest
import trio

from coord.programs.failover.driver import StepError
from coord.programs.failover.hooks import run_hook
from tests.support import failover_hosts as example
from tests.support.commands import coord_here, run, start_coord
from tests.support.failover_hosts import ELECTION, EXAMPLES, wait_for_states
from tests.support.processes import stretched, wait_for


def is_running(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


def pid_in(file):
    return int(wait_for(lambda: file.exists() and file.read_text(), "the hook runs"))


async def test_a_position_is_the_number_that_its_hook_prints():
    assert await run_hook({"position": 'echo " $N"'}, "position", {"N": "12"}) == 12


@pytest.mark.parametrize("line", ["true", "echo -1", "echo 1; echo 2", "seq -s '' 99999"])
async def test_any_other_output_is_no_position(line):
    with pytest.raises(StepError, match="must print one whole number"):
        await run_hook({"position": line}, "position", {})


async def test_a_hook_that_fails_gives_its_exit_status():
    with pytest.raises(StepError, match="--check has exited with 3"):
        await run_hook({"check": "exit 3"}, "check", {})


async def test_a_hook_that_is_interrupted_is_killed_with_its_process_group(tmp_path):
    lines = {"promote": f"sleep 600 & echo $! > {tmp_path}/pid; wait"}
    async with trio.open_nursery() as nursery:
        nursery.start_soon(run_hook, lines, "promote", {})
        pid = await trio.to_thread.run_sync(pid_in, tmp_path / "pid")
        nursery.cancel_scope.cancel()
    wait_for(lambda: not is_running(pid), "the hook's child is gone")


def test_a_hook_does_not_outlive_its_sidecar(coord, tmp_path):
    promote = f"echo $$ > {tmp_path}/pid; exec sleep 600"
    hooks = ["--check=true", f"--promote={promote}", "--demote=true"]
    words = ["run", "/hanging", f"--hosts={coord.hosts}", "--data=a", "--timeout=60s", *hooks]
    with start_coord("failover", *words) as sidecar:
        pid = pid_in(tmp_path / "pid")
        sidecar.kill()
    wait_for(lambda: not is_running(pid), "the hook is gone")


def test_a_switch_and_sigint_move_the_primary(ensemble, monkeypatch):
    """It also runs against ZooKeeper."""
    monkeypatch.setenv("COORD_HOSTS", ensemble.hosts)
    words = ["run", ELECTION, f"--hosts={ensemble.hosts}", "--timeout=60s"]
    words += ["--check=true", "--promote=true", "--demote=true"]
    with ExitStack() as stack:
        sidecars = {
            name: stack.enter_context(start_coord("failover", *words, f"--data={name}"))
            for name in "ab"
        }
        first = wait_for_states("primary", "standby")["primary"]
        second = example.switch()
        assert {first, second} == {"a", "b"}
        for name, other in ((second, "standby"), (first, "absent")):
            assert wait_for_states("primary", other)["primary"] == name
            sidecars[name].send_signal(signal.SIGINT)
            assert sidecars.pop(name).wait() == 130
    assert coord_here("get", ELECTION).stdout == ""


@pytest.mark.parametrize(("timeout_s", "lifetime_s"), [(10, 7), (60, 42)])
def test_an_address_lapses_before_another_host_can_take_it(timeout_s, lifetime_s):
    """The guide's 6 s for a restart are this lifetime, less the interval of the checks."""
    alone = ("unshare", "--map-root-user", "--net")
    if example.missing("ip", "unshare") or run(*alone, "true").returncode:
        pytest.skip("no network namespace can be made")
    lines = "ip link set lo up; ip address add $ADDRESS/32 dev lo; $0 check; ip -j a s to $ADDRESS"
    variables = {"ADDRESS": "10.0.0.100", "DEVICE": "lo", "COORD_FAILOVER_ROLE": "primary"}
    script = str(EXAMPLES / "address.sh")
    done = run(*alone, "sh", "-ec", lines, script, TIMEOUT=str(timeout_s), **variables)
    [address] = filter(None, json.loads(done.stdout)[0]["addr_info"])
    assert lifetime_s - stretched(2) <= address["valid_life_time"] <= lifetime_s
