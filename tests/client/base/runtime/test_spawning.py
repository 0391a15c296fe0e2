"""Ctrl-C in a Trio program spares the client's own tasks, but can interrupt the user's code."""

import re
from dataclasses import dataclass

import pytest
import trio

from coord import client
from tests.client.support.cancelling import ephemerals
from tests.support.pages import ROOT


async def test_ctrl_c_while_the_reader_runs_leaves_no_lock_held(fake):
    class Interrupt(client.Instrument):
        def watch(self, *_event):
            if not trio.lowlevel.currently_ki_protected():
                # like Trio's signal handler, which otherwise raises in the main task
                raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        async with fake.connect(instruments=[Interrupt()]) as zk, zk.lock("/lock"):
            await zk.add_watch("/a")
            await zk.create("/a")
            raise KeyboardInterrupt
    assert ephemerals(fake) == []


async def test_ctrl_c_can_end_an_endless_loop_in_a_validator(fake):
    @dataclass
    class Settings:
        rate: int

        def __post_init__(self):
            self.is_interruptible = not trio.lowlevel.currently_ki_protected()

    async with fake.connect() as zk, zk.config("/settings", Settings) as config:
        await zk.put("/settings", b'{"rate": 1}')
        await config.ready()
        assert config.current.is_interruptible


def test_no_task_is_started_plainly_unless_it_runs_the_users_code():
    in_other_threads = ("_flavours/", "testing/")
    plain = {
        started
        for path in (ROOT / "client").rglob("*.py")
        if not path.relative_to(ROOT / "client").as_posix().startswith(in_other_threads)
        for started in re.findall(r"\.start_soon\(([\w.]+)", path.read_text(encoding="utf-8"))
    }
    assert plain == {"_protected", "_reported", "self._call_back"}
