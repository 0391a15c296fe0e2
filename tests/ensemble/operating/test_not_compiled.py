"""If the build recorded why it could not compile, the log and `coord status` give that reason."""

import shutil
import sys

import pytest

from tests.support.commands import ROOT, dev_port, run


@pytest.mark.parametrize("reason", ["Python.h: No such file or directory", ""])
def test_the_log_and_the_status_name_the_reason_if_the_build_left_one(tmp_path, reason):
    # Another process may be renaming *.pyc.*.
    built = shutil.ignore_patterns("*.so", "not_compiled.txt", "*.pyc.*")
    shutil.copytree(ROOT / "coord", tmp_path / "coord", ignore=built)
    if reason:
        (tmp_path / "coord" / "not_compiled.txt").write_text(reason)
    coord = (sys.executable, "-m", "coord")
    dev = ("dev", "--replicas", "1", "--port", str(dev_port(1)))
    done = run(*coord, *dev, "--", *coord, "status", folder=tmp_path, PYTHONPATH=str(tmp_path))
    assert done.returncode == 0, done.stderr
    assert (f"could not be compiled: {reason}" in done.stderr) == bool(reason)
    assert (f"are not compiled: {reason}" in done.stdout) == bool(reason)
