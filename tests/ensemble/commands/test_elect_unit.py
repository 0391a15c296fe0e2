"""The guide's systemd unit for `coord elect`, stopped with the signals that systemd would send."""

import configparser
import os
import shlex
import signal
import sys
from contextlib import ExitStack

from tests.support.commands import start_coord
from tests.support.pages import example, page
from tests.support.processes import PATIENCE_S

SERVER = """
import os, signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM, signal.SIGUSR1])
print("serving", os.getpid(), flush=True)
while signal.sigwait([signal.SIGTERM, signal.SIGUSR1]) == signal.SIGTERM:
    print("SIGTERM", flush=True)
"""
"""A server program that prints each SIGTERM, and exits at SIGUSR1."""


def line_with(words, process):
    return next(line for line in process.stdout if words in line)


def test_a_standby_and_a_leader_stop_without_failing_and_the_server_gets_one_sigterm(coord, base):
    unit = configparser.ConfigParser()
    unit.read_string(example(page("guide/elections"), "elect-unit"))
    service = unit["Service"]
    _coord, *words, _server = shlex.split(service["ExecStart"].replace("/shop/", f"{base}/"))
    assert service["KillMode"] == "mixed", "otherwise systemd signals the server too"
    successes = {0, *map(int, service.get("SuccessExitStatus", "").split())}

    def start():
        started = start_coord(*words, sys.executable, "-ISc", SERVER, COORD_HOSTS=coord.hosts)
        return stack.enter_context(started)

    with ExitStack() as stack:
        leader = start()
        server = int(line_with("serving", leader).split()[1])
        standby = start()
        line_with("waiting", standby)
        standby.terminate()
        standby.wait(PATIENCE_S)

        leader.terminate()
        line_with("SIGTERM", leader)
        os.kill(server, signal.SIGUSR1)
        assert "SIGTERM" not in leader.stdout.read()
    assert {standby.returncode, leader.returncode} <= successes
