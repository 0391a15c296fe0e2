"""A duration such as "10s" works inside a tagged union of pydantic.

An untagged choice between models, or between `timedelta` and a literal, needs ISO 8601 or seconds.
"""

import enum
import json
from datetime import timedelta
from typing import Annotated, Literal

import pytest
from pydantic import BaseModel, Discriminator, Field, RootModel, Tag, create_model

from coord import client

TEN = timedelta(seconds=10)


class Kind(enum.StrEnum):
    HTTP = "http"


class Off(BaseModel):
    kind: Literal["off"]


def member(tag, **fields):
    fields = fields or {"timeout": (timedelta, ...)}
    return create_model("Member", kind=(Literal[tag], ...), **fields)


def tagged(cls):
    return Annotated[cls | Off, Field(discriminator="kind")]


def decoded(kind, raw):
    cls = create_model("Settings", check=(kind, ...))
    return client.JSON.decode(json.dumps({"check": raw}).encode(), cls).check


@pytest.mark.parametrize("tag", ["http", "timeout", "kind", 1, True])
def test_a_tag_may_be_any_value_even_the_name_of_a_field(tag):
    assert decoded(tagged(member(tag)), {"kind": tag, "timeout": "10s"}).timeout == TEN


def test_a_tag_may_be_an_enum():
    assert decoded(tagged(member(Kind.HTTP)), {"kind": "http", "timeout": "10s"}).timeout == TEN


def test_a_function_may_derive_a_tag_that_is_not_in_the_data():
    members = Annotated[member("http"), Tag("on")] | Annotated[Off, Tag("off")]
    union = Annotated[members, Discriminator(lambda raw: "on" if "timeout" in raw else "off")]
    assert decoded(union, {"kind": "http", "timeout": "10s"}).timeout == TEN


def test_the_union_may_be_the_root_or_stand_in_containers_and_in_another_union():
    inner = member("http", pauses=(list[timedelta], ...))
    outer = tagged(member("all", checks=(dict[str, list[tagged(inner)]] | None, ...)))
    raw = {"kind": "all", "checks": {"a": [{"kind": "http", "pauses": ["10s", "1h30m"]}]}}
    value = client.JSON.decode(json.dumps(raw).encode(), RootModel[outer]).root
    assert value.checks["a"][0].pauses == [TEN, timedelta(minutes=90)]


@pytest.mark.parametrize(("outer", "inner"), [(str, timedelta), (timedelta, str)])
def test_a_text_stays_as_it_is_where_a_tag_makes_the_location_ambiguous(outer, inner):
    retry = create_model("Retry", timeout=(inner, ...))
    union = tagged(member("retry", timeout=(outer, ...), retry=(retry, ...)))
    value = decoded(union, {"kind": "retry", "timeout": "10s", "retry": {"timeout": "10s"}})
    expected = {str: "10s", timedelta: TEN}
    assert (value.timeout, value.retry.timeout) == (expected[outer], expected[inner])


def test_what_is_no_duration_is_refused_with_its_place():
    with pytest.raises(client.BadData, match=r"@ \$\.check\.http\.timeout"):
        decoded(tagged(member("http")), {"kind": "http", "timeout": "soon"})


@pytest.mark.parametrize("written", ["PT10S", 10])
def test_another_union_needs_iso_8601_or_seconds(written):
    with pytest.raises(client.BadData):
        decoded(member("http") | Off, {"kind": "http", "timeout": "10s"})
    with pytest.raises(client.BadData):
        decoded(timedelta | Literal["never"], "10s")
    assert decoded(member("http") | Off, {"kind": "http", "timeout": written}).timeout == TEN
    assert decoded(timedelta | Literal["never"], written) == TEN
