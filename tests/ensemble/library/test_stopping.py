"""How several of the manual's long-running programs stop at SIGTERM.

The manual's queue worker also continues after it has lost its claim on an entry of the queue.
"""

import re
import signal
import socket
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from coord.client import blocking
from tests.support.pages import PYTHON_PROGRAMS, example, page
from tests.support.processes import PATIENCE_S, ServerProcess, wait_for

GUIDE = page("guide/locks") + page("guide/elections")


def edited(program, old, new):
    assert program.count(old) == 1
    return program.replace(old, new)


# The examples exit by themselves. Each edit makes one keep running, as a reader's program would.
SERVICES = {
    "sigterm": ("  # serve here", "; signal.pause()"),
    "sigterm-asyncio": ("  # serve here", "; await asyncio.Future()"),
    "hot_standby": ("writer.close()", "await server.serve_forever()"),
    "discovery": ("nursery.cancel_scope.cancel()", "pass"),
    "computing_shards": ("    stop.set()", "    pass"),
}


@pytest.fixture
def zk(coord, monkeypatch):
    """A client in an empty chroot, which the programs use too."""
    monkeypatch.setenv("COORD_HOSTS", f"{coord.hosts}/stopping")
    with blocking.connect(coord.hosts) as housekeeper:
        housekeeper.create("/stopping")
        with blocking.connect() as client:
            yield client
        housekeeper.sync()
        housekeeper.delete("/stopping", recursive=True)


@pytest.fixture
def start(zk, tmp_path):
    """A function that starts a Python program, waits for its first line and returns the process."""
    with ExitStack() as stack:

        def started(program):
            process = ServerProcess([sys.executable, "-u", "-c", program], tmp_path)
            process.start()
            stack.callback(process.kill)
            wait_for(lambda: "\n" in process.output, "the program works")
            return process

        yield started


def ephemerals(zk, path=""):
    for name in zk.get_children(path or "/", sync=True):
        child = f"{path}/{name}"
        if stat := zk.exists(child):
            yield from [child] if stat.ephemeral_owner else ephemerals(zk, child)


@pytest.mark.parametrize("name", SERVICES)
def test_a_service_releases_everything_at_sigterm_and_exits_with_0(zk, start, name):
    service = start(edited(PYTHON_PROGRAMS.get(name) or example(GUIDE, name), *SERVICES[name]))
    assert any(ephemerals(zk))
    assert service.terminate() == 0
    assert "Traceback" not in service.output
    assert list(ephemerals(zk)) == []


def test_the_subprocess_under_a_lock_ends_with_its_holder_at_sigterm(start):
    handler = example(GUIDE, "sigterm").partition("\nwith ")[0]
    announce_wait = (
        "import subprocess\n"
        "class Announcing(subprocess.Popen):\n"
        "    def wait(self):\n"
        "        print(self.pid)\n"
        "        return super().wait()\n"
    )
    program = edited(example(GUIDE, "subprocess"), "subprocess.Popen", "Announcing")
    holder = start(handler + announce_wait + edited(program, '"0.1"', '"300"'))
    backup = Path("/proc", holder.output.split()[0])
    assert holder.terminate() == 0
    assert not backup.exists()


def queue_worker(*work):
    """Return the manual's work queue example, with the lines `work` added to each claim's block."""
    lines = ["print('attempt', claim.attempt)", *work, "both.create"]
    indented = "\n".join(rf"\1{line}" for line in lines)
    return "import time\n" + re.sub(r"( +)both\.create", indented, PYTHON_PROGRAMS["work_queue"])


def exit_status(process):
    wait_for(lambda: not process.running, "the program ends")
    return process.status


def test_the_queues_worker_finishes_its_entry_at_sigterm_and_claims_no_other(zk, start):
    zk.queue("/thumbnails").put(b"image-6")
    worker = start(queue_worker("while not zk.exists('/go'): time.sleep(0.01)"))
    worker.signal(signal.SIGTERM)
    zk.create("/go")
    assert exit_status(worker) == 0
    assert len(zk.get_children("/results", sync=True)) == 1
    assert zk.queue("/thumbnails").size() == 1


def test_the_queues_worker_ends_at_sigterm_before_any_server_has_answered(start, monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(PATIENCE_S)
        monkeypatch.setenv("COORD_HOSTS", f"127.0.0.1:{silent.getsockname()[1]}")
        worker = start("print('starting')\n" + queue_worker())
        with silent.accept()[0]:
            assert worker.terminate() == -signal.SIGTERM


def test_the_queues_worker_goes_on_after_a_lost_claim_and_after_an_error(zk, start):
    worker = start(
        queue_worker(
            "while claim.attempt == 1: claim.check(); time.sleep(0.01)",
            "if claim.attempt == 2: raise OSError",
        )
    )
    [claim] = ephemerals(zk, "/thumbnails/taken")
    zk.delete(claim)
    assert exit_status(worker) == 0
    assert worker.output.endswith("attempt 3\n0 left\n")
    assert len(zk.get_children("/results", sync=True)) == 1


def test_the_queues_worker_exits_once_its_client_has_ended(start):
    worker = start(queue_worker("raise client.ClientClosed('ended')"))
    assert exit_status(worker) == 1
    assert "attempt 2" not in worker.output
