"""How `zk.typed` converts objects: what is read back equal, and what is refused."""

import dataclasses
import enum
import threading
import typing
from concurrent.futures import ThreadPoolExecutor, wait
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Any, Literal, TypedDict
from uuid import UUID

import attrs
import pydantic
import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord import client
from coord.base.wire.numbers import OpCode
from coord.client._settings.conversion.codec import readable
from tests.client.support.sample_service import Service, more
from tests.client.support.waiting import until_quiet


class Level(enum.Enum):
    LOW = 1
    HIGH = 2


TEXTS = st.text(st.characters(codec="utf-8"), max_size=8)
KEYS = [
    (str, TEXTS),
    (int, st.integers()),
    (bool, st.booleans()),
    (float, st.floats(allow_nan=False, allow_infinity=False)),
    (Decimal, st.decimals(allow_nan=False, allow_infinity=False)),
    (timedelta, st.timedeltas(timedelta(days=-9999), timedelta(days=9999))),
    (UUID, st.uuids()),
    (Level, st.sampled_from(Level)),
    (Literal["a", 1], st.sampled_from(["a", 1])),
    (date, st.dates()),
]
SCALARS = [*KEYS, (bytes, st.binary(max_size=8)), (datetime, st.datetimes())]


def record(kind, cls, values):
    made = {
        "attrs": lambda: attrs.make_class("Made", {"field": attrs.field(type=cls)}),
        "dataclass": lambda: dataclasses.make_dataclass("Made", [("field", cls)]),
        "TypedDict": lambda: TypedDict("Made", {"field": cls}),
    }[kind]()
    return made, values.map(lambda value: made(field=value))


def records(inner):
    kinds = st.sampled_from(["attrs", "dataclass", "TypedDict"])
    return st.builds(lambda kind, it: record(kind, *it), kinds, inner)


def around(inner):
    def mapping(key, it):
        return dict[key[0], it[0]], st.dictionaries(key[1], it[1], max_size=3)

    return (
        inner.map(lambda it: (list[it[0]], st.lists(it[1], max_size=3)))
        | inner.map(lambda it: (tuple[it[0], ...], st.lists(it[1], max_size=3).map(tuple)))
        | st.builds(mapping, st.sampled_from(KEYS), inner)
        | records(inner)
    )


CLASSES = st.recursive(st.sampled_from(SCALARS), around, max_leaves=3)
ANYTHING = st.one_of(*(values for _, values in SCALARS), st.none(), st.floats(), st.text())
CODECS = st.sampled_from([client.JSON, client.TOML, client.YAML])


@given(records(CLASSES), CODECS, st.data())
def test_each_object_of_a_class_is_written_and_read_back_equal(made, codec, data):
    cls, values = made
    value = data.draw(values)
    assert codec.decode(readable(codec, value, cls), cls) == value


@given(
    st.sampled_from([*(cls for cls, _ in SCALARS), Any, int | None, dict, dict[int, str]]),
    ANYTHING | st.dictionaries(st.integers() | TEXTS, ANYTHING, max_size=2),
    CODECS,
)
def test_an_object_of_the_wrong_type_is_refused_or_read_back_equal(field, content, codec):
    cls = attrs.make_class("Made", {"field": attrs.field(type=field)})
    try:
        data = readable(codec, cls(content), cls)
    except ValueError, TypeError:
        return
    back = codec.decode(data, cls)
    assert back == cls(content) or "nan" in repr(back)


@pytest.mark.parametrize("data", [b"1e999", b"-1e999", b"1" * 400])
def test_a_number_that_no_float_holds_is_refused(data):
    with pytest.raises(client.BadData):
        client.JSON.decode(data, float)


def test_a_decimal_is_not_rounded_in_silence():
    assert client.JSON.decode(b"19.99", Decimal) == Decimal("19.99")
    with pytest.raises(client.BadData, match="put it in quotes"):
        client.JSON.decode(b"1234567890.1234567891", Decimal)


