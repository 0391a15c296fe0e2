"""A reader parses only the files that have changed, and no two releases share a list or a dict."""

import json
from dataclasses import dataclass
from typing import Any

import pydantic
import pytest

from coord import client
from coord.client._settings.conversion import codec as conversion
from coord.client._settings.decoding import ReleaseDecoder

FOLDER = dict[str, dict[str, Any]]
SPELLINGS = {"yaml": b"ports: [[%d]]\n", "toml": b"ports = [[%d]]\n"}


class Site(pydantic.BaseModel):
    ports: list[Any]


class Sites(pydantic.RootModel[dict[str, Site]]):
    pass


@pytest.fixture
def parsed(monkeypatch):
    """The data that were parsed as YAML or TOML."""
    found, parse = set(), conversion.parsed

    def noting(codec, data, *arguments, **options):
        if codec.name != "JSON":
            found.add(data)
        return parse(codec, data, *arguments, **options)

    monkeypatch.setattr(conversion, "parsed", noting)
    return found


def reader(cls, codec=client.JSON):
    decoder = ReleaseDecoder("/app", cls, codec, ignore_unknown=False, allow_empty=False)
    return lambda files: decoder.decode({"/": b"", **files}).value


def folder(form, *numbers):
    return {f"/f{at}.{form}": SPELLINGS[form] % number for at, number in enumerate(numbers)}


@pytest.mark.parametrize("form", SPELLINGS)
@pytest.mark.parametrize("cls", [FOLDER, Sites])
async def test_only_a_changed_file_is_parsed(zk, parsed, form, cls):
    await zk.put_many({f"/app{path}": data for path, data in folder(form, 0, 1, 2).items()})
    async with zk.config("/app", cls) as config:
        await anext(config)
        for number in (7, 8):
            parsed.clear()
            await zk.set(f"/app/f1.{form}", SPELLINGS[form] % number)
            settings = await anext(config)
            assert parsed == {SPELLINGS[form] % number}
            assert settings == reader(cls)(folder(form, 0, number, 2))


@pytest.mark.parametrize("form", SPELLINGS)
def test_an_edit_of_a_value_shows_in_no_other_release_and_no_equal_file(form):
    read = reader(FOLDER)
    releases = []
    for turn in range(3):
        releases.append(settings := read(folder(form, 0, 0, turn)))
        settings["f0"]["ports"][0].append(turn)
    assert [each["f0"]["ports"] for each in releases] == [[[0, 0]], [[0, 1]], [[0, 2]]]
    assert [each["f1"]["ports"] for each in releases] == [[[0]]] * 3


def test_the_correction_of_a_refused_release_parses_only_itself(parsed):
    read = reader(FOLDER)
    with pytest.raises(client.BadData):
        read(folder("yaml", 0, 1, 2) | {"/f0.yaml": b"ports: ["})
    parsed.clear()
    read(folder("yaml", 5, 1, 2))
    assert parsed == {SPELLINGS["yaml"] % 5}


def test_a_reader_remembers_only_the_last_release(parsed):
    read = reader(FOLDER)
    read(folder("yaml", 0))
    read(folder("yaml", 1))
    parsed.clear()
    read(folder("yaml", 0))
    assert parsed == {SPELLINGS["yaml"] % 0}


def test_equal_yaml_is_read_by_the_type_of_each_field():
    @dataclass
    class Versions:
        texts: list[str]
        numbers: list[float]

    read = reader(Versions)
    for _ in range(2):
        found = read({"/texts.yaml": b"- 3.10", "/numbers.yaml": b"- 3.10"})
        assert found == Versions(["3.10"], [3.1])


def test_a_programs_own_parser_is_asked_for_each_release():
    secret = "old"
    read = reader(FOLDER, client.Codec(loads=lambda data: json.loads(data) | {"key": secret}))
    read({"/a": b"{}"})
    secret = "new"
    assert read({"/a": b"{}"}) == {"a": {"key": "new"}}


def test_a_hook_that_has_failed_gets_the_text_of_an_unchanged_file_once_it_works():
    class Runtime:
        def __init__(self, version):
            self.path = installed[str(version)]

    installed = {}
    codec = client.Codec()
    codec.converter.register_structure_hook(Runtime, lambda version, _cls: Runtime(version))
    read = reader(dict[str, list[Runtime]], codec)
    with pytest.raises(client.BadData):
        read({"/a.yaml": b"- 3.10"})
    installed |= {"3.1": "/opt/3.1", "3.10": "/opt/3.10"}
    assert read({"/a.yaml": b"- 3.10"})["a"][0].path == "/opt/3.10"
