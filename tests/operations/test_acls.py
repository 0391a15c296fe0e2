"""ACL permissions, client identities and invalid ACLs, tested through clients' requests."""

import attrs

from coord.base.wire.numbers import OpCode
from coord.base.wire.records import Id
from coord.base.wire.requests import SaslRequest
from coord.core.operations.login import Login
from coord.core.state.passwords import digest_id
from coord.core.state.permissions import SUPER
from tests.operations.server import SETTINGS, grant
from tests.operations.shell import MachineShell, answers

BOB = "digest:bob:X1SKGw3XQQSIPMZRf5lW7e07VPY="
ANN = "digest:ann:NBxn6wU5X1dBYfxVeNvNbrkF8EE="

BY_BOB = "auth digest bob:bob; "
BOTH = f"{BY_BOB} auth digest ann:ann;"
BY_SUPER = "auth digest super:test;"
CONFIG = "/zookeeper/config"

PERMISSIONS = [
    ("reading takes READ", "create /a x :30; get /a", "-102"),
    ("READ is enough to read", "create /a x :1; get /a", "x"),
    ("writing takes WRITE", "create /a x :29; set /a y", "-102"),
    ("WRITE is enough to write", "create /a x :2; set /a y", "1"),
    ("creating takes CREATE on the parent", "create /a x :27; create /a/b", "-102"),
    ("CREATE is enough to create", "create /a x :4; create /a/b", "/a/b"),
    ("deleting takes DELETE there", "create /a; create /a/b; setacl /a :23; delete /a/b", "-102"),
    ("the node's own ACL does not matter", "create /a x ip:9.9.9.9:31; delete /a", ""),
    ("no right comes before a missing node", "create /a x :23; delete /a/b", "-102"),
    ("setACL takes ADMIN", "create /a x :15; setacl /a :31", "-102"),
    ("ADMIN is enough", "create /a x :16; setacl /a :1", "1"),
    ("getACL takes READ or ADMIN", "create /a x :14; acl /a", "-102"),
    ("ADMIN reads the ACL", "create /a x :16; acl /a", "world:anyone:16"),
    ("READ reads the ACL", "create /a x :1; acl /a", "world:anyone:1"),
    ("no right comes before a taken name", "create /a x :1; create /a/b", "-102"),
    ("creating a taken name needs the right", "create:1 /a x :1; create /a/b", "-102"),
    ("unknown bits are kept", "create /a x :1023; acl /a", "world:anyone:1023"),
]

DIGEST = [
    ("who shows the password may", f"create /a x {BOB}:31; {BY_BOB} get /a", "x"),
    ("who does not may not", f"create /a x {BOB}:31; get /a", "-102"),
    ("another connection may not", f"create /a x {BOB}:31; {BY_BOB} 2: get /a", "-102"),
    ("auth stands for who asks", f"{BY_BOB} create /a x auth:null:31; acl /a", f"{BOB}:31"),
    ("and for all that one is", f"{BOTH} create /a x auth::21; acl /a", f"{BOB}:21,{ANN}:21"),
    ("auth needs somebody", "create /a x auth::31", "-114"),
    ("others see no hash", f"create /a x {BOB}:31,:1; acl /a", "digest:bob:x:31,world:anyone:1"),
    ("an admin sees it", f"{BY_BOB} create /a x {BOB}:31; acl /a", f"{BOB}:31"),
    ("the super user may all", f"create /a x {BOB}:31; {BY_SUPER} get /a", "x"),
    ("also change the configuration", f"{BY_SUPER} set {CONFIG} y", "0"),
    ("and hide it", f"{BY_SUPER} setacl {CONFIG} auth::31; 2: get {CONFIG}", "-102"),
    ("with the right password", f"auth digest super:no; set {CONFIG} y", "-102"),
    ("a credential without a colon counts", "auth digest joe; whoami", "ip:127.0.0.1 digest:joe"),
    ("the same again is once", f"{BY_BOB} {BY_BOB} whoami", "ip:127.0.0.1 digest:bob"),
    ("the super user has no name", f"{BY_SUPER} whoami", "ip:127.0.0.1 super: digest:super"),
    ("an unknown scheme fails", "auth kerberos x", "-115"),
    ("ip succeeds and adds nothing", "auth ip x; whoami", "ip:127.0.0.1"),
]

