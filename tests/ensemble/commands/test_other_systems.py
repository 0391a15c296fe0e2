"""Runs a few commands on simulated macOS, POSIX and Windows, with Linux-only calls hidden.

`pytest --like` runs any test that way.
"""

import os
import re
import signal
import socket
import subprocess
import sys
from contextlib import suppress

import pytest

from tests.support.commands import Background, dev_port, run, start_coord
from tests.support.processes import PATIENCE_S, four_letter_word, wait_for
from tests.support.servers import CoordEnsemble
from tests.support.systems.stubs import environment_like

COORD = (sys.executable, "-m", "coord")
WORK = """
import os
from coord.client import blocking
with blocking.connect(os.environ["COORD_HOSTS"]) as zk, zk.lock("/lock"):
    zk.create("/large", bytes(900_000))
    print(len(zk.get("/large").data))
"""
LOOK = """
__name__ = "coord.looking"
import ctypes, os, pathlib, select, socket, time
print(hasattr(select, "epoll"), hasattr(os, "fdatasync"), hasattr(time, "CLOCK_BOOTTIME"),
      hasattr(socket, "TCP_USER_TIMEOUT"), hasattr(ctypes.CDLL(None), "prctl"),
      pathlib.Path("/proc/self").exists(), hasattr(os, "fsync"))
"""


@pytest.fixture(params=["darwin", "posix"])
def unix(request, tmp_path):
    return environment_like(request.param, tmp_path)


def test_pretending_another_system_hides_linuxs_calls(unix):
    assert run(sys.executable, "-c", LOOK, **unix).stdout.split() == ["False"] * 6 + ["True"]


def test_an_ensemble_serves_and_ends_with_a_coord_dev_that_is_killed(unix, tmp_path):
    port = dev_port()
    with start_coord("dev", f"--port={port}", f"--data={tmp_path}/data", **unix) as dev:
        hosts = next(line for line in dev.stdout if line.startswith("Serving on")).split()[-1]
        pids = [int(pid) for pid in re.findall(r"pid (\d+)", dev.stdout.readline())]
        try:
            done = run(sys.executable, "-c", WORK, COORD_HOSTS=hosts, **unix)
            assert done.stdout == "900000\n", done.stderr
            told = four_letter_word(("127.0.0.1", port), "mntr", PATIENCE_S)
            assert re.search(r"open_file_descriptor_count\s[1-9]", told)
            dev.kill()
            wait_for(lambda: not any(map(is_running, pids)), "the end of the replicas")
        finally:
            for pid in filter(is_running, pids):
                os.kill(pid, signal.SIGKILL)


def is_running(pid):
    with suppress(OSError), open(f"/proc/{pid}/stat") as file:
        return file.read().rpartition(")")[2].split()[0] != "Z"
    return False


@pytest.fixture
def windows(tmp_path, coord):
    return environment_like("win32", tmp_path) | {"COORD_HOSTS": coord.hosts}


def test_on_windows_a_server_command_says_where_to_run_it(windows):
    done = run(*COORD, "dev", **windows)
    assert done.returncode == 2
    assert "in WSL or in a container" in done.stderr


def test_on_windows_the_commands_of_a_client_run(windows, base):
    def coord(*words):
        done = run(*COORD, *words, **windows)
        assert not done.stderr
        return done.returncode, done.stdout

    assert coord("shell", "--", "set", base, "there")[0] == 0
    assert coord("watch", "--once", base, "--", "cat") == (0, "there")
    assert coord("lock", f"{base}/lock", "--", "sh", "-c", "exit 7") == (7, "")
    assert "leader" in coord("status")[1]


def test_on_windows_a_command_ends_with_a_holder_that_stands_still(tmp_path):
    command = [sys.executable, "-c", "import os, time; print(os.getpid()); time.sleep(600)"]
    words = ["lock", "--session-timeout=8", "/lock", "--", *command]
    ensemble = CoordEnsemble(tmp_path, 1, tick_ms=4000)
    environment = os.environ | environment_like("win32", tmp_path)
    environment |= {"COORD_HOSTS": ensemble.hosts, "PYTHONUNBUFFERED": "1"}
    with ensemble, Background([*COORD, *words], env=environment, stdout=subprocess.PIPE) as holder:
        pid = int(holder.stdout.readline())
        holder.send_signal(signal.SIGSTOP)
        try:
            wait_for(lambda: not is_running(pid), "the end of the command")
        finally:
            holder.send_signal(signal.SIGCONT)
        assert holder.wait() == 69


def test_on_windows_the_client_and_its_test_kit_import(windows):
    program = "import coord.client.blocking, coord.client.asyncio, coord.client.testing.servers"
    assert run(sys.executable, "-c", program, **windows).stderr == ""


def coord_after(pretence, *words, **environment):
    program = f"{pretence}\nfrom coord.__main__ import main\nmain()"
    return run(sys.executable, "-c", program, *words, **environment)


def test_on_windows_arguments_arrive_as_they_were_typed(coord, base):
    pretence = """import click.core, click.utils, ntpath, os, types
click.core.os = types.SimpleNamespace(**vars(os) | {"name": "nt"})
click.utils.os = types.SimpleNamespace(**vars(os) | {"path": ntpath})"""
    typed = "pa$$word 100%% ${PATH}"
    for command in (("set", base, typed), ("get", base)):
        done = coord_after(pretence, "shell", "--", *command, COORD_HOSTS=coord.hosts)
    assert done.stdout == f"{typed}\n"


def test_on_windows_a_script_runs_from_a_pipe_that_claims_to_be_seekable(coord, base):
    pretence = f"""import io, os, sys
class Pipe(io.BufferedReader):
    seekable, tell, seek = lambda _: True, lambda _: 0, lambda *_: 0
output, entry = os.pipe()
os.write(entry, b"set {base} piped\\nget {base}\\n")
os.close(entry)
sys.stdin = io.TextIOWrapper(Pipe(io.FileIO(output)))"""
    assert coord_after(pretence, "shell", COORD_HOSTS=coord.hosts).stdout == "piped\n"


def test_on_macos_coord_dev_does_not_bind_beside_another_server():
    pretence = "import socket; socket.socket.bind = lambda *_: None"
    with socket.create_server(("127.0.0.1", port := dev_port())):
        done = coord_after(pretence, "dev", "--replicas=1", f"--port={port}")
    assert f"port {port} on 127.0.0.1 is in use; choose other ports" in done.stderr
