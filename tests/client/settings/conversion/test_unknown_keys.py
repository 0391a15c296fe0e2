"""Unknown keys in nested pydantic models and settings, with `extra` rules and `ignore_unknown`."""

from copy import deepcopy
from datetime import timedelta
from itertools import product
from pathlib import Path
from uuid import UUID

import pydantic
import pytest
from pydantic_settings import BaseSettings
from typing_extensions import TypedDict

from coord import client
from coord.client._settings.conversion.codec import structured

EXTRAS = [None, "allow", "ignore", "forbid"]


class Other(pydantic.BaseModel):
    other: int


PLACES = {
    "field": (lambda cls: cls, lambda raw: raw),
    "list": (lambda cls: list[cls], lambda raw: [raw]),
    "dict": (lambda cls: dict[int, cls], lambda raw: {"1": raw}),
    "union": (lambda cls: Other | cls, lambda raw: raw),
    "root": (lambda cls: pydantic.RootModel[list[cls]], lambda raw: [raw]),
}


def nested(outer, inner, wrap):
    part = pydantic.create_model("Inner", __config__={"extra": inner}, rate=(int, ...))
    field = (wrap(part), pydantic.Field(alias="the-part"))
    return pydantic.create_model("Outer", __config__={"extra": outer}, part=field)


@pytest.mark.parametrize("is_lenient", [False, True])
@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("inner", EXTRAS)
@pytest.mark.parametrize("outer", EXTRAS)
def test_each_nested_model_applies_its_own_extra_setting_to_unknown_keys(
    outer, inner, place, is_lenient
):
    wrap, put = PLACES[place]
    cls = nested(outer, inner, wrap)
    if is_lenient or outer == "ignore":
        rules = ["allow" if each == "allow" else "ignore" for each in (outer, inner)]
    else:
        rules = [outer or "forbid", inner or ("forbid" if outer in (None, "forbid") else "ignore")]
    reference = nested(*rules, wrap)
    for above, below in [({}, {}), ({"new": 1}, {}), ({}, {"new": 2}), ({"new": 1}, {"new": 2})]:
        raw = {"the-part": put({"rate": 1} | below)} | above
        try:
            wanted = reference.model_validate(raw).model_dump()
        except pydantic.ValidationError:
            with pytest.raises(client.BadData, match="new"):
                structured(client.JSON, raw, cls, ignore_unknown=is_lenient)
        else:
            assert (
                structured(client.JSON, raw, cls, ignore_unknown=is_lenient).model_dump() == wanted
            )


def test_a_validator_that_counts_the_extras_does_not_hide_a_misspelled_key():
    class Labels(pydantic.BaseModel, extra="allow"):
        @pydantic.model_validator(mode="after")
        def few(self):
            assert len(self.model_extra) < 5
            return self

    cls = pydantic.create_model("Shop", labels=(Labels, ...))
    assert client.JSON.decode(b'{"labels": {}}', cls).labels.model_extra == {}
    with pytest.raises(client.BadData, match="rtae"):
        client.JSON.decode(b'{"labels": {}, "rtae": 1}', cls)


def test_a_nested_typed_dict_keeps_the_extras_that_it_allows():
    @pydantic.with_config(extra="allow")
    class Labels(TypedDict):
        team: str

    class Limits(TypedDict):
        rate: int

    cls = pydantic.create_model("Shop", labels=(list[Labels], []), limits=(Limits | None, None))
    raw = {"labels": [{"team": "a", "site": "b"}]}
    assert structured(client.JSON, raw, cls) == cls.model_validate(raw)
    with pytest.raises(client.BadData, match="rtae"):
        structured(client.JSON, raw | {"limits": {"rate": 1, "rtae": 2}}, cls)


def test_ignore_unknown_accepts_a_forbidden_key_that_a_validator_has_moved():
    class Shop(nested(None, "forbid", lambda cls: cls)):
        labels: pydantic.create_model("Labels", __config__={"extra": "allow"})

        @pydantic.model_validator(mode="before")
        @classmethod
        def renamed(cls, raw):
            return {"the-part": raw["old"], "labels": raw["labels"]}

    raw = {"old": {"rate": 1, "new": 2}, "labels": {"team": "a"}}
    shop = structured(client.JSON, raw, Shop, ignore_unknown=True)
    assert (shop.part.rate, shop.labels.team) == (1, "a")


def test_a_union_chooses_the_member_that_knows_every_key():
    class Wider(Other):
        more: int

    class Shop(nested(None, "allow", lambda cls: cls)):
        choice: Other | Wider = pydantic.Field(union_mode="left_to_right")

    raw = {"the-part": {"rate": 1}, "choice": {"other": 1, "more": 2}}
    assert structured(client.JSON, raw, Shop).choice == Wider(other=1, more=2)


def outcome(raw, cls, is_lenient):
    try:
        return structured(client.JSON, deepcopy(raw), cls, ignore_unknown=is_lenient).model_dump()
    except client.BadData as error:
        return "new" in str(error)


