"""Workers of `multiprocessing` that are no forks: they import the main script again."""

import sys

import pytest

from coord import client
from tests.support.commands import run, run_python

START = """
import asyncio, multiprocessing, os, signal, sys, threading, time
from concurrent.futures import ProcessPoolExecutor
from coord import client
from coord.client._locks import missing_guard

signal.signal(signal.SIGINT, signal.default_int_handler)  # the tests may run in the background
missing_guard.LOOK_SECONDS = 0.1
path, context = os.environ["LOCK"], multiprocessing.get_context(os.environ["METHOD"])
zk, is_parent = client.blocking.shared(), __name__ == "__main__"

def executor(_term=None):
    with ProcessPoolExecutor(1, context) as workers:
        print("total", sum(workers.map(abs, range(10))))

def pool():
    with context.Pool(2) as workers:
        print("total", sum(workers.map(abs, range(10))))

async def with_asyncio():
    async with client.asyncio.connect() as zk, zk.lock(path):
        executor()

def await_looks():
    "Return a function that waits until the worker has looked at the holders five times."
    looks, go_on = threading.Semaphore(0), missing_guard._parents_tokens
    async def counted(*arguments):
        try:
            return await go_on(*arguments)
        finally:
            looks.release()
    missing_guard._parents_tokens = counted
    return lambda: [looks.acquire() for _ in range(5)]
"""

UNGUARDED = {
    "lock": ("forkserver", "with zk.lock(path): executor()"),
    "pool": ("spawn", "with zk.lead(path): pool()"),
    "pool_of_a_server": ("forkserver", "with zk.read_lock(path) as r, r.upgrade(): pool()"),
    "single_try": ("spawn", "with zk.lock(path, timeout=0): pool()"),
    "long_timeout": ("spawn", "with zk.lock_all([path], timeout=3600): executor()"),
    "semaphore": ("spawn", "with zk.semaphore(path, 1): executor()"),
    "lease": ("spawn", "with zk.lease(path, 600): executor()"),
    "reservation": ("spawn", "with zk.reservation(path, zk.reserve(path, 600).id): executor()"),
    "helper": ("spawn", "with client.blocking.out_of_process_lock(path): executor()"),
    "asyncio": ("spawn", "asyncio.run(with_asyncio())"),
    "restart": (
        "spawn",
        "zk.run_leader(path, executor, restart=None if is_parent else client.Backoff())",
    ),
}

BEHIND_ANOTHER = """
if __name__ == "__main__":
    with zk.{parents}:
        executor()
else:
    have_looked, is_held = await_looks(), threading.Event()
    def hold():
        with client.blocking.connect() as other, other.{wanted}:
            is_held.set()
            have_looked()
    threading.Thread(target=hold).start()
    is_held.wait()
    with zk.{wanted}:
        pass
"""

HEALTHY = {
    "other_holder": BEHIND_ANOTHER.format(parents="lock(path + '2')", wanted="lock(path)"),
    "other_permit": BEHIND_ANOTHER.format(
        parents="semaphore(path, 2)", wanted="semaphore(path, 2)"
    ),
    "background_standby": """
if __name__ == "__main__":
    with zk.lead(path):
        executor()
else:
    have_looked = await_looks()
    threading.Thread(target=zk.run_leader, args=(path, print), daemon=True).start()
    slow_import = threading.Thread(target=have_looked)
    slow_import.start()
    while slow_import.is_alive():
        time.sleep(0.01)
""",
    "handled_try": """
try:
    with zk.lock(path, timeout=0):
        pool()
except client.Taken:
    pass
""",
}

INTERCEPTED = """
import multiprocessing
from concurrent.futures import ProcessPoolExecutor
from coord import client

def put(path):
    try:
        with client.blocking.connect() as zk:
            zk.put(path, b"")
    except client.ForeignUse:
        client.blocking.shared().put(path, b"")

def in_worker(method, job, *arguments):
    with ProcessPoolExecutor(1, multiprocessing.get_context(method)) as pool:
        return pool.submit(job, *arguments).result()

def attempt(*arguments):
    try:
        in_worker(*arguments)
    except client.ForeignUse as error:
        print("started inside" in str(error))

if __name__ == "__main__":
    from coord.client import testing

    attempt("forkserver", put, "/workers/before")
    with client.blocking.entered(testing.ensemble(1)) as servers, servers.intercept():
        attempt("forkserver", put, "/workers/inside")
        attempt("spawn", in_worker, "spawn", put, "/workers/nested")
    attempt("forkserver", put, "/workers/after")
"""


def run_script(coord, folder, name, method, code):
    (script := folder / "script.py").write_text(START + code)
    return run(sys.executable, str(script), COORD_HOSTS=coord.hosts, LOCK=f"/{name}", METHOD=method)


@pytest.mark.parametrize("name", UNGUARDED)
def test_a_script_without_a_guard_ends_and_names_it(coord, tmp_path, name):
    if name == "reservation" and sys.platform != "linux":
        pytest.skip("only Linux has abstract sockets")
    done = run_script(coord, tmp_path, name, *UNGUARDED[name])
    assert done.returncode != 0
    assert f"asks for /{name}, which its parent holds" in done.stderr
    assert 'if __name__ == "__main__":' in done.stderr


@pytest.mark.parametrize("name", HEALTHY)
def test_an_import_that_its_parent_does_not_stop_goes_on(coord, tmp_path, name):
    done = run_script(coord, tmp_path, name, "spawn", HEALTHY[name])
    assert (done.returncode, done.stdout) == (0, "total 45\n"), done.stderr
    assert "which its parent holds" not in done.stderr


def test_a_worker_that_starts_inside_intercept_reaches_no_server(coord, tmp_path):
    (script := tmp_path / "script.py").write_text(INTERCEPTED)
    with client.blocking.connect(coord.hosts) as zk:
        zk.create("/workers")
        assert run_python(str(script), COORD_HOSTS=coord.hosts) == "True\nTrue\n"
        zk.sync()
        assert sorted(zk.get_children("/workers")) == ["after", "before"]
