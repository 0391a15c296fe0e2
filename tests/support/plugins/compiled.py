"""Decides which tests get the mark `compiled`. CI saves time by running those on compiled modules.

Compiled code may silently ignore a patch, so a test with the fixture `monkeypatch` stays on the
sources. A marked test fails if it patches compiled code, other than `VARIABLES`, through `setattr`
of a `MonkeyPatch` of its own.

PYTEST_DONT_REWRITE, because tests/conftest.py imports this plugin before pytest does.
"""

import pkgutil
import sys
from collections.abc import Generator
from importlib.machinery import EXTENSION_SUFFIXES
from types import ModuleType
from typing import Any

import pytest

from tests.support.source_only import needs_sources

IN_VIRTUAL_TIME = (
    "tests/client/locks/test_overload.py",
    "tests/client/locks/test_turns.py",
    "tests/driver/test_commit_stall.py",
    "tests/replica/peers/",
    "tests/replica/test_bans.py",
    "tests/replica/test_lagging_replica.py",
    "tests/replica/test_stalled_disks.py",
    "tests/simulation/",
)

VARIABLES = {"coord.client._flavours.bridge._thread"}
"""Module variables that tests may patch, because compiled code reads them anew at each use."""


def runs_compiled(item: pytest.Item) -> bool:
    if not (item.nodeid.startswith(IN_VIRTUAL_TIME) and isinstance(item, pytest.Function)):
        return False
    if "monkeypatch" in item.fixturenames or needs_sources(item.nodeid):
        return False
    if hasattr(item.function, "hypothesis"):  # it would get fewer examples
        return False
    marks = {mark.name for mark in item.iter_markers()}
    is_slow = "costly" in marks or "quick" not in marks
    return is_slow and not marks & {"short", "release"}  # other steps of CI run those


def refuse_if_compiled(target: object, name: str) -> None:
    """Fail if the target is a compiled module of coord, or a class or an object from one.

    The module variables in `VARIABLES` are exempt.
    """
    is_module = isinstance(target, ModuleType)
    module = getattr(target, "__name__" if is_module else "__module__", None) or ""
    if not module.startswith("coord.") or f"{module}.{name}" in VARIABLES:
        return
    if str(sys.modules[module].__file__).endswith(tuple(EXTENSION_SUFFIXES)):
        pytest.fail(
            f"The test patches {name} in {module}, which is compiled and may ignore the patch. "
            "Give the test the fixture `monkeypatch`, so that CI runs it on the sources."
        )


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    unchecked = pytest.MonkeyPatch.setattr

    def checked(patch: pytest.MonkeyPatch, target: Any, name: Any, *rest: Any, **more: Any) -> None:
        if isinstance(target, str):
            owner, _, attribute = target.rpartition(".")
            refuse_if_compiled(pkgutil.resolve_name(owner), attribute)
        else:
            refuse_if_compiled(target, name)
        unchecked(patch, target, name, *rest, **more)

    with pytest.MonkeyPatch.context() as patch:
        if item.get_closest_marker("compiled"):
            patch.setattr(pytest.MonkeyPatch, "setattr", checked)
        return (yield)
