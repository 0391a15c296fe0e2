"""How the error `BadData` describes data that do not fit a class.

Internally a problem records its file and its key, if known. A program sees only a plain sentence.
"""

import pickle
from dataclasses import dataclass
from typing import Literal, TypedDict
from zoneinfo import ZoneInfo

import attrs
import cattrs
import pydantic
import pytest

from coord.client import JSON, BadData, Codec, strict_converter
from coord.client._settings.conversion.codec import bad_data, problems_of
from coord.client._settings.conversion.problems import Problem

PROBLEM = Problem("is too low", "db.json", ".port")
SENTENCE = "db.json: is too low @ $.port"


def test_a_problem_has_the_whole_key_of_its_value():
    with pytest.raises(BadData) as raised:
        JSON.decode(b'{"a @ $.b": [1, "2"]}', dict[str, list[int]])
    (problem,) = problems_of(raised.value)
    assert (problem.key, problem.steps) == ("['a @ $.b'][1]", ("a @ $.b", 1))


def test_an_error_shows_and_pickles_only_sentences():
    error = bad_data([PROBLEM])
    assert (error.problems, problems_of(error)) == ((SENTENCE,), [PROBLEM])
    assert vars(pickle.loads(pickle.dumps(error))) == {"problems": (SENTENCE,)}


def test_a_sentence_of_a_program_has_no_file_and_no_key():
    changed = bad_data([Problem("other")])
    changed.problems = (SENTENCE,)
    assert problems_of(changed) == problems_of(BadData([SENTENCE])) == [Problem(SENTENCE)]


LEVELS = {"info": 20}


@dataclass
class Logging:
    level: str

    def __post_init__(self):
        self.number = LEVELS[self.level]


@attrs.frozen
class Validated:
    level: str = attrs.field(validator=lambda _self, _field, name: LEVELS[name])


@attrs.frozen
class Converted:
    level: str = attrs.field(converter=LEVELS.__getitem__)


class Model(pydantic.BaseModel):
    level: str

    @pydantic.field_validator("level")
    @classmethod
    def by_name(cls, name):
        return LEVELS[name]


@dataclass
class Debug:
    level: Literal["debug"]


@dataclass
class Info:
    level: Literal["info"]


class Plain(TypedDict):
    level: str


def refusal(data, cls, codec=JSON):
    with pytest.raises(BadData) as raised:
        codec.decode(data, cls)
    return str(raised.value)


@pytest.mark.parametrize("cls", [Logging, Validated, Converted, Model, Debug | Info])
@pytest.mark.parametrize("value", ["verbose", "level"])
def test_a_failed_lookup_of_a_value_is_not_called_a_missing_key(cls, value):
    said = refusal(b'{"level": "%s"}' % value.encode(), cls)
    assert said.startswith("a lookup has failed")
    assert f"KeyError({value!r})" in said


@pytest.mark.parametrize(
    ("hook", "shown"),
    [(ZoneInfo, "No time zone found with key Europe/Berln"), (lambda _: set().pop(), "KeyError")],
)
def test_a_hooks_own_key_error_is_shown(hook, shown):
    converter = strict_converter()
    converter.register_structure_hook(ZoneInfo, lambda name, _: hook(name))
    said = refusal(b'{"zone": "Europe/Berln"}', dict[str, ZoneInfo], Codec(converter))
    assert shown in said
    assert "missing key" not in said


@pytest.mark.parametrize("cls", [Logging, Validated, Plain, Debug | Info])
@pytest.mark.parametrize("codec", [JSON, Codec(cattrs.Converter(detailed_validation=False))])
def test_an_absent_field_is_called_missing(cls, codec):
    assert refusal(b"{}", cls, codec).startswith("missing key 'level': add it to the data")


def test_a_renamed_field_is_missing_under_its_name_in_the_data():
    converter = strict_converter()
    rename = cattrs.gen.override(rename="log-level")
    hook = cattrs.gen.make_dict_structure_fn(Logging, converter, level=rename)
    converter.register_structure_hook(Logging, hook)
    assert refusal(b"{}", Logging, Codec(converter)).startswith("missing key 'log-level'")
