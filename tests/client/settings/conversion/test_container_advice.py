"""Which errors for a malformed list, dict or class in a config file show a valid example.

For instance, a file with `17,42` for a list gets the advice "write a list such as [1, 2]".
"""

from dataclasses import make_dataclass
from enum import Enum
from pathlib import Path
from typing import Annotated, Literal

import pydantic
import pytest

from coord.client import JSON, TOML, YAML, BadData, Codec
from tests.client.settings.folders import read
from tests.client.support.sample_settings import Limits
from tests.client.support.waiting import until_quiet

LIST = "write a list such as [1, 2]"
OBJECT = 'write an object such as {"key": 1}'
SPLIT = Annotated[list[int], pydantic.BeforeValidator(lambda text: text.split(","))]


def model(kind):
    return pydantic.create_model("Settings", ids=(kind, ...))


def record(kind):
    return make_dataclass("Settings", [("ids", kind)])


def refusal(function, *arguments):
    with pytest.raises(BadData) as refused:
        function(*arguments)
    return str(refused.value)


@pytest.mark.parametrize("settings", [model, record])
@pytest.mark.parametrize(
    ("kind", "advice"),
    [
        (list[int], LIST),
        (set[int], LIST),
        (frozenset[int], LIST),
        (tuple[int, ...], LIST),
        (list[str], 'write a list such as ["a", "b"]'),
        (dict[str, int], OBJECT),
        (model(int), OBJECT),
    ],
)
def test_the_refusal_of_a_file_shows_an_example_of_its_type(settings, kind, advice):
    for cls in (settings(kind), settings(kind | None)):
        for file, codec in (("ids", JSON), ("ids", YAML), ("ids.json", TOML), ("ids.yaml", JSON)):
            for data in (b"17,42\n", b"17"):
                assert refusal(read, cls, {file: data}, codec).count(advice) == 1


@pytest.mark.parametrize("settings", [model, record])
@pytest.mark.parametrize("folder", [list[list[int]], dict[str, list[int]]])
def test_a_file_in_a_folder_gets_the_example_too(settings, folder):
    assert LIST in refusal(read, settings(folder), {"ids/a": b"[1]", "ids/b-c.yaml": b"17,42"})


@pytest.mark.parametrize("data", [b"17,42", b"17"])
def test_a_validator_that_splits_gets_its_text_in_quotes_as_the_refusal_says(data):
    said = refusal(read, model(SPLIT), {"ids": data})
    assert LIST in said
    assert "double quotes" in said
    assert read(model(SPLIT), {"ids": b'"%b"' % data}).ids[0] == 17


@pytest.mark.parametrize("options", [{}, {"ignore_unknown": True}, {"codec": YAML}])
@pytest.mark.parametrize(("path", "cls"), [("/app", list[int]), ("/app/ids", record(list[int]))])
async def test_a_reader_keeps_its_list_and_shows_the_example(zk, path, cls, options):
    await zk.put(path, b"[3]")
    async with zk.config("/app", cls, **options) as config:
        valid = await anext(config)
        for data in (b"17,42", b"17"):
            await zk.put(path, data)
            await until_quiet()
            assert LIST in config.refused.problems[0]
            assert config.current == valid


@pytest.mark.parametrize(
    "kind",
    [
        list[float],
        list[bool],
        list[list[int]],
        list[Path],
        list[pydantic.SecretStr],
        list[Literal["a", "b"]],
        list[Enum("Level", {"LOW": 1, "HIGH": 2})],
        tuple[str, int],
        dict[str, str],
    ],
)
def test_the_example_itself_is_accepted(kind):
    said = refusal(read, model(kind), {"ids": b"x,y"})
    example = said.partition("such as ")[2].partition(" (")[0]
    assert read(model(kind), {"ids": example.encode()}).ids


def test_the_example_is_in_the_format_of_the_file():
    assert "key = 1" in refusal(TOML.decode, b"a:1,b:2", dict[str, int])
    assert LIST in refusal(read, record(list[int]), {"ids": b"17,42"}, TOML)


def test_other_mistakes_get_no_example():
    assert "such as" not in refusal(JSON.decode, b"17,42", int)
    assert "such as" not in refusal(JSON.decode, b'{"rate": 1,}', Limits)
    assert "such as" not in refusal(TOML.decode, b"rate = ", Limits)
    assert "such as" not in refusal(Codec(loads=int).decode, b"17", list[int])
    assert "such as" not in refusal(read, model(SPLIT | None), {"ids": b"17,x"})
