"""The checks of the script that builds release wheels. A real build would take minutes."""

import platform
import sys
import zipfile
from pathlib import Path

import pytest
import wheels

from coord.cli.serve.dev import PEER_PORT_OFFSET
from tests.support.commands import ROOT, run


def wheel_with(folder, files):
    path = folder / "coord-0-cp313-cp313-linux_x86_64.whl"
    with zipfile.ZipFile(path, "w") as wheel:
        for name, text in files.items():
            wheel.writestr(name, text)
    return path


def test_a_wheel_that_was_not_compiled_is_refused_with_the_reason(tmp_path):
    wheels.check_compiled(wheel_with(tmp_path, {"coord/shared__mypyc.so": ""}), "")
    failed = wheel_with(tmp_path, {"coord/not_compiled.txt": "the C compiler failed"})
    with pytest.raises(wheels.ReleaseError, match=r"out of memory\n.*: the C compiler failed"):
        wheels.check_compiled(failed, "cc: out of memory")


@pytest.mark.parametrize("tag", ["manylinux_2_28_aarch64", "linux_aarch64"])
def test_a_wheel_that_needs_a_newer_glibc_is_refused(tag):
    wheels.check_glibc(Path(f"coord-0-cp313-cp313-manylinux_2_17_aarch64.{tag}.whl"))
    with pytest.raises(wheels.ReleaseError, match=r"needs a newer glibc than the promised 2\.17"):
        wheels.check_glibc(Path(f"coord-0-cp313-cp313-{tag}.whl"))


def test_a_failed_step_reports_its_command_and_output():
    with pytest.raises(wheels.ReleaseError, match=r" -c .* failed:\nno space"):
        wheels.run(sys.executable, "-c", "raise SystemExit('no space')")


def test_the_trial_passes_with_a_coord_that_works_and_is_compiled_as_expected(tmp_path):
    python = wheels.script(tmp_path / "python", "env", f"PYTHONPATH={ROOT}", sys.executable)
    is_pure = "not compiled" in wheels.run(python, "-m", "coord", "--version")
    built, other = ("not compiled", "compiled") if is_pure else ("compiled", "not compiled")
    assert wheels.PEER_OFFSET == PEER_PORT_OFFSET
    assert platform.python_version() in wheels.try_installed(python, built)
    with pytest.raises(wheels.ReleaseError, match=f"must be {other}, but it reports"):
        wheels.try_installed(python, other)


@pytest.mark.skipif(sys.platform != "linux", reason="wheels are made on Linux")
def test_the_command_needs_micromamba_and_an_empty_output_folder(tmp_path):
    command = (sys.executable, wheels.__file__, "--out", str(tmp_path))
    assert "micromamba is not on PATH" in run(*command, PATH=str(tmp_path)).stderr
    wheels.script(Path(tmp_path, "micromamba"), "false")
    done = run(*command, PATH=str(tmp_path))
    assert (done.returncode, "is not empty" in done.stderr) == (1, True)
