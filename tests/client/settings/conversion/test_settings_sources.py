"""A `BaseSettings` is read, but never written: it may hold secrets of its environment."""

from collections import UserList, UserString, deque, namedtuple
from dataclasses import make_dataclass
from typing import Any

import attrs
import pydantic
import pytest
from pydantic_settings import BaseSettings

from coord.client import JSON, TOML, YAML, BadData, Codec, blocking, strict_converter, testing


class Published(pydantic.BaseModel):
    rate: int = 1


class Shop(BaseSettings, Published):
    shop_password: str


class Holder(pydantic.BaseModel, extra="allow"):
    part: Any = None


@pytest.fixture(autouse=True)
def _password(monkeypatch):
    monkeypatch.setenv("SHOP_PASSWORD", "hunter2")


HOLDERS = {
    "itself": lambda shop: shop,
    "containers": lambda shop: {"a": [(deque([shop]),)]},
    "another sequence": lambda shop: UserList([shop]),
    "a dict's values": lambda shop: {"a": shop}.values(),
    "a named tuple": namedtuple("Pair", "part"),
    "a dataclass": make_dataclass("Data", [("part", Shop)]),
    "an attrs class": attrs.make_class("Attrs", ["part"], slots=True),
    "a model": lambda shop: Holder(part=[shop]),
    "a model's extra": lambda shop: Holder(extra=shop),
    "a root model": pydantic.RootModel[list[Shop] | Shop],
}


@pytest.mark.parametrize("holder", HOLDERS)
def test_a_base_settings_is_not_encoded_at_any_depth(holder):
    held = HOLDERS[holder](Shop())
    for value in (held, Holder(part=held)):
        for codec in (JSON, TOML, YAML, Codec(strict_converter())):
            with pytest.raises(BadData, match="write a BaseModel") as caught:
                codec.encode(value, type(value))
            assert "hunter2" not in str(caught.value)


def test_a_hook_cannot_pass_a_base_settings_on():
    class Opaque:
        shop = Shop()

    converter = strict_converter()
    converter.register_unstructure_hook(Opaque, lambda each: converter.unstructure(each.shop))
    with pytest.raises(BadData, match="write a BaseModel"):
        Codec(converter).encode(Opaque(), Opaque)


def test_the_error_for_another_class_does_not_show_the_settings():
    with pytest.raises(ValueError, match=r"instance of int, not Shop\(…\)$"):
        JSON.encode(Shop(), int)


@pytest.mark.parametrize("cls", [Shop, Published])
def test_typed_reads_a_base_settings_and_writes_none(cls):
    with blocking.entered(testing.ensemble(1)) as servers, servers.connect() as zk:
        typed = zk.typed("/shop", cls)
        with pytest.raises(BadData, match="write a BaseModel"):
            typed.create(Shop())
        zk.typed("/shop", Published).create(Published(rate=2))
        for write in (
            lambda: typed.put(Shop()),
            lambda: typed.update(lambda _old: Shop()),
            lambda: typed.update(Shop(), typed.get()),
        ):
            with pytest.raises(BadData, match="write a BaseModel"):
                write()
        data, stat = zk.get("/shop")
        assert (data, stat.version, stat.cversion) == (b'{"rate":2}', 0, 0)
        read = zk.typed("/shop", Shop).get().value
        assert read == next(zk.config("/shop", Shop)) == Shop(rate=2, shop_password="hunter2")


def test_the_search_for_settings_ends_at_a_text_whose_items_are_texts():
    converter = strict_converter()
    converter.register_unstructure_hook(UserString, str)
    assert Codec(converter).encode([UserString("ab")], list[UserString]) == b'["ab"]'
