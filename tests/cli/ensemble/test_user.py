"""Tests `coord user` and `coord settings --access` against an in-memory ensemble."""

import codecs
import json
import shlex
from contextlib import AsyncExitStack

import pytest

from coord.base.wire.numbers import OpCode
from coord.cli.ensemble.settings_and_leader import settings
from coord.cli.ensemble.user import user
from coord.core.state.genesis import ACCESS_LEVEL
from coord.core.state.passwords import digest_id
from tests.cli.ensemble.operator_in_memory import level, operator
from tests.support.super_user import with_super_user

__all__ = ["level", "operator", "with_super_user"]


async def test_add_prints_only_the_password_and_warns_if_grants_are_not_enforced(operator):
    added = await operator.run("add shop --write /teams/shop --read /common --read etc")
    password = added.stdout.removesuffix("\n")
    assert (added.exit_code, password.isascii(), password.isalpha()) == (0, True, True)
    assert "nothing is enforced yet" in added.stderr
    shop = {"passwords": 1, "read": ["/common", "/etc"], "write": ["/teams/shop"]}
    assert await operator.users() == {"shop": shop}
    assert "access: closed" in await operator.done("--access closed", command=settings)
    assert await operator.logs_in(f"shop:{password}")
    assert not await operator.logs_in("shop:guess")
    assert (await operator.run("add pay")).stderr == ""


async def test_list_prints_each_users_grants_as_read_and_write_options(operator):
    await operator.done("add shop --write '/a b' --read /common")
    await operator.done("passwd shop")
    await operator.done("grant x509:CN=pay --write /pay")
    assert (await operator.done("list")).splitlines() == [
        "access: open, so no grant is enforced",
        "shop (2 passwords): --write '/a b' --read /common",
        "  old password 1: 0 sessions",
        "  newest password: 0 sessions",
        "x509:CN=pay: --write /pay",
    ]


async def test_the_old_password_works_until_it_is_dropped(operator):
    await operator.done("--access closed", command=settings)
    old, new = [(await operator.done(f"{verb} shop")).strip() for verb in ("add", "passwd")]
    assert [await operator.logs_in(f"shop:{each}") for each in (old, new)] == [True, True]
    assert await operator.done("passwd shop --drop-old") == ""
    assert [await operator.logs_in(f"shop:{each}") for each in (old, new)] == [False, True]


@pytest.mark.parametrize(
    "saved",
    [
        "sé: t".encode(),
        "sé: t\r\n\r\n".encode(),
        codecs.BOM_UTF8 + "sé: t\n".encode(),
        "sé: t\r\n".encode("utf-16"),
    ],
)
async def test_password_stdin_accepts_the_encodings_and_line_endings_of_editors(operator, saved):
    await operator.done("--access closed", command=settings)
    assert await operator.done("add shop --password-stdin", saved) == ""
    assert await operator.logs_in("shop:sé: t")
    assert await operator.done("passwd shop --password-stdin", b"next\n") == ""
    assert await operator.logs_in("shop:next")


@pytest.mark.parametrize(
    ("words", "typed", "status", "said"),
    [
        ("add pay --password-stdin", b"\n", 2, "no password"),
        ("add pay --password-stdin", b"secret\nsecret\n", 2, "several lines"),
        ("add pay --password-stdin", b"secret\xe9", 2, "save the text as UTF-8"),
        ("passwd shop --password-stdin --drop-old", b"secret", 2, "sets no password"),
        ("add pay --write ''", b"", 2, "is empty"),
        ("add pay --write /teams/", b"", 2, "must end with a name"),
        ("add pay --write '/pay/*'", b"", 2, "must end with a name"),
        ("add pay --write /a,/b", b"", 2, "several paths"),
        ("add pay --write '/a\n/b'", b"", 2, "control character"),
        ("add pay --write /pay --hosts replica:1/teams", b"", 2, "have the chroot /teams"),
        ("grant shop", b"", 2, "at least one path"),
        ("add shop", b"", 1, "exists already"),
        ("add a:b", b"", 1, "no colon"),
        ("grant pay --read /shop", b"", 1, "no user 'pay'"),
        ("revoke shop --write /shop/x", b"", 1, "no grant to write exactly"),
        ("remove pay --dry-run", b"", 1, "no user 'pay'"),
        ("passwd pay --drop-old --dry-run", b"", 1, "no user 'pay'"),
        ("passwd shop --dry-run", b"", 2, "needs --drop-old"),
        ("remove pay", b"", 1, "no user 'pay'"),
    ],
)
async def test_invalid_input_changes_no_user_and_prints_no_password(
    operator, words, typed, status, said
):
    await operator.done("add shop --write /shop")
    before = await operator.users()
    result = await operator.run(shlex.split(words), typed)
    assert (result.exit_code, result.stdout, await operator.users()) == (status, "", before)
    assert said in result.stderr
    assert "secret" not in result.stderr


async def test_revoke_warns_if_another_grant_still_covers_the_path(operator):
    await operator.done("add shop --write /shop --write /shop/a")
    said = (await operator.run("revoke shop --write /shop/a")).stderr
    assert "shop may still write /shop/a, by the grant of shop on /shop" in said
    assert "may still" not in (await operator.run("revoke shop --write /shop")).stderr


@pytest.mark.parametrize("words", ["list", "add pay", "remove shop", "grant shop --write /"])
async def test_only_the_super_user_may_list_or_change_users(operator, words):
    operator.auth = [f"digest:shop:{(await operator.done('add shop')).strip()}"]
    result = await operator.run(words)
    assert (result.exit_code, result.stdout) == (1, "")
    assert "only the super user may change or list users" in result.stderr


