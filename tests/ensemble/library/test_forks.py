"""The blocking client in a program that forks, as web servers and workers do."""

import pytest

from coord import client
from tests.support.commands import run_python
from tests.support.processes import stretched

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
"""A program that exits while a daemon thread holds a lock or follows a watch."""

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
"""A program that forks from C without Python's fork hooks, as uWSGI does."""

SETTINGS = """
import asyncio, os, queue, sys, threading
from coord import client
from coord.client._flavours import forked_config
from coord.client._settings import config_watch

def in_child(work):
    read, write = os.pipe()
    if not (child := os.fork()):
        os.read(read, 1)
        print(work(), flush=True)
        sys.exit()
    return lambda: (os.write(write, b"!"), os.waitpid(child, 0))

def until(rate):
    while (found := told.get(timeout=60)) != rate:
        assert found != 1, "on_change was called twice for one release"
    return rate

forked_config.START_SECONDS = config_watch.START_SECONDS = 60
zk = client.blocking.shared(os.environ["COORD_HOSTS"])
zk.put("/rate", b"1")
told = queue.SimpleQueue()
zk.config("/rate", int, on_change=lambda rate: told.put(rate))
plain, unstarted = zk.config("/rate", int), zk.config("/rate", int)
of_asyncio = client.asyncio.shared(os.environ["COORD_HOSTS"]).config("/rate", int)
assert told.get() == plain.ready() == asyncio.run(of_asyncio.ready()) == 1
while forked_config._calling_back[0].latest.watch._reader._delivered_digest is None:
    zk.sync()
children = [
    in_child(lambda: until(2)),
    in_child(lambda: plain.current),
    in_child(lambda: unstarted.__enter__() is unstarted and unstarted.ready()),
    in_child(lambda: of_asyncio.current),
    in_child(lambda: in_child(lambda: plain.current)()[1][1]),
]
zk.put("/rate", b"2")
for run in children:
    run()
"""

SETTINGS_WITHOUT_SERVERS = """
import os, sys
from coord import client

zk = client.blocking.shared(os.environ["COORD_HOSTS"])
zk.put("/kept", b"1")
config = zk.config("/kept", int)
config.ready()
if not (child := os.fork()):
    def refuse(event, _arguments):
        if event == "socket.connect":
            raise ConnectionRefusedError
    sys.addaudithook(refuse)
    os.dup2(os.open(os.devnull, os.O_WRONLY), 2)
    print(config.current, config.ready(), config.is_stale, flush=True)
    os._exit(0)
os.waitpid(child, 0)
"""

SETTINGS_AFTER_TIMEOUTS = """
import logging, os, sys
from coord import client
from tests.support.processes import wait_for

logging.disable(logging.WARNING)
zk = client.blocking.shared(os.environ["COORD_HOSTS"], connect_timeout=float(sys.argv[1]))
zk.put("/late", b"1")
config = zk.config("/late", int)
config.ready()
if not (child := os.fork()):
    def refuse(event, _arguments):
        if event == "socket.connect" and is_away:
            raise ConnectionRefusedError
    is_away = True
    sys.addaudithook(refuse)
    print(config.current)
    life = config._forkable.latest.watch._calls.loop.life
    wait_for(lambda: life.is_closed, "the timeout")
    is_away = False
    zk.put("/late", b"2")
    wait_for(lambda: config.current == 2, "the new settings")
    print(config.current, config.is_stale, flush=True)
    os._exit(0)
os.waitpid(child, 0)
"""

FORKING_CALLBACK = """
import os, threading
from coord import client

def on_change(_rate):
    if not (child := os.fork()):
        os._exit(len(threading.enumerate()))
    print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
    done.set()

done = threading.Event()
zk = client.blocking.shared(os.environ["COORD_HOSTS"])
zk.put("/forking", b"1")
zk.config("/forking", int, on_change=on_change)
done.wait()
"""

