"""The client in real Dask workers, joblib's pool and a kernel of Jupyter."""

import sys

import pytest

from coord import client
from coord.client import blocking
from tests.support.commands import ENVIRONMENT, run_python
from tests.support.processes import PATIENCE_S
from tests.support.servers import CoordEnsemble

pytestmark = pytest.mark.release

GIL_S = 30
"""Three times the default session timeout."""

DASK = f"""
import ctypes
from distributed import Client, Event
from coord import client

def load(zk: client.blocking.Client) -> tuple[int, str]:
    with client.blocking.out_of_process_lock("/dask") as held:
        try:
            with zk.lock("/dask-ordinary"):
                Event("holds").set()
                Event("has run").wait()
        except client.LockLost as lost:
            reason = lost.reason
        held.check()
        return held.token, reason

def keep_gil():
    ctypes.PyDLL(None).sleep({GIL_S})
    Event("has run").set()

if __name__ == "__main__":
    zk = client.blocking.shared()
    options = dict(n_workers=1, threads_per_worker=2, host="127.0.0.1", dashboard_address=None)
    with Client(**options) as dask:
        loading = dask.submit(load, zk)
        Event("holds").wait()
        busy = dask.submit(keep_gil)
        try:
            with zk.lock("/dask", timeout={GIL_S - 5}):
                print("a rival has entered")
        except client.Taken:
            print("the rival has waited in vain")
        print(*loading.result())
"""

JOBLIB = """
from joblib import Parallel, delayed
from coord import client

def count(zk: client.blocking.Client) -> int:
    with zk.lock("/joblib"):
        return zk.counter("/counted").add(1)

print(sorted(Parallel(n_jobs=2)(delayed(count)(client.blocking.shared()) for _ in range(4))))
"""

CELL = f"""
import ctypes
from coord import client

with client.blocking.out_of_process_lock("/notebook") as held:
    client.blocking.shared().put("/in-the-cell", b"")
    ctypes.PyDLL(None).sleep({GIL_S})
    held.check()
"""


@pytest.fixture(scope="module")
def hosts(tmp_path_factory):
    with CoordEnsemble(tmp_path_factory.mktemp("coord"), 1, tick_ms=2000) as ensemble:
        yield ensemble.hosts


def test_a_dask_task_keeps_its_lock_while_another_task_keeps_the_gil(hosts, tmp_path):
    """An `out_of_process_lock` survives while another Dask task in the same process holds the GIL.

    An ordinary `zk.lock` of the same task is lost meanwhile, which shows that the GIL was held.
    """
    pytest.importorskip("distributed")
    (tmp_path / "job.py").write_text(DASK)
    printed = run_python(str(tmp_path / "job.py"), COORD_HOSTS=hosts)
    assert "the rival has waited in vain" in printed
    assert "this process stood still" in printed


def test_joblib_runs_a_task_that_is_annotated_with_the_client(hosts):
    pytest.importorskip("joblib")
    assert "[1, 2, 3, 4]" in run_python("-c", JOBLIB, COORD_HOSTS=hosts)


def test_a_cell_of_a_notebook_keeps_its_lock_while_it_keeps_the_gil(hosts):
    pytest.importorskip("ipykernel")
    from jupyter_client.manager import KernelManager

    kernel = KernelManager(ip="127.0.0.1")
    kernel.kernel_spec.argv[0] = sys.executable
    kernel.start_kernel(env=ENVIRONMENT | {"COORD_HOSTS": hosts})
    notebook = kernel.client()
    try:
        notebook.start_channels()
        notebook.wait_for_ready(PATIENCE_S)
        notebook.execute(CELL)
        with blocking.connect(hosts) as zk, blocking.fail_after(PATIENCE_S):
            next(filter(None, zk.watch("/in-the-cell")))
            with pytest.raises(client.Taken), zk.lock("/notebook", timeout=GIL_S - 5):
                pass
        assert notebook.get_shell_msg(timeout=PATIENCE_S)["content"]["status"] == "ok"
    finally:
        notebook.stop_channels()
        kernel.shutdown_kernel(now=True)
