"""A nested model of pydantic keeps its own rule for unknown keys."""

import pydantic
import pytest
from typing_extensions import TypedDict

from coord import client
from coord.client.conversion import structured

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
