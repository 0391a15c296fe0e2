"""The output that several commands share: exit statuses, error lines and progress bars."""

from contextlib import redirect_stderr

import pytest
import trio
import trio.testing

from coord.cli.output import explained, warn
from coord.cli.shell import output
from tests.support.episodes import twice_async


def test_ctrl_c_ends_a_command_silently(capsys):
    with pytest.raises(SystemExit, match="130"), explained({Exception: (1, str)}):
        raise KeyboardInterrupt
    assert capsys.readouterr().err == ""


def test_ctrl_c_inside_nurseries_ends_a_command_silently(capsys):
    inner = BaseExceptionGroup("", [KeyboardInterrupt()])
    with pytest.raises(SystemExit, match="130"), explained({Exception: (1, str)}):
        raise BaseExceptionGroup("", [OSError(), inner])
    assert capsys.readouterr().err == ""


def test_an_unexpected_error_keeps_its_traceback():
    with pytest.raises(KeyError), explained({ValueError: (1, str)}):
        raise KeyError


async def test_each_progress_bar_is_erased_at_its_end(capfd, autojump_clock):
    bar = output.ProgressBar(is_wanted=True)
    bar.is_shown = True

    async def count(bar):
        with bar.counting("deleting", 2) as advance:
            await trio.sleep(2 * output.REDRAW_S)
            advance(1)
        return capfd.readouterr().err.split(output.ERASE)

    before, drawn, after = await twice_async(bar, count)
    assert (before, drawn[:12], after) == ("", "deleting 1/2", "")


def test_a_warning_stays_out_of_the_output_if_standard_error_is_closed(capsys):
    with redirect_stderr(None):
        warn("ended process 8 (sleep)")
    assert capsys.readouterr().out == ""
