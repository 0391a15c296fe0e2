"""How a field of a NewType, alias, `Annotated` or `Final` type reads its file.

The tests compare it with the plain type, and check that its own hooks and validators still apply.
"""

import sys
from dataclasses import dataclass, make_dataclass
from datetime import time, timedelta
from textwrap import dedent
from types import ModuleType
from typing import Annotated, Final, Generic, NewType, TypeAliasType, TypeVar

import pydantic
import pytest

from coord.client import JSON, YAML, BadData, Codec, strict_converter
from tests.client.settings.folders import read

pytestmark = [pytest.mark.short, pytest.mark.sampled]

T = TypeVar("T")
Key = NewType("Key", bytes)
PEM = b"-----BEGIN KEY-----\nAAAA\n-----END KEY-----\n"


@dataclass
class Rate:
    rate: int = 1


NAMES = {
    "NewType": lambda kind: NewType("Named", kind),
    "Annotated": lambda kind: Annotated[kind, "a note"],
    "optional": lambda kind: Annotated[NewType("Named", kind), "a note"] | None,
    "Final": lambda kind: Final[kind],
    "alias": lambda kind: TypeAliasType("Named", kind),
    "alias of NewType": lambda kind: TypeAliasType("Outer", NewType("Named", kind)),
}
FILES = [
    (bytes, {"a": b"0123456789"}, b"0123456789"),
    (bytes, {"a.bin": b"\x89\0\xff"}, b"\x89\0\xff"),
    (bytes, {"a.json": b'{"k": 1}'}, b'{"k": 1}'),
    (bytes, {"a.yaml": b"secret\n"}, b"secret\n"),
    (str, {"a.pem": PEM}, PEM.decode()),
    (str, {"a": b" 007 \n"}, " 007 "),
    (str, {"a.yaml": b"k: v\nl: w\n"}, "k: v\nl: w\n"),
    (int, {"a": b"80\n"}, 80),
    (bool, {"a": b"true\n"}, True),
    (time, {"a": b"22:30\n"}, time(22, 30)),
    (timedelta, {"a": b"10s\n"}, timedelta(seconds=10)),
    (list[str], {"a.yaml": b"- 3.10\n"}, ["3.10"]),
    (list[bytes], {"a/1": b"abcde"}, [b"abcde"]),
    (dict[str, int], {"a/x": b"1"}, {"x": 1}),
    (Rate, {"a/rate": b"5"}, Rate(5)),
    (Rate, {"a.yaml": b"rate: 5"}, Rate(5)),
]


def record(kind):
    return make_dataclass("Settings", [("a", kind)])


def model(kind):
    return pydantic.create_model("Settings", a=(kind, ...))


@pytest.mark.parametrize("holder", [record, model])
@pytest.mark.parametrize("name", NAMES)
def test_a_named_type_reads_as_the_plain_one(holder, name):
    for kind, files, value in FILES:
        assert read(holder(kind), files).a == value
        assert read(holder(NAMES[name](kind)), files).a == value, (kind, files)


@pytest.mark.parametrize("holder", [record, model])
@pytest.mark.parametrize("name", ["NewType", "Annotated", "alias"])
def test_the_items_of_a_folder_may_be_named(holder, name):
    for kind, data, value in [(bytes, b"abcde", b"abcde"), (str, PEM, PEM.decode())]:
        assert read(holder(dict[str, NAMES[name](kind)]), {"a/x": data}).a == {"x": value}


def test_a_type_argument_and_a_bare_final_read_as_the_plain_type():
    @dataclass
    class Box(Generic[T]):
        a: T

    @dataclass
    class Constant:
        a: Final = b""

    for cls in (Box[bytes], Constant):
        assert read(cls, {"a": b"abcde"}).a == b"abcde"


@pytest.mark.parametrize("name", ["NewType", "Final", "alias"])
@pytest.mark.parametrize(("file", "codec"), [("a", JSON), ("a.json", JSON), ("a.yaml", YAML)])
def test_a_named_bytes_reads_what_typed_wrote(name, file, codec):
    for key in (b"", b"secret", bytes(range(256))):
        assert read(record(NAMES[name](bytes)), {file: codec.encode(key, Key)}).a == key


@pytest.mark.parametrize(
    ("kind", "hook", "data", "value"),
    [
        (bytes, bytes.fromhex, b"6869\n", b"hi"),
        (int, lambda text: int(text, 16), b"10\n", 16),
        (str, str.upper, b"eu\n", "EU"),
        (list[str], lambda text: text.split(","), b"a,b\n", ["a", "b"]),
        (list[str], lambda text: text.split(","), b"80\n", ["80"]),
        (list[str], lambda raw: sorted(raw.split()), b"b a", ["a", "b"]),
    ],
)
def test_the_hook_of_a_named_type_gets_its_file(kind, hook, data, value):
    named = NewType("Named", kind)
    converter = strict_converter()
    converter.register_structure_hook(named, lambda raw, _: hook(raw))
    assert read(record(named), {"a": data}, Codec(converter)).a == value


def test_the_validators_in_an_alias_still_run():
    short = TypeAliasType("Short", Annotated[bytes, pydantic.Field(max_length=3)])
    with pytest.raises(BadData, match="at most 3"):
        read(model(short), {"a": b"abcde"})
    split = pydantic.BeforeValidator(lambda text: text.split(","))
    assert read(model(TypeAliasType("Hosts", Annotated[list[str], split])), {"a": b"a,b"}).a == [
        "a",
        "b",
    ]


PROGRAM = """
    from dataclasses import dataclass
    from typing import ClassVar
    import attrs, pydantic, pydantic_settings

    class Logged:
        log: Unknown

    @dataclass
    class Base(Logged):
        a: bytes
        cache: ClassVar[Unknown]

    @dataclass
    class Record(Base):
        b: int = 0

    @attrs.frozen
    class OfAttrs(Logged):
        a: bytes

    class Extras(pydantic.BaseModel, extra="allow"):
        __pydantic_extra__: dict[str, bytes]
        cache: ClassVar[Unknown]

    class Settings(pydantic_settings.BaseSettings):
        a: bytes

        def __init__(self, **values: Unknown):
            super().__init__(**values)
"""


@pytest.mark.parametrize("name", ["Record", "OfAttrs", "Extras", "Settings"])
def test_only_the_annotations_of_fields_must_be_known(monkeypatch, name):
    """An undefined name in the annotation of a ClassVar or a method does not break reading."""
    program = ModuleType("deferred")
    monkeypatch.setitem(sys.modules, "deferred", program)
    exec(dedent(PROGRAM), vars(program))
    assert read(getattr(program, name), {"a": b"abcde"}).a == b"abcde"
