"""How the declared type of a field decides the reading of an unquoted YAML value.

Some ambiguous values are refused. A field of type `Any` gets YAML's own guess.
"""

from dataclasses import dataclass, make_dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from pathlib import Path
from typing import Annotated, Any, Generic, Literal, NewType, TypeVar

import attrs
import pydantic
import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord import client
from tests.client.settings.folders import read

T = TypeVar("T")
Mode = Enum("Mode", {"OFF": "off", "NEW": "3.10"})
MAKERS = {
    "dataclass": lambda name, kind: make_dataclass("Made", [(name, kind)]),
    "attrs": lambda name, kind: attrs.make_class("Made", {name: attrs.field(type=kind)}),
    "pydantic": lambda name, kind: pydantic.create_model("Made", **{name: (kind, ...)}),
}
each_maker = pytest.mark.parametrize("make", MAKERS.values(), ids=MAKERS)

TEXTS = st.one_of(
    st.from_regex(r"[0-9]{1,5}([.:_][0-9]{1,2}){0,2}", fullmatch=True),
    st.sampled_from(["on", "NO", "true", "0x1F", "+49", ".inf", "2026-13-45", "="]),
    st.datetimes().map(lambda moment: f"{moment.isoformat()}Z"),
)
EXAMPLES = [
    (bool, "yes", True),
    (int, "0644", 0o644),
    (float, "010", 10),
    (float, "1e3", 1000),
    (timedelta, "1:30:00", timedelta(minutes=90)),
    (Mode, "off", Mode.OFF),
    (Mode, "3.10", Mode.NEW),
    (Literal["no", "se"], "no", "no"),
    (Path, "007", Path("007")),
    (int | str, "80:22", "80:22"),
    (int | str, "80", 80),
    (int | str, "0644", 0o644),
    (bool | str, "0", False),
    (timedelta | str, "1:30", timedelta(seconds=90)),
    (date | str, "2026-01-02T03:04:05Z", "2026-01-02T03:04:05Z"),
    (str | None, "null", None),
    (NewType("Zip", str), "01067", "01067"),
    (Any, "22:30", 1350),
    (tuple[str, int], "[010, 010]", ("010", 8)),
    (dict[str, int], "{3.1: 1, 3.10: 2, null: 3}", {"3.1": 1, "3.10": 2, "null": 3}),
]
SETTINGS = st.one_of(
    TEXTS.map(lambda text: (str, text, text)),
    TEXTS.map(lambda text: (dict[str, str], f"{{{text}: {text}}}", {text: text})),
    st.times().map(
        lambda at: (
            time,
            f"{at.hour}:{at:%M}" if at.hour else f"{at:%H:%M}",
            time(at.hour, at.minute),
        )
    ),
    st.times().map(lambda at: (time, str(at), at)),
    st.dates().map(lambda day: (date, str(day), day)),
    st.integers().map(lambda number: (int, str(number), number)),
    st.decimals(0, 1000, places=20).map(lambda number: (Decimal, f"{number:f}", number)),
    st.sampled_from(EXAMPLES),
)


@each_maker
@given(
    setting=SETTINGS, name=st.sampled_from(["value", "on", "no", "null"]), depth=st.integers(0, 2)
)
def test_settings_without_quotes_are_read_as_written(make, setting, name, depth):
    kind, text, wanted = setting
    for _ in range(depth):
        kind = list[kind]
        text = f"[{text}]"
        wanted = [wanted]
    cls = make(name, kind)
    data = f"{name}: {text}\n".encode()
    assert getattr(client.YAML.decode(data, cls), name) == wanted
    assert getattr(read(make("shop", cls), {"shop.yaml": data}).shop, name) == wanted


@each_maker
@pytest.mark.parametrize(("kind", "text", "wanted"), EXAMPLES)
def test_the_declared_type_decides_how_an_unquoted_value_is_parsed(make, kind, text, wanted):
    assert client.YAML.decode(f"on: {text}".encode(), make("on", kind)).on == wanted


@each_maker
@pytest.mark.parametrize(
    ("kind", "text"), [(time, "24:30"), (time, "0730"), (time, "22.30"), (str, "null")]
)
def test_the_error_for_an_ambiguous_yaml_value_names_the_line_and_suggests_quotes(make, kind, text):
    with pytest.raises(client.BadData, match=r"line 2 .* quotes"):
        client.YAML.decode(f"\nvalue: {text}".encode(), make("value", kind))


def test_a_value_shared_by_a_yaml_merge_is_parsed_by_each_fields_own_type():
    @dataclass
    class Box(Generic[T]):
        on: T

    found = client.YAML.decode(b"[&a {on: 010}, {<<: *a}]", tuple[Box[int], Box[str]])
    assert found == (Box(8), Box("010"))


