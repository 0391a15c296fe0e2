"""On macOS every flush is a full one, and one that fails is not hidden behind `fsync`."""

import errno
import re

import pytest

from coord.storage import flushes as device
from tests.support.pages import ROOT

F_FULLFSYNC = 51


@pytest.fixture(params=[device.flush_file, device.flush_data])
def on_macos(request, monkeypatch):
    """Flushes with a file system that fails so; returns what the kernel was asked."""

    def flush(fault):
        asked = []

        def control(_descriptor, command):
            asked.append(command)
            if fault:
                raise OSError(fault, "failed")

        with monkeypatch.context() as patch:
            patch.setattr(device, "_FULL_FLUSH", F_FULLFSYNC)
            patch.setattr("fcntl.fcntl", control)
            patch.setattr("os.fsync", lambda _descriptor: asked.append("fsync"))
            request.param(-1)
        return asked

    return flush


def test_the_drive_is_asked_to_empty_its_cache(on_macos):
    assert on_macos(0) == [F_FULLFSYNC]


def test_a_share_that_cannot_do_that_gets_the_plain_flush(on_macos):
    assert on_macos(errno.ENOTSUP) == [F_FULLFSYNC, "fsync"]


def test_a_failure_is_raised(on_macos):
    with pytest.raises(OSError, match="failed"):
        on_macos(errno.EIO)


def test_no_other_module_flushes_by_itself():
    sources = (ROOT / "coord").rglob("*.py")
    flushing = [path.name for path in sources if re.search(r"os\.f(data)?sync", path.read_text())]
    assert flushing == ["flushes.py"]
