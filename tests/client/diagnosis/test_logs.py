"""How the client's log obeys the settings of the logger `coord`, and of the older name `client`."""

import ast
import logging
import sys
from logging.config import dictConfig
from logging.handlers import BufferingHandler
from types import ModuleType

import pytest

from coord.client._diagnosis.logs import LibraryLog
from tests.support.pages import ROOT, page


class KeptLines(logging.Handler):
    def __init__(self):
        super().__init__()
        self.lines = []

    def emit(self, record):
        self.lines.append(f"{record.name} {record.getMessage()}")


@pytest.fixture
def heard(monkeypatch):
    """Reset logging as in a new process, and return a function that tries a logging setup.

    The function passes `loggers` to `dictConfig`, logs one info and one warning, and returns the
    lines that each handler has received.
    """
    root = logging.RootLogger(logging.WARNING)
    manager = logging.Manager(root)
    for holder in (logging, logging.Logger):
        monkeypatch.setattr(holder, "root", root)
    monkeypatch.setattr(logging.Logger, "manager", manager)
    monkeypatch.setattr(logging.config, "_clearExistingHandlers", lambda: None)
    log = LibraryLog("keeper")

    def hear(loggers, *, disable=False):
        kept = {name: KeptLines() for name in ("root", "a", "b")}
        handlers = {name: {"()": lambda each=each: each} for name, each in kept.items()}
        settings = {"handlers": handlers, "loggers": loggers, "root": {"handlers": ["root"]}}
        dictConfig({"version": 1, "disable_existing_loggers": disable, **settings})
        log.info("i")
        log.warning("w")
        return {name: ", ".join(each.lines) for name, each in kept.items() if each.lines}

    return hear


NEW, OLD = "coord.client.keeper", "client.keeper"
INFO, ERROR = {"level": "INFO"}, {"level": "ERROR"}
A, B, ALONE = {"handlers": ["a"]}, {"handlers": ["b"]}, {"propagate": False}


@pytest.mark.parametrize("disable", [False, True])
@pytest.mark.parametrize(
    ("loggers", "lines"),
    [
        ({"coord": INFO}, {"root": f"{NEW} i, {NEW} w"}),
        ({"client": INFO}, {"root": f"{OLD} i, {OLD} w"}),
        ({"client": ERROR, OLD: INFO}, {"root": f"{OLD} i, {OLD} w"}),
        ({"coord": ERROR}, {}),
        ({"client": ERROR}, {}),
        ({"coord": ERROR, "client": INFO | A}, {}),
        ({"coord": INFO, OLD: ERROR}, {}),
        ({"coord": A | ALONE}, {"a": f"{NEW} w"}),
        ({"client": A | ALONE}, {"a": f"{OLD} w"}),
        ({"coord": A, "client": B}, {"root": f"{NEW} w", "a": f"{NEW} w", "b": f"{OLD} w"}),
        ({"coord": A, "client": A | ALONE}, {"a": f"{OLD} w"}),
        ({"coord": A, NEW: ALONE, "client": B}, {"b": f"{OLD} w"}),
        ({"coord": A, "client": B, OLD: ALONE}, {"a": f"{NEW} w"}),
        ({"client": A, OLD: B | ALONE}, {"b": f"{OLD} w"}),
        ({OLD: INFO | {"filters": [lambda line: line.msg == "i"]}}, {"root": f"{OLD} i"}),
        ({NEW: {"filters": [lambda _line: False]}, "client": A}, {}),
    ],
)
def test_both_names_count_and_no_line_comes_twice(heard, loggers, lines, disable):
    assert heard(loggers, disable=disable) == lines


def test_lines_bear_their_former_name_for_a_program_that_configures_neither(heard):
    assert heard({}) == {"root": f"{OLD} w"}
    assert heard({}, disable=True) == {}


def test_a_program_with_a_module_client_has_that_logger_to_itself(heard, monkeypatch):
    monkeypatch.setitem(sys.modules, "client", ModuleType("client"))
    assert heard({"client": INFO | A | ALONE}) == {"root": f"{NEW} w"}


def test_every_logger_of_the_library_has_both_names_and_is_in_the_manual():
    manual = page("reference/telemetry")
    for path in (ROOT / "client").rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            called = ast.unparse(node.func) if isinstance(node, ast.Call) else ""
            assert called != "logging.getLogger" or path.name == "logs.py", path
            if called == "LibraryLog" and node.args:
                assert f"`{node.args[0].value.partition('.')[0]}`" in manual, path


def test_handlers_keep_their_own_levels_under_both_names_of_a_logger(monkeypatch):
    errors, warnings = BufferingHandler(9), BufferingHandler(9)
    errors.setLevel(logging.ERROR)
    monkeypatch.setattr(logging.getLogger("coord.client.keeper"), "handlers", [errors])
    monkeypatch.setattr(logging.getLogger("client.keeper"), "handlers", [warnings])
    LibraryLog("keeper").warning("slow")
    assert (len(errors.buffer), len(warnings.buffer)) == (0, 1)


def test_a_line_that_has_no_handler_under_either_name_goes_to_the_last_resort(monkeypatch):
    monkeypatch.setattr(logging, "lastResort", last := BufferingHandler(9))
    for name in ("coord.client.keeper", "client.keeper"):
        monkeypatch.setattr(logging.getLogger(name), "propagate", False)
    LibraryLog("keeper").warning("slow")
    assert [each.name for each in last.buffer] == ["coord.client.keeper"]
