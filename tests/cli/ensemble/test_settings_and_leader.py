"""`coord leader move` and `coord settings`, from their arguments to their output."""

import json

import pytest

from coord.cli.ensemble.member import member
from coord.cli.ensemble.reconfiguration import ReconfigClient
from coord.cli.ensemble.settings_and_leader import _warn_of_dropped, leader, settings
from coord.core.state.passwords import digest_id
from tests.cli.in_memory import kit
from tests.support.super_user import with_super_user

__all__ = ["kit", "with_super_user"]


def test_only_a_dropped_digest_algorithm_is_warned_of(capsys):
    _warn_of_dropped(("SHA1",), ("SHA3-256", "SHA1"))
    assert capsys.readouterr().err == ""
    _warn_of_dropped(("SHA1",), ("SHA3-256",))
    assert "--digest-algorithm SHA3-256,SHA1" in capsys.readouterr().err


def test_the_leadership_moves_unless_it_is_there_or_this_is_a_dry_run(kit):
    async def leads(zk):
        return (await ReconfigClient(zk).current()).leader

    kit.inspect = leads
    kit.run(member, "list")
    old = kit.found
    new = kit.found % 3 + 1
    assert kit.run(leader, f"move {old}") == (0, [f"replica {old} leads"])
    status, shown = kit.run(leader, f"move {new} --dry-run")
    assert (status, len(shown), kit.found) == (0, 3, old)
    assert kit.run(leader, f"move {new}") == (0, [*shown, f"replica {new} leads"])
    assert kit.found == new


def test_another_leader_than_the_wanted_one_is_a_temporary_failure(kit, monkeypatch):
    wanted = json.loads("".join(kit.run(member, "list --json")[1]))["leader"] % 3 + 1
    monkeypatch.setattr(ReconfigClient, "change", ReconfigClient.preview)
    status, lines = kit.run(leader, f"move {wanted}")
    assert (status, lines[-1].endswith(f"instead of replica {wanted}: try again")) == (75, True)


@pytest.mark.parametrize(
    ("words", "changed"),
    [
        ("", {}),
        ("--ttl", {"ttl": True}),
        ("--no-leader-by-links", {"leader_by_links": False}),
        ("--leader-sites ''", {}),
        ("--no-ttl", {"ttl": False}),
        ("--super-digest ''", {"has_super": False}),
        ("--digest-algorithm SHA3-256,SHA1", {"digest_algorithm": "SHA3-256,SHA-1"}),
    ],
)
def test_only_the_named_settings_change(kit, words, changed):
    async def ttl_and_super(zk):
        told = (await ReconfigClient(zk).current()).after
        return told.ttl, told.has_super

    kit.inspect = ttl_and_super
    before = json.loads(kit.run(settings, "--json")[1][0])
    was = kit.found
    after = before | changed
    status, lines = kit.run(settings, f"{words} --json --dry-run")
    assert (status, lines[0]) == (0, json.dumps(after))
    assert kit.found == was
    status, lines = kit.run(settings, words)
    assert (status, kit.found) == (0, (after["ttl"], after["has_super"]))
    assert ("may have" in lines[0], "there is one" in lines[1]) == kit.found


@pytest.mark.parametrize(
    ("option", "algorithm"), [("", "SHA-256"), ("--digest-algorithm SHA3-256,SHA1", "SHA3-256")]
)
def test_a_new_super_password_is_hashed_with_the_first_algorithm(
    kit, monkeypatch, option, algorithm
):
    async def change(_self, wanted):
        changes.append(wanted)

    changes = []
    real_change = ReconfigClient.change
    monkeypatch.setattr(ReconfigClient, "change", change)
    kit.preparations = [lambda zk: real_change(ReconfigClient(zk), "digest_algorithm=SHA256,SHA1")]
    assert kit.run(settings, f"--super-password {option}", "new\nnew\n")[0] == 0
    assert changes[0].endswith(f"super_digest={digest_id(b'super:new', algorithm)}")
