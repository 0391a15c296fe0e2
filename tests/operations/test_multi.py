"""A multi applies all of its parts or none; a multiRead answers each part separately."""

import pytest

from coord.base.wire.errors import MarshallingError
from coord.base.wire.numbers import OpCode
from tests.operations.shell import MachineShell, answers

WATCHED = "create /a; getw /a; lsw /; existsw /b; multi set /a y + create /b"
ALL = [
    (
        "results come in order, each in its own form",
        "multi create /a + create2 /b + container:4 /c + ttl:5 /t 9 + set /a y + check /a 1",
        "/a | /b 2 | /c | /t | 1 | yes",
    ),
    ("all parts share one zxid", "multi create /a + create /b; stat /b czxid", "2"),
    ("events come in order", f"{WATCHED} + delete /a; events", "changed /a created /b children /"),
]

FAILED = "create /old; multi create /a + set /old y + delete /old + delete /no + create /b"
NOTHING = [
    ("a failure is named, and nothing else", FAILED, "0 | 0 | 0 | -101 | -2"),
    ("nothing was created", f"{FAILED}; ls /", "old zookeeper"),
    ("no event comes", f"{WATCHED} + check /no; events", ""),
    ("setting data needs WRITE", "create /a x :29; multi create /b + set /a y", "0 | -102"),
    ("creating needs CREATE", "create /a x :27; multi create /b + create /a/x", "0 | -102"),
    ("checking needs READ", "create /w x :2; multi check /w 0", "-102"),
    ("an mzxid fits its write", "create /a; multi check /a//mzxid=2 + check /no", "0 | -101"),
    ("and no later one", "create /a; delete /a; create /a; multi check /a//mzxid=2", "-103"),
    ("nor a missing znode", "multi check /a//mzxid=2", "-101"),
    ("checking an mzxid needs READ", "create /w x :2; multi check /w//mzxid=9", "-102"),
    ("a bad flag fails its part", "multi create /a + create:9 /b", "0 | -8"),
]

READS = [
    (
        "each part of a multiRead is answered by itself",
        "create /a hello; create /s x ip:9.9.9.9:31; multiread get /a + get /no + ls / + get /s",
        "hello | -101 | a s zookeeper | -102",
    ),
    ("it leaves no watch", "create /a; multiread getw /a + lsw /a; checkwatch /a 3", "-121"),
]

test_a_script_answers = answers(*ALL, *NOTHING, *READS)


def header(opcode: int, *, done: bool = False) -> bytes:
    return opcode.to_bytes(4, signed=True) + bytes([done]) + b"\xff" * 4


END = header(-1, done=True)


@pytest.mark.parametrize(
    ("opcode", "body"),
    [
        (OpCode.MULTI, b""),
        (OpCode.MULTI, header(-1)[:-1]),
        (OpCode.MULTI, header(OpCode.CREATE)),
        (OpCode.MULTI, header(OpCode.SET_ACL) + END),
        (OpCode.MULTI, header(OpCode.GET_DATA) + b"\0\0\0\1/\0" + END),
        (OpCode.MULTI, header(OpCode.MULTI) + END + END),
        (OpCode.MULTI, header(OpCode.DELETE) + b"\0\0\0\1/\0\0\0\0"),
        (OpCode.MULTI_READ, header(OpCode.CREATE) + END),
        (OpCode.MULTI_READ, header(OpCode.GET_DATA) + END),
        (OpCode.MULTI_READ, header(OpCode.GET_DATA) + b"\0\0\0\1/\0"),
    ],
)
def test_a_malformed_multi_is_refused_as_a_whole(opcode, body):
    shell = MachineShell()
    with pytest.raises(MarshallingError):
        shell.connection(1).ask_bytes(opcode, body)
    assert shell.server.machine.zxid == 1
