"""How the end of a replica is told."""

from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import trio

from coord.cli.joining import joined
from coord.cli.serving import STOPPED, UNUSABLE, joining, reasons
from coord.server import StartError, StopError
from coord.wire.requests import MemberTold
from tests.storage.test_backups import config


@pytest.mark.parametrize(
    ("error", "status", "lines"),
    [
        (StartError("no folder"), UNUSABLE, ["no folder"]),
        (ExceptionGroup("", [ExceptionGroup("", [StopError("bad disk")])]), STOPPED, ["bad disk"]),
        (ExceptionGroup("", [StopError("twice"), StopError("twice")]), STOPPED, ["twice"]),
    ],
)
def test_what_was_foreseen_is_one_sentence(error, status, lines):
    assert reasons(error) == (status, lines)


def test_who_joins_by_an_option_alone_is_told_what_comes_of_it(caplog, tmp_path):
    for hosts, key, told in (("a:1", "", 1), ("a:1", "b:1", 0), ("", "b:1", 0), ("", "", 0)):
        caplog.clear()
        assert joining(config(tmp_path, join=key), hosts).join == (hosts or key)
        assert len(caplog.messages) == told


async def test_who_joins_by_a_string_with_a_slip_cannot_start_and_is_told_why(tmp_path):
    with pytest.raises(StartError, match="join: tls_cafile: unknown key"):
        await joined(config(tmp_path, join="127.0.0.1:1?tls_cafile=ca.pem"))


def test_a_fault_of_coord_is_one_line_that_shows_where_it_is():
    def fail():
        raise KeyError("gone")

    with pytest.raises(KeyError) as raised:
        fail()
    status, [line] = reasons(ExceptionGroup("", [raised.value]))
    assert status == STOPPED
    assert "KeyError: 'gone' (cli/test_serve.py:" in line


async def test_a_new_replica_asks_until_it_gets_the_members(
    tmp_path, monkeypatch, caplog, autojump_clock
):
    failures = [OSError("refused"), OSError("refused"), trio.TooSlowError()]
    members = [MemberTold(7, "observer", "g:1", "", is_whole=False, is_level=True)]

    @asynccontextmanager
    async def connect(_hosts):
        if failures:
            raise failures.pop(0)
        yield

    async def alter(*_, is_trial):
        assert is_trial
        return SimpleNamespace(after=SimpleNamespace(members=members))

    monkeypatch.setattr("coord.client.connect", connect)
    monkeypatch.setattr("coord.cli.joining.alter", alter)
    found = await joined(config(tmp_path, join="a:1"))
    assert [(each.id, each.role) for each in found.replicas] == [(1, "voter"), (7, "observer")]
    refused, silent, outside = caplog.messages  # a reason is not repeated
    assert (refused.endswith("refused"), silent.endswith("no answer within 5 s")) == (True, True)
    assert "coord member add 1 " in outside
    members.append(MemberTold(1, "learner", "old:1", "", is_whole=False, is_level=False))
    assert (await joined(config(tmp_path, join="a:1"))).replicas == found.replicas