def test_yaml_typing_follows_pydantic_aliases_unions_and_validators():
    named = pydantic.create_model("Named", kind=(Literal["name"], ...), value=(str, ...))
    sized = pydantic.create_model("Sized", kind=(Literal["size"], ...), value=(float, ...))

    class Shop(pydantic.BaseModel):
        opens: time = pydantic.Field(validation_alias=pydantic.AliasPath("on", 0))
        part: sized | named
        code: Annotated[str, pydantic.BeforeValidator(hex)]

    shop = client.YAML.decode(b"on: [9:30]\npart: {kind: name, value: 3.10}\ncode: 16", Shop)
    assert (shop.opens, shop.part.value, shop.code) == (time(9, 30), "3.10", "0x10")


@each_maker
async def test_a_field_named_on_is_not_dropped_as_a_boolean_key_by_ignore_unknown(zk, make):
    await zk.put("/app", b"on: true\nnew: 1")
    async with zk.config(
        "/app", make("on", bool), codec=client.YAML, ignore_unknown=True
    ) as config:
        assert (await anext(config)).on


@pytest.mark.parametrize(
    ("hook", "text", "wanted"),
    [
        (str, "3.10", "3.10"),
        (str, "01067", "01067"),
        (str, "no", "no"),
        (lambda text: text.split(":"), "22:30", ["22", "30"]),
        (int, "0644", 0o644),
        (int, "1:30:00", 5400),
        (bool, "no", False),
        (lambda number: number * 2, "2.50", 5),
    ],
)
def test_a_custom_hook_gets_the_original_text_only_if_it_treats_values_as_strings(
    hook, text, wanted
):
    class Own:
        def __init__(self, value):
            self.value = value

    converter = client.strict_converter()
    converter.register_structure_hook(Own, lambda value, _: Own(hook(value)))
    data = f"- {text}".encode()
    codec = attrs.evolve(client.YAML, converter=converter)
    assert codec.decode(data, list[Own])[0].value == wanted
    folder = read(dict[str, list[Own]], {"a.yaml": data}, client.Codec(converter))
    assert folder["a"][0].value == wanted


def test_a_yaml_timestamp_keeps_its_spelling_in_a_pydantic_field_of_str_or_datetime():
    cls = MAKERS["pydantic"]("at", str | datetime)
    assert client.YAML.decode(b"at: 2026-01-02T03:04:05Z", cls).at == "2026-01-02T03:04:05Z"


@each_maker
@pytest.mark.parametrize(
    ("kind", "text"),
    [
        *((time, each) for each in ("1800", "930", "18", "18.5")),
        *((datetime, each) for each in ("20261228", "202612281030", "28122026", "2026")),
        *((timedelta, each) for each in ("09:30", "0:30", "-09:30")),
        (time | None, "1800"),
        (list[time], "[1800]"),
    ],
)
def test_a_number_is_not_read_as_another_time_than_it_spells(make, kind, text):
    cls = make("value", kind)
    with pytest.raises(client.BadData):
        client.YAML.decode(f"value: {text}".encode(), cls)
    if issubclass(cls, pydantic.BaseModel):
        with pytest.raises(client.BadData, match="line 1"):
            read(cls, {"value.yaml": text.encode()})
        with pytest.raises(client.BadData, match="line 1"):
            client.YAML.decode(text.encode(), pydantic.RootModel[kind])


def test_the_refusal_of_a_compact_date_does_not_advise_quotes_which_would_give_1970():
    with pytest.raises(client.BadData, match="write a date with hyphens") as refused:
        client.YAML.decode(b"at: 20261228", MAKERS["pydantic"]("at", datetime))
    assert "quotes" not in str(refused.value)


@pytest.mark.parametrize(
    ("kind", "text", "wanted"),
    [
        (datetime, "1798416000", datetime(2026, 12, 28, tzinfo=UTC)),
        (datetime, "1798416000000", datetime(2026, 12, 28, tzinfo=UTC)),
        (datetime, "0", datetime(1970, 1, 1, tzinfo=UTC)),
        (datetime | int, "20261228", 20261228),
        (time | float, "1800", 1800),
        (time | Literal[0], "0", 0),
        (Annotated[time, pydantic.BeforeValidator(lambda n: time(n // 100))], "1800", time(18)),
        (timedelta, "1:30", timedelta(seconds=90)),
        (timedelta, "10:30", timedelta(seconds=630)),
        (timedelta, "09:30:00", timedelta(hours=9.5)),
        (timedelta, '"09:30"', timedelta(hours=9.5)),
        (str | timedelta, "09:30", "09:30"),
        (time | timedelta, "09:30", time(9, 30)),
    ],
)
def test_a_pydantic_model_takes_unix_times_and_what_another_type_or_a_validator_takes(
    kind, text, wanted
):
    assert client.YAML.decode(f"at: {text}".encode(), MAKERS["pydantic"]("at", kind)).at == wanted
