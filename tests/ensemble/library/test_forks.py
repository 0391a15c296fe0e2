"""A client for threads in a program that forks, as web servers and workers do."""

from coord import client
from tests.support.commands import run_python

PROGRAM = """
import os, sys
from contextlib import suppress
from coord import client

zk = client.blocking.shared(os.environ["COORD_HOSTS"])
served = zk.counter("/served")
served.set(0)
changes = zk.watch("/served")
children = []
for _ in range(3):
    if not (child := os.fork()):
        with zk.lock("/lock"), suppress(client.ForeignUse):
            served.add(1)
            sys.exit(f"the session of another process was used: {next(changes)}")
        sys.exit()
    children.append(child)
statuses = {os.waitpid(child, 0)[1] for child in children}
zk.sync()
print(served.get(), "served", statuses, zk.describe_lock("/lock").holders)
"""

BACKGROUND = """
import os, sys, threading
from coord import client
from coord.client._process import exit_and_fork

exit_and_fork.FAREWELL_SECONDS = 30
zk = client.blocking.shared(os.environ["COORD_HOSTS"], close_timeout=30)
has_begun = threading.Event()

def hold():
    with zk.lock("/held"):
        has_begun.set()
        threading.Event().wait()
def follow():
    for _ in zk.watch("/followed"):
        has_begun.set()
def generate():
    with zk.lock("/generated"):
        yield
threading.Thread(target=globals()[sys.argv[1]], daemon=True).start()
has_begun.wait()
next(generated := generate())  # Python ends it when no other thread is left
"""
"""Ends while a thread of it holds, or follows, something."""

WITHOUT_HOOKS = """
import ctypes, os, pathlib, sys, time
from coord import client

def runs_alone():
    time.sleep(0.2)
    threads = pathlib.Path("/proc/self/task").glob("*/stat")
    return sum(") R " in each.read_text() for each in threads) == 1

zk = client.blocking.shared(os.environ["COORD_HOSTS"])
parent = zk.session.id
zk.create("/parent", ephemeral=True)
for is_used in (False, True):
    while not runs_alone():  # no thread may be waiting for the GIL, which this fork does not renew
        pass
    if not (child := ctypes.PyDLL(None).fork()):
        if is_used:
            with zk.lock("/child"):
                print(zk.session.id != parent, end=" ", flush=True)
        sys.exit()
    os.waitpid(child, 0)
zk.sync()
print(zk.session.id == parent, zk.exists("/parent") is not None)
"""
"""Forks as uWSGI does."""


def test_a_fork_without_pythons_hooks_has_its_own_session_and_spares_its_parents(coord):
    assert run_python("-c", WITHOUT_HOOKS, COORD_HOSTS=coord.hosts) == "True True True\n"


def test_each_process_has_a_session_of_its_own_and_leaves_nothing(coord):
    quiet = "-Wignore:This process:DeprecationWarning"  # Python's own, of a fork with threads
    assert run_python(quiet, "-c", PROGRAM, COORD_HOSTS=coord.hosts) == "3 served {0} ()\n"


def test_a_process_ends_in_silence_and_leaves_nothing_held(coord):
    assert run_python("-c", BACKGROUND, "follow", COORD_HOSTS=coord.hosts) == ""
    assert run_python("-c", BACKGROUND, "hold", COORD_HOSTS=coord.hosts) == ""
    with client.blocking.connect(coord.hosts) as zk:
        zk.sync()
        assert zk.describe_lock("/held").holders == zk.describe_lock("/generated").holders == ()