@pytest.mark.parametrize("fault", ["drop_next_reply", "drop_next_request"])
async def test_a_user_change_is_applied_once_if_its_request_or_reply_is_lost(operator, fault):
    async def after_a_loss(words):
        has_happened = getattr(operator.servers, fault)(None, OpCode.CHANGE_USER)
        result = await operator.run(words)
        assert has_happened.is_set()
        return result.exit_code, (await operator.users()).get("shop")

    shop = {"passwords": 1, "read": [], "write": ["/shop"]}
    assert await after_a_loss("add shop --write /shop") == (0, shop)
    assert await after_a_loss("passwd shop") == (0, shop | {"passwords": 2})
    assert await after_a_loss("passwd shop --drop-old") == (0, shop)
    assert await after_a_loss("revoke shop --write /other") == (1, shop)
    assert await after_a_loss("revoke shop --write /shop") == (0, shop | {"write": []})
    assert await after_a_loss("remove shop") == (0, None)
    assert await after_a_loss("remove shop") == (1, None)


async def test_a_user_change_without_a_reply_reports_an_unknown_outcome(operator, nursery):
    async def stop_all(dropped):
        await dropped.wait()
        for replica in operator.servers.replicas:
            operator.servers.stop(replica)

    nursery.start_soon(stop_all, operator.servers.drop_next_reply(None, OpCode.CHANGE_USER))
    result = await operator.run("add shop")
    assert (result.exit_code, result.stdout) == (69, "")
    assert "may or may not have happened" in result.stderr


@pytest.mark.parametrize("level", [ACCESS_LEVEL - 1])
async def test_user_commands_ask_for_an_upgrade_until_all_replicas_support_users(operator):
    for command, words in ((user, "add shop"), (user, "list"), (settings, "--access warn")):
        result = await operator.run(words, command=command)
        assert (result.exit_code, "Upgrade every replica" in result.stderr) == (1, True)
    assert "access: open" in await operator.done("--access open", command=settings)
    assert not {OpCode.CHANGE_USER, OpCode.USERS} & {*operator.servers.requests}


async def test_settings_shows_and_changes_the_access_mode_but_a_dry_run_does_not_change_it(
    operator,
):
    async def shown(words=""):
        return json.loads(await operator.done(f"{words} --json", command=settings))["access"]

    assert [await shown(), await shown("--access warn"), await shown()] == ["open", "warn", "warn"]
    assert [await shown("--access closed --dry-run"), await shown()] == ["closed", "warn"]
    assert [await shown("--access closed"), await shown("--access open")] == ["closed", "open"]


async def test_setting_the_same_password_twice_stores_it_once(operator):
    await operator.done("add shop --password-stdin", b"had-before")
    await operator.done("passwd shop --password-stdin", b"had-before")
    assert (await operator.users())["shop"]["passwords"] == 1


@pytest.mark.parametrize("slice_sessions", [1, 500])
async def test_session_counts_per_password_are_shown_before_a_password_is_removed(
    operator, monkeypatch, slice_sessions
):
    monkeypatch.setattr("coord.core.operations.users.SLICE_SESSIONS", slice_sessions)
    await operator.done("add shop --password-stdin", b"old")
    await operator.done("passwd shop --password-stdin", b"new")
    async with AsyncExitStack() as stack:
        for password in ("old", "new", "new", "wrong"):
            connecting = operator.servers.connect(auth=[f"digest:shop:{password}"])
            zk = await stack.enter_async_context(connecting)
            await zk.put("/logged-in", b"")
        old, new = json.loads(await operator.done("list --json"))["users"][0]["password_use"]
        assert [(each["newest"], each["sessions"]) for each in (old, new)] == [
            (False, 1),
            (True, 2),
        ]
        forgotten = f"1 session, from {old['addresses'][0]}"
        assert f"would end {forgotten}" in await operator.done("passwd shop --drop-old --dry-run")
        assert "would end 3 sessions" in await operator.done("remove shop --dry-run")
        assert f"  old password 1: {forgotten}\n" in await operator.done("list")
        assert f"ends {forgotten}" in (await operator.run("passwd shop --drop-old")).stderr
        assert "ends 2 sessions" in (await operator.run("remove shop")).stderr


async def test_repeating_add_succeeds_only_with_the_same_password_and_grants(operator):
    add = "add shop --write /shop --read /common --password-stdin"
    await operator.done(add, b"secret")
    before = await operator.users()
    assert await operator.done(add, b"secret") == ""
    for words, typed in ((add, b"another"), (f"{add} --write /common", b"secret")):
        refused = await operator.run(words, typed)
        assert (refused.exit_code, "exists already" in refused.stderr) == (1, True)
    assert await operator.users() == before
    await operator.done("grant shop --read /later")
    repeated = await operator.run(add, b"secret")
    assert (repeated.exit_code, "keeps its other grants" in repeated.stderr) == (0, True)


async def test_changing_the_super_password_names_the_files_and_the_backup_service(
    operator,
):
    assert (await operator.run("--ttl", command=settings)).stderr == ""
    changed = await operator.run(f"--super-digest {digest_id(b'super:new')}", command=settings)
    assert "write the new digest into each replica's file" in changed.stderr
    assert "the backup service needs the new password" in changed.stderr


async def test_after_ctrl_c_a_change_of_a_user_says_that_it_may_have_happened(
    operator, monkeypatch
):
    def interrupted(*_arguments):
        raise KeyboardInterrupt

    monkeypatch.setattr("coord.cli.ensemble.reconfiguration.run_connected", interrupted)
    for words in ("add shop", "passwd shop", "remove shop"):
        ended = await operator.run(words)
        assert (ended.exit_code, "may or may not have happened" in ended.stderr) == (130, True)
