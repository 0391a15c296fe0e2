"""Searches the client, and the modules of coord that it imports, for clocks that freezegun stops.

Those modules must not import `time`, or use the methods in `READERS`. `coord.base.host.clock` has
clocks for them. The search skips `asyncio_cancelling`, which must use the event loop's clock.
"""

import ast

import grimp
import pytest

from tests.support.pages import ROOT

READERS = {"now", "utcnow", "today", "call_later", "call_at"}
"""The methods of `datetime` and of asyncio's loop that use a clock which freezegun stops."""


def readings(text):
    for node in ast.walk(ast.parse(text)):
        match node:
            case ast.Import(names=names) if "time" in [each.name for each in names]:
                yield ast.unparse(node)
            case ast.ImportFrom(module="time"):
                yield ast.unparse(node)
            case ast.Attribute(attr=name, value=owner) if name in READERS:
                if name.startswith("call_") or "date" in ast.unparse(owner):
                    yield ast.unparse(node)


@pytest.mark.parametrize(
    "text",
    ["import os, time as t", "from time import monotonic", "datetime.now()", "loop.call_later(1)"],
)
def test_the_gate_finds_a_call_of_a_clock(text):
    assert len(list(readings(text))) == 1


def test_no_module_of_the_client_and_none_that_it_imports_reads_a_clock_by_its_name():
    graph = grimp.build_graph("coord", cache_dir=None)
    modules = {"coord.client", *graph.find_descendants("coord.client")}
    modules |= graph.find_upstream_modules("coord.client", as_package=True)
    assert {
        "coord.client._flavours.threads",
        "coord.base.host.dns",
        "coord.base.host.pem",
    } <= modules
    # That module limits the time of a cleanup. It must use the event loop's clock, as the cleanup's
    # own waits do.
    modules.remove("coord.client._flavours.asyncio_cancelling")
    found = {}
    for name in modules:
        path = ROOT / name.replace("coord.client", "client").replace(".", "/")
        file = path / "__init__.py" if path.is_dir() else path.with_suffix(".py")
        found[name] = list(readings(file.read_text(encoding="utf-8")))
    assert {name: texts for name, texts in found.items() if texts} == {}
