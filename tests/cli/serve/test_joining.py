"""A new replica asks the ensemble that it joins for the members."""

from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import trio

from coord.base.wire.requests import MemberTold
from coord.cli.serve.joining import joined
from coord.cli.serve.serving import joining
from coord.server.main import StartError
from tests.backups.restores import config


def test_joining_by_the_option_alone_logs_a_warning(caplog, tmp_path):
    for hosts, key, told in (("a:1", "", 1), ("a:1", "b:1", 0), ("", "b:1", 0), ("", "", 0)):
        caplog.clear()
        assert joining(config(tmp_path, join=key), hosts).join == (hosts or key)
        assert len(caplog.messages) == told


async def test_a_malformed_join_string_stops_the_start_with_the_reason(tmp_path):
    with pytest.raises(StartError, match="join: tls_cafile: there is no such setting"):
        await joined(config(tmp_path, join="127.0.0.1:1?tls_cafile=ca.pem"))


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
    monkeypatch.setattr("coord.cli.serve.joining.alter", alter)
    found = await joined(config(tmp_path, join="a:1"))
    assert [(each.id, each.role) for each in found.replicas] == [(1, "voter"), (7, "observer")]
    refused, silent, outside = caplog.messages  # a reason is not repeated
    assert "refused. This replica keeps asking" in refused
    assert "no answer within 5 s. This replica keeps asking" in silent
    assert "coord member add 1 " in outside
    members.append(MemberTold(1, "learner", "old:1", "", is_whole=False, is_level=False))
    assert (await joined(config(tmp_path, join="a:1"))).replicas == found.replicas
