"""Tests configuration files whose content, such as `17`, can be read as a number or as text.

If the file's field is a list with a pydantic validator, that validator gets the form it accepts.
"""

from typing import Annotated

import pydantic
import pytest

from coord.client import JSON, TOML, YAML, BadData
from tests.client.settings.folders import read


def list_from(validator, item=int):
    return Annotated[list[item], pydantic.BeforeValidator(validator)] | None


def model(**kinds):
    return pydantic.create_model("Settings", **{key: (kind, ...) for key, kind in kinds.items()})


SPLIT = list_from(lambda text: text.split(","))
SPLIT_IF_TEXT = list_from(lambda raw: raw.split(",") if isinstance(raw, str) else raw)
COUNT = list_from(lambda number: list(range(number)))
EITHER = list_from(lambda raw: [type(raw).__name__], str)


@pytest.mark.parametrize("codec", [JSON, TOML, YAML])
@pytest.mark.parametrize("file", ["a", "a.txt", "a.yaml"])
@pytest.mark.parametrize("kind", [SPLIT, SPLIT_IF_TEXT])
def test_a_list_with_commas_may_have_one_item(kind, file, codec):
    assert read(model(a=kind), {file: b"17,42\n"}, codec).a == [17, 42]
    assert read(model(a=kind), {file: b"17\n"}, codec).a == [17]


@pytest.mark.parametrize("text", ["3.10", "true", "1e3", "-0", "2026-01-01"])
def test_a_models_own_validator_gets_yaml_as_written(text):
    class Settings(pydantic.BaseModel):
        separator: str = ","
        a: list[str]

        @pydantic.field_validator("a", mode="before")
        @classmethod
        def split(cls, raw, info):
            return raw.split(info.data["separator"])

    assert read(Settings, {"a": text.encode()}, YAML).a == [text]
    assert read(Settings, {"a.yaml": f"{text}  # why".encode()}).a == [text]


def test_a_validator_that_takes_the_number_gets_it_whatever_the_other_fields_need():
    assert read(model(a=EITHER), {"a": b"2"}).a == ["int"]
    assert read(model(a=EITHER, b=SPLIT), {"a": b"2", "b": b"2"}).a == ["int"]
    mixed = read(model(a=SPLIT, b=COUNT, c=SPLIT, d=COUNT), dict.fromkeys("abcd", b"2"))
    assert dict(mixed) == {"a": [2], "b": [0, 1], "c": [2], "d": [0, 1]}


def test_a_folder_may_have_many_such_files():
    files = {f"teams/{team}/{key}": b"1" for team in range(20) for key in "ab"}
    teams = read(model(teams=list[model(a=SPLIT, b=COUNT)]), files | {"teams": b""}).teams
    assert [dict(each) for each in teams] == [{"a": [1], "b": [0]}] * 20


@pytest.mark.parametrize("kind", [SPLIT, SPLIT_IF_TEXT, COUNT])
def test_a_refusal_names_only_the_file_that_is_wrong(kind):
    with pytest.raises(BadData) as refused:
        read(model(a=kind, rate=int), {"a": b"17", "rate": b"high"})
    [problem] = refused.value.problems
    assert "rate" in problem
