"""The client, several commands, help and completion avoid large imports, to start quickly.

`python -m benchmarks start` measures the time itself.
"""

import sys
from typing import get_args

import pytest

from coord.cli.locks.lock import LAYOUTS
from coord.client import LayoutName
from tests.support.commands import run

TELLING = """
import atexit, gc, sys

def tell():
    gc.unfreeze()
    ours = [each for each in gc.get_objects() if type(each).__name__ in ("type", "ABCMeta")]
    ours = [vars(each) for each in ours if str(each.__module__).startswith("coord.")]
    print("\\n", sum(isinstance(each.get("__attrs_attrs__"), tuple) for each in ours), *sys.modules)

atexit.register(tell)
"""
COORD = "from coord.cli.main import main; main(prog_name='coord')"
LARGE = {"rich", "prompt_toolkit", "asyncio", "h11", "dns", "importlib.metadata"}
NOT_FOR_A_CLIENT = {*LARGE, "cattrs", "dataclasses", "tomllib", "lmdb", "coord.core.state"}


def loaded(program, *arguments, **environment):
    """Run a program; return its output, its count of coord's attrs classes, and its modules."""
    done = run(sys.executable, "-c", TELLING + program, *arguments, **environment)
    assert done.returncode == 0, done.stderr
    *said, last = done.stdout.splitlines()
    classes, *modules = last.split()
    return "\n".join(said), int(classes), set(modules)


@pytest.mark.parametrize(
    ("program", "classes_max", "unwanted"),
    [
        ("import coord.client", 8, {*NOT_FOR_A_CLIENT, "click", "json"}),
        ("import coord.client.blocking", 20, {*NOT_FOR_A_CLIENT, "click"}),
        ("import coord.cli.locks.lock, coord.cli.locks.hold", 15, NOT_FOR_A_CLIENT),
        ("import coord.cli.shell.running", 20, NOT_FOR_A_CLIENT),
        ("import coord.cli.znodes.put_get", 20, {*NOT_FOR_A_CLIENT, "difflib", "json"}),
        (  # a container's health check
            "import coord.cli.serve.entrypoint, coord.server.config",
            15,
            {*LARGE, "trio", "coord.core.operations.context", "coord.core.replica.clients.origin"},
        ),
        (
            "import coord.cli.serve.serve, coord.cli.serve.serving",
            35,
            {*LARGE, "cattrs", "importlib.resources", "coord.client"},
        ),
    ],
)
def test_a_program_loads_only_what_it_needs(program, classes_max, unwanted):
    _said, classes, modules = loaded(program)
    assert modules & unwanted == set()
    assert classes <= classes_max, "decorate classes with coord.base.frozen, not with attrs"


@pytest.mark.parametrize(
    "line", ["--version", "--help", "lock -h", "elect -h", "serve -h", "shell -h"]
)
def test_help_needs_neither_trio_nor_attrs(line):
    said, _classes, modules = loaded(COORD, *line.split())
    assert "coord " in said
    assert modules & {"trio", "attrs", *LARGE} == set()


@pytest.mark.parametrize(
    ("typed", "offered"),
    [("se", ["serve", "settings"]), ("--v", ["--version"]), ("lock --layout k", ["kazoo"])],
)
def test_completion_needs_neither_trio_nor_attrs(typed, offered):
    words = {"COMP_WORDS": f"coord {typed}", "COMP_CWORD": str(len(typed.split()))}
    said, _classes, modules = loaded(COORD, _COORD_COMPLETE="bash_complete", **words)
    assert said.split() == [f"plain,{each}" for each in offered]
    assert modules & {"trio", "attrs", *LARGE} == set()


def test_lock_offers_the_layouts_of_the_client():
    assert get_args(LayoutName) == LAYOUTS
