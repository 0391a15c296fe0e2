"""How commands treat their children, their signals and their log files."""

import os
import signal

import pytest

from coord.cli.dev import _EndedError, _Ensemble
from coord.cli.groups import GroupChild
from coord.cli.hangups import _reopen
from coord.cli.jobs import JobChild
from coord.cli.running import refuse_missing


@pytest.mark.parametrize("kind", [GroupChild, JobChild])
async def test_a_killed_child_has_the_status_that_a_shell_reports(kind):
    with open(os.devnull, "rb") as nothing, kind(["sleep", "30"], {}, nothing) as child:  # noqa: ASYNC230
        child.signal(signal.SIGKILL)
        assert await child.wait() == 137
        assert not child.has_left_some


def test_a_missing_program_differs_from_one_that_is_not_executable(tmp_path):
    program = tmp_path / "program"
    for status in ("127", "126"):
        with pytest.raises(SystemExit, match=status):
            refuse_missing([str(program)])
        program.touch()


def test_after_each_rotation_lines_are_appended_to_the_new_log(tmp_path):
    path = tmp_path / "log"
    with path.open("ab", buffering=0) as log:
        for rotation in range(2):
            path.rename(tmp_path / f"log.{rotation}")
            path.write_bytes(b"another process\n")
            _reopen(log.fileno(), str(path))
            log.write(b"ours\n")
            assert path.read_bytes() == b"another process\nours\n"


def test_dev_raises_an_early_signal_once(tmp_path):
    before = signal.getsignal(signal.SIGTERM)
    ensemble = _Ensemble(tmp_path, [], [], [], [])
    with ensemble:
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.raise_signal(number)
            with pytest.raises(_EndedError, match=f"^{number:d}$"):
                ensemble.pause(0)
            ensemble.pause(0)
    assert signal.getsignal(signal.SIGTERM) == before