def test_a_secret_of_pydantic_is_not_written_as_stars():
    class Login(pydantic.BaseModel):
        password: pydantic.SecretStr

    with pytest.raises(client.BadData, match="readers would get"):
        readable(client.JSON, Login(password="hunter2"), Login)


def test_a_list_for_a_tuple_and_a_class_without_equality_are_written():
    @attrs.define(eq=False)
    class Pool:
        hosts: tuple[str, ...]

    assert readable(client.JSON, Pool(["a"]), Pool) == b'{"hosts":["a"]}'


async def test_an_undecodable_object_is_not_written_and_put_repairs_bad_data(fake, zk):
    service = zk.typed("/svc/web", Service)
    await service.put(Service("a", 40))
    for write in (service.put, service.create, lambda new: service.update(lambda old: new)):
        with pytest.raises(client.BadData, match="expected a whole number"):
            await write(Service("a", 20.0))
    assert fake.tree["/svc/web"].stat.version == 0
    fake.tree.put("/svc/web", b'{"host": "a", "port": 20.0}')
    await service.put(Service("a", 20))
    assert await service.update(more) == Service("a", 21)


@pytest.mark.parametrize("before", [OpCode.CREATE, OpCode.MULTI])
async def test_an_update_does_not_overwrite_a_znode_that_was_created_again(fake, zk, before):
    def replace():
        for name in fake.tree.names("/svc"):
            fake.tree.delete(f"/svc/{name}")
        fake.tree.delete("/svc")
        fake.tree.put("/svc", b'{"host": "new"}')

    service = zk.typed("/svc", Service)
    await service.create(Service("old"))
    found = await service.get()
    fake.before(before, replace)
    with pytest.raises(client.BadVersion):
        await service.update(Service("mine"), found)
    fake.tree.put("/svc", b'{"host": "old"}')
    await until_quiet()
    replace()
    fake.before(before, replace)
    assert await service.update(more) == Service("new", 81)
    await until_quiet()
    assert fake.tree.names("/svc") == []


@pytest.mark.parametrize("lost", ["drop_request", "drop_reply"])
@pytest.mark.parametrize("opcode", [OpCode.CREATE, OpCode.EXISTS, OpCode.MULTI])
async def test_an_update_is_applied_once_whichever_request_is_lost(fake, zk, lost, opcode):
    service = zk.typed("/svc", Service)
    await service.create(Service("a"))
    getattr(fake, lost)(opcode)
    assert await service.update(more) == (await service.get()).value == Service("a", 81)
    assert fake.tree.names("/svc") == []


class Mode(enum.StrEnum):
    FAST = "fast"


class Rank(enum.IntEnum):
    FIRST = 1


@pytest.mark.parametrize(("member", "stranger"), [(Mode.FAST, b'"fats"'), (Rank.FIRST, b"2")])
def test_an_enum_of_texts_or_numbers_takes_only_its_members(member, stranger):
    cls = type(member)
    assert client.JSON.decode(client.JSON.encode(member, cls), cls) is member
    with pytest.raises(client.BadData, match="is not a valid"):
        client.JSON.decode(stranger, cls)


def test_toml_has_infinity_but_no_number_that_is_too_large():
    assert client.TOML.decode(b"a = -inf", dict[str, float]) == {"a": float("-inf")}
    with pytest.raises(client.BadData, match="too large"):
        client.TOML.decode(b"a = 1e999", dict[str, float])


@pytest.mark.parametrize("kind", [timedelta, Decimal, UUID])
def test_a_programs_own_hook_by_predicate_comes_before_ours(kind):
    converter = client.strict_converter()
    converter.register_structure_hook_func(lambda cls: cls is kind, lambda *_: "read")
    converter.register_unstructure_hook_func(lambda cls: cls is kind, lambda _: "written")
    codec = client.Codec(converter)
    assert (codec.decode(b"1", kind), codec.encode(1, kind)) == ("read", b'"written"')


