"""How `coord serve` reports why a replica stopped."""

from pathlib import Path

import pytest

from coord.cli.serve.serving import STOPPED, UNUSABLE, reasons
from coord.server.main import NoRoomError, StartError, StopError


@pytest.mark.parametrize(
    ("error", "status", "lines"),
    [
        (StartError("no folder"), UNUSABLE, ["no folder"]),
        (ExceptionGroup("", [ExceptionGroup("", [StopError("bad disk")])]), STOPPED, ["bad disk"]),
        (ExceptionGroup("", [StopError("twice"), StopError("twice")]), STOPPED, ["twice"]),
        (NoRoomError("full", Path()), 75, ["full"]),
        (ExceptionGroup("", [NoRoomError("a", Path()), StopError("b")]), STOPPED, ["a", "b"]),
    ],
)
def test_an_expected_failure_is_reported_in_one_sentence(error, status, lines):
    assert reasons(error) == (status, lines)


def test_an_internal_error_is_one_line_with_its_file_and_line():
    def fail():
        raise KeyError("gone")

    with pytest.raises(KeyError) as raised:
        fail()
    status, [line] = reasons(ExceptionGroup("", [raised.value]))
    assert status == STOPPED
    assert "KeyError: 'gone' (serve/test_serving.py:" in line
