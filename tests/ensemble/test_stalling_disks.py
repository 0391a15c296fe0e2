"""Tests of `StallingDisk`, a test tool: it really stalls writes, and cleans up after itself."""

import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support.commands import ROOT, Background
from tests.support.processes import PATIENCE_S, wait_for
from tests.support.stalling_disks import LAYERS, disks_missing

STALLS_UNTIL_KILLED = """
import sys
from tests.support.stalling_disks import StallingDisk

with StallingDisk() as disk:
    input(f"{disk.path}\\n")
    with disk.stalled(sys.argv[1]):
        input("stalled\\n")
"""


def attachment(device):
    """Return a number that identifies a loop device's current use, or None if it is free.

    The number changes each time a file is attached to the device. The device number alone would not
    do, because another test may take the device next.
    """
    with suppress(OSError):
        return Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/loop").stat().st_ino
    return None


def write_and_flush(file):
    file.write(b"data")
    os.fsync(file)


@pytest.mark.parametrize("layer", LAYERS)
def test_a_stalled_disk_thaws_and_vanishes_when_the_tests_process_group_is_killed(layer):
    if reason := disks_missing():
        pytest.skip(reason)
    command = [sys.executable, "-c", STALLS_UNTIL_KILLED, layer]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with (
        ThreadPoolExecutor() as threads,
        Background(command, cwd=ROOT, process_group=0, **pipes) as test,
    ):
        path = Path(test.stdout.readline().strip())
        devices = [path.with_name(each).stat().st_dev for each in LAYERS]
        used = {attachment(device) for device in devices} - {None}
        assert len(used) == 2, "each layer has a loop device of its own"
        with (path / "file").open("wb", buffering=0) as file:
            print(file=test.stdin, flush=True)
            assert test.stdout.readline() == "stalled\n"
            write = threads.submit(write_and_flush, file)
            assert wait([write], timeout=0.5).not_done
            os.killpg(test.pid, signal.SIGKILL)
            write.result(PATIENCE_S)
    wait_for(lambda: used.isdisjoint(map(attachment, devices)), "the loop devices are free")