@pytest.mark.parametrize("bases", [(BaseSettings, None), (None, BaseSettings), (BaseSettings,) * 2])
@pytest.mark.parametrize("place", PLACES)
def test_base_settings_treat_unknown_keys_as_a_base_model_does(place, bases):
    wrap, put = PLACES[place]

    def made(outer, inner, bases):
        class Deep(pydantic.BaseModel):
            size: int

        class Inner(bases[1] or pydantic.BaseModel, extra=inner):
            deep: Deep

        class Outer(bases[0] or pydantic.BaseModel, extra=outer):
            part: wrap(Inner) = pydantic.Field(alias="the-part")

        return Outer

    for outer, inner in product(EXTRAS, EXTRAS):
        cls, reference = made(outer, inner, bases), made(outer, inner, (None, None))
        for above, below, deep, is_lenient in product(*[[{}, {"new": 1}]] * 3, [False, True]):
            raw = {"the-part": put({"deep": {"size": 1} | deep} | below)} | above
            wanted = outcome(raw, reference, is_lenient)
            assert outcome(raw, cls, is_lenient) == wanted, (outer, inner, raw, is_lenient)


def test_an_unknown_key_from_the_environment_is_not_blamed_on_the_data(monkeypatch):
    class Shop(BaseSettings, env_nested_delimiter="__"):
        part: Other

    monkeypatch.setenv("PART__OTHER", "1")
    monkeypatch.setenv("PART__JUNK", "1")
    assert client.JSON.decode(b"{}", Shop).part.other == 1
    with pytest.raises(client.BadData, match=r"part\.otehr"):
        client.JSON.decode(b'{"part": {"otehr": 2}}', Shop)


@pytest.mark.parametrize("key", ["_env_file", "_env_prefix", "_secrets_dir", "_cli_parse_args"])
@pytest.mark.parametrize("extra", EXTRAS)
@pytest.mark.parametrize("is_nested", [False, True])
def test_a_published_option_of_base_settings_is_an_unknown_key(
    key, extra, is_nested, tmp_path, monkeypatch
):
    class Shop(BaseSettings, extra=extra):
        motto: str = "default"

    (tmp_path / ".env").write_text("MOTTO=obeyed")
    (tmp_path / "motto").write_text("obeyed")
    monkeypatch.setenv("OTHER_MOTTO", "obeyed")
    orders = {"_env_file": str(tmp_path / ".env"), "_secrets_dir": str(tmp_path)}
    orders |= {"_env_prefix": "other_", "_cli_parse_args": ["--motto=obeyed"]}
    cls, raw = Shop, {key: orders[key]}
    if is_nested:
        cls, raw = pydantic.create_model("Outer", shops=(list[Shop], ...)), {"shops": [raw]}
    assert "'default'" in str(structured(client.JSON, raw, cls, ignore_unknown=True))
    if extra in ("allow", "ignore"):
        assert "'default'" in str(structured(client.JSON, raw, cls))
    else:
        with pytest.raises(client.BadData, match=key):
            structured(client.JSON, raw, cls)


class Labels(pydantic.BaseModel, extra="allow"):
    pass


class Backend(pydantic.BaseModel):
    labels: Labels
    timeout: timedelta = timedelta(0)


@pytest.mark.parametrize("is_lenient", [False, True])
@pytest.mark.parametrize("extra", [None, "forbid"])
def test_on_error_omit_drops_only_the_invalid_items(extra, is_lenient):
    class Item(Backend, extra=extra):
        pass

    cls = pydantic.create_model("Shop", items=(list[pydantic.OnErrorOmit[Item]], ...))
    items = [{"labels": 5}, {"labels": {"n": 1}, "timeout": "10s"}, {"labels": {"n": 2}, "new": 1}]
    shop = structured(client.JSON, {"items": items}, cls, ignore_unknown=is_lenient)
    assert [each.labels.n for each in shop.items] == ([1, 2] if is_lenient else [1])


def test_a_union_does_not_fall_back_to_a_dict_because_of_an_allowed_key():
    choice = (Backend | dict, pydantic.Field(union_mode="left_to_right"))
    cls = pydantic.create_model("Shop", choice=choice)
    assert structured(client.JSON, {"choice": {"labels": {"n": 1}}}, cls).choice.labels.n == 1


@pytest.mark.parametrize(
    ("kind", "key"),
    [(pydantic.HttpUrl, "https://A.example"), (float, "1.50"), (UUID, "A" * 32), (Path, "a/")],
)
def test_a_dict_whose_keys_validation_respells_keeps_the_rules_of_its_values(kind, key):
    cls = pydantic.create_model("Shop", backends=(dict[kind, Backend], ...))
    shop = structured(client.JSON, {"backends": {key: {"labels": {"n": 1}}}}, cls)
    assert [each.labels.n for each in shop.backends.values()] == [1]
    with pytest.raises(client.BadData, match="new"):
        structured(client.JSON, {"backends": {key: {"labels": {"n": 1}, "new": 1}}}, cls)


def test_a_published_option_is_not_obeyed_behind_a_validator_or_on_error_omit():
    class Shop(BaseSettings):
        rate: int = 1

    class Flat(pydantic.BaseModel):
        shop: Shop

        @pydantic.model_validator(mode="before")
        @classmethod
        def nested(cls, raw):
            return {"shop": raw}

    order = {"_cli_parse_args": ["--help"]}  # if obeyed, this would end the program
    assert structured(client.JSON, order, Flat, ignore_unknown=True).shop.rate == 1
    cls = pydantic.RootModel[list[pydantic.OnErrorOmit[Shop]]]
    assert structured(client.JSON, [order], cls, ignore_unknown=True).root == [Shop()]
