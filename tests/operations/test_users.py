"""Users, their passwords and their grants, as the super user changes them."""

import attrs
import pytest

from coord.base import jute
from coord.base.wire import requests as r
from coord.base.wire.errors import MarshallingError, Unimplemented
from coord.base.wire.numbers import OpCode
from coord.core.operations import users
from coord.core.operations.machine import StateMachine
from coord.core.state.genesis import ACCESS_LEVEL
from coord.core.state.passwords import digest_id
from coord.core.state.store import Table
from tests.operations.server import SETTINGS, error_of
from tests.operations.shell import MachineShell, answers, user_change

SHOP = "user add shop old w:/shop"
NEW = "user add_password shop new"
DROP = "user drop_old_passwords shop"
OWN = f"digest:{digest_id(b'shop:before')}:31"

test_only_a_current_password_gives_a_users_rights = answers(
    ("a user logs in", f"{SHOP}; auth digest shop:old; whoami", "ip:127.0.0.1 digest:shop"),
    ("a wrong password is refused", f"{SHOP}; access closed; auth digest shop:x", "-115"),
    ("a wrong super password is refused", "access closed; auth digest super:x", "-115"),
    ("an unknown name is accepted", f"{SHOP}; access closed; auth digest eve:x", ""),
    ("warn mode accepts a wrong password", f"{SHOP}; access warn; auth digest shop:x", ""),
    (
        "a wrong password gives no grant",
        f"{SHOP}; auth digest shop:x; access closed; get /shop",
        "-102",
    ),
    (
        "a password cannot forge a verified identity",
        f"{SHOP}; auth digest shop:#2; access closed; get /shop",
        "-102",
    ),
    (
        "both passwords work",
        f"{SHOP}; {NEW}; access closed; auth digest shop:old; auth digest shop:new",
        "",
    ),
    (
        "a dropped password is refused",
        f"{SHOP}; {NEW}; {DROP}; access closed; auth digest shop:old",
        "-115",
    ),
    (
        "dropping old passwords keeps the newest",
        f"{SHOP}; auth digest shop:old; {NEW}; auth digest shop:new; {DROP}; set /shop x",
        "1",
    ),
    (
        "a removed user writes nothing, even if open",
        f"{SHOP}; auth digest shop:old; user remove shop; create /a",
        "-102",
    ),
    (
        "a removed user cannot read",
        f"{SHOP}; auth digest shop:old; user remove shop; get /",
        "-102",
    ),
    (
        "adding a removed user again does not revive old logins",
        f"{SHOP}; auth digest shop:old; user remove shop; {SHOP}; get /",
        "-102",
    ),
    (
        "a user that is added again has no old grants",
        f"{SHOP}; user remove shop; user add shop x; access closed; auth digest shop:x; get /shop",
        "-102",
    ),
)

test_digest_acls_match_a_verified_user_by_name = answers(
    ("it matches any hash", f"create /a x {OWN}; {SHOP}; auth digest shop:old; get /a", "x"),
    ("a wrong password fails", f"create /a x {OWN}; {SHOP}; auth digest shop:x; get /a", "-102"),
    ("other users fail", f"create /a x {OWN}; user add sho p; auth digest sho:p; get /a", "-102"),
    (
        "`auth` stores no hash",
        f"{SHOP}; auth digest shop:old; create /a x auth::31; acl /a",
        "digest:shop:#:31",
    ),
    (
        "an `auth` ACL outlasts a password change",
        f"{SHOP}; auth digest shop:old; create /a x auth::31; {NEW}"
        f"; {DROP}; 2: auth digest shop:new; 2: get /a",
        "x",
    ),
)

test_granting_creates_persistent_paths_and_revoking_removes_rights = answers(
    ("a grant creates its path", "user grant anyone r:/a/b/c; count /a", "2"),
    ("a grant keeps existing data", "create /a v; user grant anyone r:/a; get /a", "v"),
    ("the create fires watches", "existsw /a; user grant anyone r:/a/b; events", "created /a"),
    (
        "a container stays for good",
        "container /a; user grant anyone w:/a/b; delete /a/b; wait 999999; reap; exists /a",
        "0",
    ),
    ("a TTL node stays", "ttl:5 /a 10; user grant anyone w:/a; wait 999; reap; exists /a", "0"),
    (
        "revoking write keeps a read grant",
        "user grant anyone r:/a w:/a; user revoke anyone w:/a; access closed; ls /a",
        "",
    ),
    (
        "revoking read also revokes write",
        "user grant anyone w:/a; user revoke anyone r:/a; access closed; ls /a",
        "-102",
    ),
    (
        "an ancestor is hidden after the last grant below it is removed",
        "user grant anyone r:/a/b r:/a/c; user remove anyone; access closed; exists /a",
        "-102",
    ),
    (
        "an ancestor stays visible while a grant below it remains",
        "user grant anyone r:/a/b r:/a/c; user revoke anyone r:/a/b; access closed; exists /a",
        "0",
    ),
)


@pytest.mark.parametrize("credential", [b"shop:old", b"super:test"])
def test_a_password_is_accepted_with_or_without_a_trailing_newline(credential):
    shell = MachineShell()
    shell.run(f"{SHOP}; access closed")
    for sent in (credential, credential + b"\n"):
        shell.connection(1).ask(OpCode.AUTH, r.AuthRequest(0, "digest", sent))
    assert (shell.run("set /shop x"), shell.server.machine.refusals.unproven_logins) == ("1", 0)


