"""docs/design/client.md shows the client's real layers and files."""

import re
from configparser import ConfigParser

from tests.support.pages import ROOT, example, page

MAP = page("design/client")


def test_the_layer_diagram_matches_the_import_linter_contract():
    (rules := ConfigParser()).read(ROOT / ".importlinter")
    layers = rules["importlinter:contract:client-layers"]["layers"].strip().splitlines()
    rows = re.split(r"\n(?=\w)", example(MAP, "layers"))
    drawn = [set(re.findall(r"(\w+)(?:/|\.py)", row)) for row in rows]
    assert drawn == [set(re.findall(r"\w+", layer)) for layer in layers]


def test_each_source_file_that_the_page_names_exists():
    named = re.findall(r"`(?!tests/)([\w/]+\.py)`", MAP)
    assert [each for each in named if not (ROOT / "client" / each).exists()] == []


def test_each_test_that_the_page_names_exists():
    named = re.findall(r"`(tests/[\w/]+\.py)::(\w+)`", MAP)
    assert len(named) == MAP.count("* Test:") > 0
    missing = [
        name for file, name in named if f"def {name}(" not in (ROOT / file).read_text("utf-8")
    ]
    assert missing == []


def test_the_top_folder_of_the_client_has_only_the_modules_that_the_manual_names():
    found = {each.stem for each in (ROOT / "client").glob("*.py")}
    assert found == {"__init__", "asyncio", "blocking", "client", "tracing"}