IN_UWSGI = """
import ctypes, os, pathlib, queue, sys, time, types
from coord import client

def runs_alone():
    time.sleep(0.2)
    threads = pathlib.Path("/proc/self/task").glob("*/stat")
    return sum(") R " in each.read_text() for each in threads) == 1

uwsgi = sys.modules["uwsgi"] = types.SimpleNamespace(post_fork_hook=lambda: print("own", end=" "))
zk = client.blocking.shared(os.environ["COORD_HOSTS"])
zk.put("/uwsgi", b"1")
told = queue.SimpleQueue()
zk.config("/uwsgi", int, on_change=lambda rate: told.put(rate))
told.get()
while not runs_alone():
    pass
if not (child := ctypes.PyDLL(None).fork()):
    uwsgi.post_fork_hook()
    while (rate := told.get(timeout=60)) == 1:
        pass
    print(rate, flush=True)
    os._exit(0)
zk.put("/uwsgi", b"2")
os.waitpid(child, 0)
"""
"""A script that forks from C as uWSGI does, and then calls uWSGI's post-fork hook."""

BEFORE_UWSGI_FORKS = """
import logging, sys, types
from coord.client._flavours.bridge import trio_thread

logging.basicConfig(stream=sys.stdout)
sys.modules["uwsgi"] = types.SimpleNamespace(
    worker_id=lambda: int(sys.argv[1]), mule_id=int, opt=dict.fromkeys(sys.argv[2:], True)
)
trio_thread()
"""

QUIET = "-Wignore:This process:DeprecationWarning"
"""Silences Python's DeprecationWarning about forking a process that has threads."""


def test_a_live_configuration_keeps_updating_in_forked_children_and_grandchildren(coord):
    said = run_python(QUIET, "-c", SETTINGS, COORD_HOSTS=coord.hosts)
    assert said.split() == ["2", "2", "2", "2", "2", "0"]


def test_a_child_that_reaches_no_server_keeps_its_parents_configuration(coord):
    said = run_python(QUIET, "-c", SETTINGS_WITHOUT_SERVERS, COORD_HOSTS=coord.hosts)
    assert said == "1 1 True\n"


def test_a_childs_configuration_returns_after_its_connect_timeout(coord):
    seconds = str(stretched(2))
    said = run_python(QUIET, "-c", SETTINGS_AFTER_TIMEOUTS, seconds, COORD_HOSTS=coord.hosts)
    assert said.split() == ["1", "2", "False"]


def test_on_change_resumes_in_a_worker_of_uwsgi(coord):
    assert run_python("-c", IN_UWSGI, COORD_HOSTS=coord.hosts) == "own 2\n"


@pytest.mark.parametrize(
    ("worker", "options", "warns"),
    [(0, [], True), (0, ["py-call-uwsgi-fork-hooks"], False), (1, ["lazy-apps"], False)],
)
def test_a_client_thread_in_the_uwsgi_master_warns_unless_fork_options_are_safe(
    worker, options, warns
):
    said = run_python("-c", BEFORE_UWSGI_FORKS, str(worker), *options)
    assert ("--py-call-uwsgi-fork-hooks" in said) == warns


def test_a_child_forked_inside_on_change_does_not_run_the_callback_again(coord):
    assert run_python(QUIET, "-c", FORKING_CALLBACK, COORD_HOSTS=coord.hosts) == "1\n"


def test_a_fork_without_pythons_hooks_has_its_own_session_and_spares_its_parents(coord):
    assert run_python("-c", WITHOUT_HOOKS, COORD_HOSTS=coord.hosts) == "True True True\n"


def test_each_process_has_a_session_of_its_own_and_leaves_nothing(coord):
    assert run_python(QUIET, "-c", PROGRAM, COORD_HOSTS=coord.hosts) == "3 served {0} ()\n"


def test_a_process_ends_in_silence_and_leaves_nothing_held(coord):
    assert run_python("-c", BACKGROUND, "follow", COORD_HOSTS=coord.hosts) == ""
    assert run_python("-c", BACKGROUND, "hold", COORD_HOSTS=coord.hosts) == ""
    with client.blocking.connect(coord.hosts) as zk:
        zk.sync()
        assert zk.describe_lock("/held").holders == zk.describe_lock("/generated").holders == ()