def test_sessions_stay_valid_when_their_old_password_is_made_the_newest_again():
    script = f"{SHOP}; auth digest shop:old; {NEW}; user add_password shop old; {DROP}; set /shop x"
    assert MachineShell().run(script) == "1"


def listed(shell):
    return shell.connection(0).ask(OpCode.USERS, r.UsersRequest()).grantees


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ("add shop other", "exists already"),
        ("add anyone x", "reserved"),
        ("add super x", "reserved"),
        ("add a:b x", "no colon"),
        (f"add {'é' * 65} x", "1 to 128 bytes"),
        ("add new x w:/good w:bad", "not the path of a znode"),
        ("add new x w:/good w:/e/a", "/e is an ephemeral znode"),
        (f"grant shop w:/{'a' * 512}", "over 512 bytes"),
        ("grant shop " + " ".join(f"r:/{n}" for n in range(1001)), "1000 paths at most"),
        ("grant shoq w:/good", "no user 'shoq'"),
        ("grant x509:shop w:/good", "x509:CN=shop"),
        ("revoke shop w:/shop w:/shop/a", "no grant to write exactly /shop/a"),
        ("remove shoq", "no user 'shoq'"),
        ("add_password shoq x", "no user 'shoq'"),
    ],
    ids=lambda text: text[:30],
)
def test_a_refused_change_says_why_and_changes_nothing(change, reason):
    shell = MachineShell()
    shell.run(f"{SHOP}; create:1 /e")
    before = listed(shell), shell.server.machine.node_count
    assert reason in shell.run(f"user {change}")
    assert (listed(shell), shell.server.machine.node_count) == before


@pytest.mark.parametrize(
    ("limit", "change", "reason"),
    [
        ("USERS_MAX", "add blog x", "1 users at most"),
        ("GRANTS_MAX", "grant shop r:/b", "1 grants at most"),
        ("PASSWORDS_MAX", "add_password shop x", "--drop-old"),
    ],
)
def test_exceeding_the_limit_on_users_grants_or_passwords_is_rejected(
    limit, change, reason, monkeypatch
):
    monkeypatch.setattr(users, limit, 1)
    assert reason in MachineShell().run(f"{SHOP}; user {change}")


@pytest.mark.parametrize("change", [SHOP, NEW, "user grant shop r:/b"])
def test_repeating_a_user_or_grant_change_is_idempotent(change):
    shell = MachineShell()
    shell.run(f"{SHOP}; {change}")
    before = listed(shell)
    assert (shell.run(change), listed(shell)) == ("", before)


@pytest.mark.parametrize(
    "fields", [(9, b"a", b""), (1, b"\xff", bytes(48)), (1, b"a", b"short")], ids=str
)
def test_a_malformed_user_change_fails_with_a_marshalling_error(fields):
    shell = MachineShell()
    shell.run(SHOP)
    action, *texts = *fields, b"", b""
    body = action.to_bytes(4) + b"".join(len(each).to_bytes(4) + each for each in texts)
    code = error_of(shell.connection(0).ask_bytes, OpCode.CHANGE_USER, body)
    assert code == MarshallingError.code


def test_a_restarted_replica_has_the_same_users_grants_and_access():
    shell = MachineShell()
    shell.run(f"{SHOP} r:/a; {NEW}; user grant x509:CN=b r:/; access closed")
    shell.server.machine = StateMachine(shell.server.machine.store)
    assert listed(shell) == (
        r.GranteeTold("shop", 2, ("/a",), ("/shop",), bytes(16)),
        r.GranteeTold("x509:CN=b", 0, ("/",), ()),
    )
    assert shell.run("get /a") == "-102"
    assert shell.run("auth digest shop:new; set /shop x") == "1"


def test_no_unsalted_password_hash_appears_in_the_store_or_the_log():
    shell = MachineShell()
    shell.run(f"{SHOP}; auth digest shop:old; create /shop/a x auth::31")
    store = shell.server.machine.store
    stored = [value for _key, value in store.rows(Table.ACCESS)] + [store.get(b"/shop/a")]
    stored.append(shell.connection(1).operation(OpCode.CLOSE_SESSION, b""))
    assert digest_id(b"shop:old").partition(":")[2].encode() not in b"".join(stored)


@pytest.mark.parametrize(
    ("opcode", "request_"),
    [
        (OpCode.CHANGE_USER, user_change("add", "a", "b")),
        (OpCode.INTRODUCE, r.IntroduceRequest("", 1)),
    ],
)
def test_no_write_is_proposed_that_an_older_member_cannot_apply(opcode, request_):
    shell = MachineShell(attrs.evolve(SETTINGS, format_level=ACCESS_LEVEL - 1))
    with pytest.raises(Unimplemented):
        shell.server.machine.check(opcode, bytes(8) + jute.encode(request_))
    assert shell.run("get /zookeeper/abilities/") == "changes history top"


@pytest.mark.parametrize("change", [NEW, "user grant shop r:/b", "access closed"])
def test_a_change_of_users_or_grants_changes_the_permissions_version(change):
    def version_after(commands):
        return shell.run(f"{commands}; get /zookeeper/abilities/").split("permissions=")[1]

    shell = MachineShell()
    before = version_after(SHOP)
    assert version_after("create /a; set /a x") == before
    assert version_after(change) != before
