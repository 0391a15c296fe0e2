"""Calls a hook of the build backend in a process of its own."""

import sys
from importlib.metadata import distributions

import pytest

from tests.support.commands import run


def require_setuptools():
    """Skip the test unless setuptools 77 or later is installed.

    It reads the metadata, because importing setuptools fails in a process that has looked for pip.
    """
    if not any(int(each.version.split(".")[0]) >= 77 for each in distributions(name="setuptools")):
        pytest.skip("setuptools 77 or later is not installed")


def build(project, hook, **environment):
    code = (
        "import sys; sys.path.insert(0, '.build'); import backend;"
        f"print(backend.{hook}(sys.argv[1]))"
    )
    made = project / "made"
    made.mkdir(exist_ok=True)
    program = (sys.executable, "-P", "-c", code, str(made))
    done = run(*program, folder=project, PYTHONPATH="", **environment)
    assert done.returncode == 0, done.stderr
    return made / done.stdout.splitlines()[-1]
