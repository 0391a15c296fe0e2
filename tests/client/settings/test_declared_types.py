"""How a field's declared type, cattrs hook or validator decides how its file is read."""

import json
from dataclasses import make_dataclass
from typing import Annotated, NewType

import attrs
import pydantic
import pytest

from coord.client import JSON, TOML, YAML, Codec, strict_converter
from coord.client._settings.file_fields import FileFields

Key = NewType("Key", bytes)


def content(cls, files, codec=JSON):
    return FileFields({"/": b"", **files}, codec, "/app").read(cls)


def value(kind, files, codec=JSON):
    cls = make_dataclass("Settings", [("a", kind)])
    return codec.converter.structure(content(cls, files, codec), cls).a


@pytest.mark.parametrize("base", [JSON, TOML, YAML])
@pytest.mark.parametrize("path", ["/a", "/a.yaml"])
@pytest.mark.parametrize("text", ["", "#general,#ops", "a: 1,b", json.dumps({"x": 1})])
def test_the_hook_of_a_named_list_gets_the_text(base, path, text):
    names = NewType("names", list[str])
    converter = strict_converter()
    converter.register_structure_hook(names, lambda raw, _: raw.split(","))
    codec = Codec(converter, base.loads, base.dumps, base.name)
    assert value(names, {path: text.encode()}, codec) == text.split(",")


def test_a_validator_within_another_type_gets_the_text():
    csv = Annotated[list[str], pydantic.BeforeValidator(lambda raw: raw.split(","))]
    cls = pydantic.create_model("Settings", a=(csv | None, ...), b=(dict[str, csv], ...))
    model = cls(**content(cls, {"/a": b"x,y\n", "/b": b"", "/b/c": b"x,y\n"}))
    assert (model.a, model.b) == (["x", "y"], {"c": ["x", "y"]})


def test_an_editor_may_add_a_newline_to_what_typed_wrote():
    assert value(Key, {"/a.json": JSON.encode(b"secret", Key) + b"\n"}) == b"secret"


@pytest.mark.parametrize("first", [Key, bytes])
def test_each_item_of_a_tuple_has_its_own_type(first):
    files = {"/a": b"", "/a/1": b"abcde", "/a/2": b"x"}
    assert value(tuple[first, str], files) == (b"abcde", "x")


def test_an_undecorated_class_may_give_the_type_of_a_field():
    class Base:
        a: str

    @attrs.define
    class Decorated(Base):
        a = attrs.field()

    class Undecorated(make_dataclass("Loose", [("a", object)])):
        a: str

    for cls in (Decorated, Undecorated):
        assert content(cls, {"/a": b"1.10"}) == {"a": "1.10"}
