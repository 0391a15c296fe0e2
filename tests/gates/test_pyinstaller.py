"""PyInstaller freezes a program with the installed coord, compiled or not, without any option."""

import sys
from pathlib import Path
from sysconfig import get_config_var

import pytest

from tests.support.commands import dev_port, run, run_coord

PROGRAM = """
import asyncio, os, sys
import attrs, trio
from coord import client

HOSTS = os.environ["COORD_HOSTS"]

@attrs.frozen
class Limits:
    rate: int

async def hold(connect):
    async with connect(HOSTS, session_timeout=40) as zk, zk.lock("/lock") as held:
        assert held.token

trio.run(hold, client.connect)
asyncio.run(hold(client.asyncio.connect))
with client.blocking.connect(HOSTS, session_timeout=40) as zk, zk.lock("/lock"):
    zk.put("/limits", b"rate = 5")
    limits = zk.typed("/limits", Limits, codec=client.TOML).get().value

for name in sys.argv[1:]:
    __import__(name)
print("frozen:", sys.frozen, limits)
"""


def lazy_imports():
    """Return the names of the modules that the client imports on first use, by `LazyModule`."""
    from coord.base.lazy import LazyModule
    from coord.client import asyncio, blocking  # noqa: F401 - loads all of the client

    client = [each for name, each in sys.modules.items() if name.startswith("coord.client.")]
    lazy = [each for module in client for each in vars(module).values() if type(each) is LazyModule]
    return {name for each in lazy for name in each._names}


def test_a_frozen_program_takes_a_lock_in_each_flavour_and_has_the_lazy_imports(tmp_path):
    pytest.importorskip("PyInstaller")
    if not any(Path(get_config_var("LIBDIR")).glob(f"libpython{get_config_var('VERSION')}.so*")):
        pytest.skip("this Python has no shared library, which PyInstaller needs")
    (tmp_path / "program.py").write_text(PROGRAM)
    environment = {"PYTHONPATH": "", "PYINSTALLER_CONFIG_DIR": str(tmp_path / "cache")}
    made = run(sys.executable, "-m", "PyInstaller", "program.py", folder=tmp_path, **environment)
    assert made.returncode == 0, made.stderr
    assert "cattrs.preconf.json" in lazy_imports()
    program = (str(tmp_path / "dist/program/program"), *lazy_imports())
    done = run_coord("dev", "--replicas", "1", "--port", str(dev_port(1)), "--", *program)
    assert "frozen: True Limits(rate=5)" in done.stdout, done.stderr
