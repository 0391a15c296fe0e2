"""The replies and the errors of read requests."""

import pytest

from coord.base.wire.errors import NoNode
from coord.base.wire.numbers import OpCode
from coord.core.operations.queries import NAME_BYTES, SURPRISING_BYTES
from tests.operations.shell import MachineShell, answers

SECRET = "ip:9.9.9.9:31"  # an ACL that permits nothing to the tests' connections

DEEP = "create /a; create /a/b; create /a/b/c; create /a/b/c/d"
READS = [
    ("exists answers the Stat", "create /a; set /a y; exists /a", "1"),
    ("exists answers a missing node", "exists /a", "-101"),
    ("getData answers a missing node", "get /a", "-101"),
    ("getChildren answers a missing node", "ls /a", "-101"),
    ("paths are not checked", "get a", "-101"),
    ("a slash at the end is not there", "create /a; get /a/", "-101"),
    ("exists refuses a NUL", "exists /a\0", "-8"),
    ("getChildren names the children", "create /a; create /a/b; create /a/c; ls /a", "b c"),
    ("a fresh tree has /zookeeper", "ls /", "zookeeper"),
    ("/zookeeper has what ZooKeeper's has", "ls /zookeeper", "config quota"),
    ("grandchildren are no children", "create /a; create /a/b; create /a/b/c; ls /a", "b"),
    ("exists needs READ", f"create /a x {SECRET}; exists /a", "-102"),
    ("getData needs READ", f"create /a x {SECRET}; get /a", "-102"),
    ("getChildren needs READ", f"create /a x {SECRET}; ls /a", "-102"),
    ("counting needs READ", f"create /a x {SECRET}; count /a", "-102"),
    ("a fresh root has three descendants", "count /", "3"),
    ("a leaf has none", "create /a; count /a", "0"),
    ("counting needs the node", "count /a", "-101"),
    ("children of children count", f"{DEEP}; count /a", "3"),
    ("the dead do not count", f"{DEEP}; delete /a/b/c/d; count /a", "2"),
    ("a session lists its own nodes", "create:1 /b; create:1 /a; 2: create:1 /c; eph /", "/a /b"),
    ("the prefix is text", "create:1 /ab; create:1 /ac; create:1 /b; eph /a", "/ab /ac"),
    ("sync echoes its path", "sync /no/such", "/no/such"),
]

test_a_script_answers = answers(*READS)


def text(path: str | None) -> bytes:
    return b"\xff" * 4 if path is None else len(path).to_bytes(4) + path.encode()


def answer_of(opcode: OpCode, body: bytes) -> bytes:
    """Return the encoded reply to an encoded read, on a tree with the ephemeral znode /a."""
    shell = MachineShell()
    shell.run("create:1 /a")
    return shell.server.machine.answer(shell.connection(1).caller, opcode, bytes(8) + body)


@pytest.mark.parametrize(
    "opcode", [OpCode.GET_DATA, OpCode.GET_CHILDREN, OpCode.GET_ALL_CHILDREN_NUMBER]
)
def test_the_empty_path_is_the_root(opcode):
    assert answer_of(opcode, text("") + b"\0") == answer_of(opcode, text("/") + b"\0")


def test_an_empty_path_does_not_turn_a_missing_znode_into_the_root():
    with pytest.raises(NoNode):
        answer_of(OpCode.GET_ACL, text("/b"))


@pytest.mark.parametrize(
    ("opcode", "body", "answer"),
    [
        (OpCode.SYNC, text(None), text(None)),
        (OpCode.SYNC, text("/a") + b"more", text("/a")),
        *(
            (OpCode.GET_EPHEMERALS, text(blank), b"\0\0\0\1" + text("/a"))
            for blank in (None, "", " ", "/", " / ")
        ),
    ],
)
def test_a_null_path_of_sync_comes_back_and_a_blank_prefix_is_any(opcode, body, answer):
    assert answer_of(opcode, body) == answer


def test_long_names_are_listed_whole():
    shell = MachineShell()
    names = ["n" * length for length in (1, 255, 256, 3000)]
    for name in names:
        shell.one(f"create /{name}")
    assert shell.run("ls /").split() == sorted([*names, "zookeeper"])


@pytest.mark.parametrize(
    ("opcode", "body", "size"),
    [
        (OpCode.EXISTS, b"\0\0\0\2/a\0", 68),
        (OpCode.GET_DATA, b"\0\0\0\2/a\0", 1120),
        (OpCode.GET_DATA, b"\0\0\0\4/a/b\0", 500),
        (OpCode.GET_DATA, b"\0\0\0\2/z\0", 500),
        (OpCode.GET_DATA, b"\0\0\0\2/", 0),
        (OpCode.GET_CHILDREN, b"\0\0\0\2/a\0", NAME_BYTES),
        (OpCode.GET_CHILDREN2, b"\0\0\0\0\0", 2 * NAME_BYTES),
        (OpCode.GET_CHILDREN, b"\0\0\0\2/z\0", 0),
        (OpCode.GET_ACL, b"\0\0\0\2/a", SURPRISING_BYTES),
    ],
)
def test_the_size_of_a_reply_is_foreseen_behind_a_write_of_500_bytes(opcode, body, size):
    shell = MachineShell()
    shell.run(f"create /a {'x' * 996}; create /a/b")
    assert shell.server.machine.foresee(opcode.to_bytes(8) + body, 500) == size