def test_a_literal_takes_its_choices_and_no_equal_value_of_another_type():
    assert client.JSON.decode(b"1", Literal["a", 1]) == 1
    with pytest.raises(client.BadData, match="expected 'a' or 1, not True"):
        client.JSON.decode(b"true", Literal["a", 1])


def test_encoding_fails_if_a_secret_would_be_written_as_asterisks():
    class Login(pydantic.BaseModel):
        passwords: dict[str, pydantic.SecretStr]

    class Written(Login):
        @pydantic.field_serializer("passwords")
        def reveal(self, passwords):
            return {name: each.get_secret_value() for name, each in passwords.items()}

    with pytest.raises(client.BadData, match="stars"):
        readable(client.Codec(), [Login(passwords={"a": "hunter2"})], list[Login])
    assert b"hunter2" in readable(client.Codec(), Written(passwords={"a": "hunter2"}), Written)


def test_bytes_are_base85_unless_the_converter_is_for_base64():
    codec = client.Codec(client.strict_converter(bytes_as="base64"))
    assert client.JSON.encode(b"hello", bytes) == b'"base85:Xk~0{Zv"'
    assert codec.encode(b"hello", bytes) == b'"aGVsbG8="'
    assert codec.decode(b'"aGVs\\nbG8="', bytes) == b"hello"
    for data in (b'"Xk~0{Zv"', b"5"):
        with pytest.raises(client.BadData, match="not base64"):
            codec.decode(data, bytes)
    with pytest.raises(ValueError, match="bytes_as"):
        client.strict_converter(bytes_as="hex")


@pytest.mark.timeout(60)  # a quadratic search for duplicates would take ten minutes
def test_a_duplicate_among_many_keys_is_named_quickly():
    data = b"{%b}" % b",".join(b'"%d":0' % number for number in (*range(200_000), 7))
    with pytest.raises(client.BadData, match=r"duplicate keys: 7\."):
        client.JSON.decode(data, dict)


def refusal_of(codec, data, cls):
    with pytest.raises(client.BadData) as raised:
        codec.decode(data, cls)
    return str(raised.value)


class Host:
    """A sample field type, for a test in which two threads build its cattrs converter at once."""


@pytest.mark.parametrize("kind", [list[Host], dict[str, Host]])
def test_a_type_keeps_its_check_if_another_thread_converts_it_first_at_the_same_time(kind):
    def make_hook(_cls):
        if threading.current_thread() is threading.main_thread() and not others:
            others.append(pool.submit(refusal_of, codec, b'{"hosts": "db1"}', second))
            wait(others)
        return lambda text, _: text

    first, second = (dataclasses.make_dataclass(name, [("hosts", kind)]) for name in "AB")
    converter, others = client.strict_converter(), []
    converter.register_structure_hook_factory(lambda cls: cls is Host, make_hook)
    codec = client.Codec(converter)
    with ThreadPoolExecutor() as pool:
        assert "has the wrong type" in refusal_of(codec, b'{"hosts": "db1"}', first)
        assert "has the wrong type" in others[0].result()


@dataclasses.dataclass
class Branch:
    branches: Branches


Branches = typing.List[Branch]  # noqa: UP006  (unlike list[Branch], it is always the same object)


class Folder(TypedDict, total=False):
    branches: list[Folder]
    by_number: dict[int, Folder]


@pytest.mark.parametrize("cls", [Branches, list[Folder]])
def test_a_type_that_contains_itself_is_checked_at_every_depth(cls):
    codec = client.Codec()
    for data in (b'[{"branches": ""}]', b'[{"branches": [{"branches": {}}]}]'):
        assert "expected a list" in refusal_of(codec, data, cls)


def test_a_type_that_contains_itself_gets_its_number_keys_at_every_depth():
    data = b'{"by_number": {"1": {"by_number": {"2": {}}}}}'
    assert client.Codec().decode(data, Folder) == {"by_number": {1: {"by_number": {2: {}}}}}
