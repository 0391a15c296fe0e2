"""The client warns if code blocks Trio's loop for seconds while a lock is held, and names the line.

It prefers the program's own line to a library's, even if the library is outside site-packages.
"""

import os
import threading
from types import SimpleNamespace

import pytest

from coord import client
from coord.client._base.diagnosis import standstill
from coord.client._base.diagnosis.standstill import Lookout
from tests.client.locks.holds import zk
from tests.client.support.waiting import compute_until

__all__ = ["zk"]


def named(program, library):
    """Return the source line that the client would blame for blocking its event loop.

    The stack is made up: code in the file `program` calls a function in the file `library`.
    """
    names = {"ask": lambda: standstill.line_of(threading.get_ident())}
    exec(compile("def work(): return ask()", library, "exec"), names)
    names["ask"].__code__ = names["ask"].__code__.replace(co_filename=str(library))
    return eval(compile("work()", program, "eval"), names)


@pytest.mark.parametrize("record", ["yaml/reader.py,sha256=0,1\n", None], ids=["pip", "bazel"])
def test_a_library_is_known_outside_site_packages_also_beside_the_program(tmp_path, record):
    (info := tmp_path / ("PyYAML-6.dist-info" if record else "YAML-6.dist-info")).mkdir()
    if record:
        (info / "RECORD").write_text(record)
    program = tmp_path / "shop" / "orders.py"
    assert named(program, tmp_path / "yaml" / "reader.py").startswith(f"{program}, line 1")


@pytest.mark.parametrize("ours", [standstill._CLIENT, standstill._LOOPS[0]])
def test_a_program_is_no_library_because_its_name_begins_alike(ours, monkeypatch):
    monkeypatch.setattr(standstill, "_is_installed", lambda file: file.endswith("yaml.py"))
    program = f"{ours.removesuffix(os.sep)}_app/orders.py"
    assert named(program, "/lib/site-packages/yaml.py").startswith(f"{program}, line 1")


@pytest.mark.parametrize("is_idle", [True, False])
def test_trio_counts_as_blocked_only_while_it_runs_a_task(monkeypatch, is_idle):
    monkeypatch.setattr("coord.client._base.diagnosis.standstill.monotonic", lambda: 0)
    monkeypatch.setattr("coord.client._base.diagnosis.standstill.line_of", lambda thread: "line 7")
    lookout, is_over = Lookout(), iter([False, False, True])
    lookout.is_needed = True
    lookout._over = SimpleNamespace(wait=lambda seconds: next(is_over))
    lookout.before_io_wait(0)
    lookout.after_io_wait(0)
    if is_idle:
        lookout.before_io_wait(60)
    lookout._watch_loop()
    assert (lookout.blocked_at is None) is is_idle


async def test_a_later_loss_does_not_blame_the_line_of_an_earlier_standstill():
    lookout = Lookout()
    lookout.blocked_at = "main.py, line 7"
    lookout.switch(is_needed=False)
    assert lookout.blocked_at is None


async def test_blocking_code_is_named_when_it_costs_a_hold(autojump_clock, zk, caplog, monkeypatch):
    monkeypatch.setattr(standstill, "PATIENCE_SECONDS", 0.1)
    with pytest.raises(client.LockLost, match=r"blocked Trio's event loop at .*compute_until"):
        async with zk.lock("/x") as held:
            compute_until(lambda: caplog.records)
            autojump_clock.jump(20)
            held.check()
    assert "trio.to_thread.run_sync" in caplog.messages[0]


async def test_a_lock_works_if_python_starts_no_thread_for_the_lookout(zk, monkeypatch):
    def refuse(_thread):
        raise RuntimeError("can't create new thread at interpreter shutdown")

    monkeypatch.setattr(threading.Thread, "start", refuse)
    async with zk.lock("/x") as held:
        held.check()
    assert await zk.get_ephemerals() == []