SASL = [
    ("who logged in may", "login bob; create /a x sasl:bob:31; get /a", "x"),
    ("who did not may not", "create /a x sasl:bob:31; get /a", "-102"),
    ("nor may another user", "create /a x sasl:bob:31; login ann; get /a", "-102"),
    ("nor one with that name and a password", f"create /a x sasl:bob:31; {BY_BOB} get /a", "-102"),
    ("the user super may, where a user may", "create /a x sasl:bob:31; login super; get /a", "x"),
    ("and no more", f"create /a x {BOB}:31; login super; get /a", "-102"),
    ("auth stands for that user, too", "login bob; create /a x auth::31; acl /a", "sasl:bob:31"),
    ("a user is shown by name", "login bob; whoami", "ip:127.0.0.1 sasl:bob"),
    ("a principal of Kerberos is a name", "create /a x sasl:bob/host@REALM:31", "/a"),
    ("two realms are none", "create /a x sasl:bob@A@B:31", "-114"),
]

MANY = ",".join(f"ip:10.0.{i // 250}.{i % 250}:31" for i in range(501))
INVALID = [
    ("world is anyone", "create /a x world:somebody:31", "-114"),
    ("a null id", "create /a x world:null:31", "-5"),
    ("a bad ACL in setACL", "create /a; setacl /a world:me:31", "-114"),
    ("a bad ACL comes before a missing node", 'setacl /a ""', "-114"),
    ("a bad path comes before a bad ACL", 'setacl a/ ""', "-8"),
    ("setACL needs a node", "setacl /a :1", "-101"),
    ("setACL checks the ACL's version", "create /a; setacl /a :31 1", "-103"),
    ("and not that of the data", "create /a; set /a y; setacl /a :31 0", "1"),
    ("more entries than an ACL may have", f"create /a x {MANY}", "-114"),
    ("more bytes than an ACL may have", f"create /a x digest:{'u' * 17000}:h:31", "-114"),
]

test_a_script_answers = answers(*PERMISSIONS, *DIGEST, *SASL, *INVALID)


def test_by_the_older_rules_no_acl_names_a_user_of_sasl():
    """Format level 1 must refuse `sasl` ACLs as older releases do, or replicas would diverge."""
    shell = MachineShell(attrs.evolve(SETTINGS, format_level=1))
    assert shell.run("login bob; create /a x sasl:bob:31") == "-114"
    assert shell.run("create /a x auth::31") == "-114"


def test_identities_of_a_connection_and_the_expansion_of_auth_are_bounded():
    shell = MachineShell()
    answers = [shell.one(f"auth digest user{i}:x") for i in range(20)]
    assert shell.run("create /a x " + ",".join(f"auth::{i}" for i in range(1, 31))) == "-114"
    answers += [shell.one(f"auth digest user{i}:x") for i in range(20, 110)]
    assert (answers[0], answers[-1]) == ("", "-115")
    assert shell.one(f"2: auth digest {'u' * 9000}:x") == "-115"


class OneStepLogin(Login):
    """A fake SASL login that authenticates the user named in its first token."""

    def __init__(self, token: bytes) -> None:
        self.user = token.decode()

    def step(self, token):
        return None, self.user


def test_each_login_starts_anew_and_only_a_named_user_becomes_the_super_user():
    shell = MachineShell()
    grant(shell.server.machine, begin_login=OneStepLogin)
    grant(shell.server.machine, super_users=frozenset({Id("sasl", "root")}))
    client = shell.connection(1)
    for user, is_super in (("bob", False), ("root", True)):
        client.ask(OpCode.SASL, SaslRequest(user.encode()))
        assert Id("sasl", user) in client.caller.identities
        assert (SUPER in client.caller.identities) == is_super


def test_the_super_user_of_a_replicas_file_counts_only_while_the_ensemble_has_none():
    for of_ensemble, is_super in ((None, True), (SETTINGS.super_digest, False)):
        shell = MachineShell(attrs.evolve(SETTINGS, super_digest=of_ensemble))
        grant(shell.server.machine, local_super=digest_id(b"root:old"))
        shell.run("auth digest root:old")
        assert (SUPER in shell.connection(1).caller.identities) == is_super
