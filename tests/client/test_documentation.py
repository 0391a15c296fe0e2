"""Every public name has an example in its documentation, and the examples do what they say."""

import re

import pytest
import reference
import trio
import trio.testing
from documentation import HANDLED, UNSEEN, is_shared, modules, names

from coord.client import testing
from tests.client.example_world import names_in, run_example, run_plain_example

NAMES = list(names())
PAGE = reference.Page()

EXAMPLES = [(each.name, code) for each in [*NAMES, *modules()] for code in each.examples]

ONLY_CODE = {"ClientConfig.from_toml", "OpenStream", "Tls", "client.config"}
"""What would need files, or another machine."""


def shown(word, codes):
    return any(re.search(rf"\b{word}\b", code) for code in codes)


@pytest.mark.short
def test_every_public_name_has_an_example():
    """A class and a function in its own documentation; a method there, or in that of its class.

    The methods of a client have one each.
    """
    everywhere = [code for _, code in EXAMPLES]
    missing = []
    for each in NAMES:
        cls, _, member = each.name.partition(".")
        if is_shared(cls):
            is_unseen = cls in HANDLED or any(word in each.text for word in UNSEEN)
            is_there = member or is_unseen or shown(cls, everywhere)
        elif member and cls != "Client":
            is_there = shown(member, [c for name, c in EXAMPLES if name.partition(".")[0] == cls])
        else:
            is_there = each.examples
        if not is_there:
            missing.append(each.name)
    assert missing == [], "add an example to the docstring of each"


@pytest.mark.short
def test_every_parameter_is_explained():
    untold = {each.name: each.untold for each in NAMES if each.untold}
    assert untold == {}, "nothing is said of these"


def test_no_field_or_parameter_is_described_twice():
    """A class that users construct describes its fields itself; any other, at each field."""
    for entry in re.split(r"\n(?:### |\*\*)", PAGE.text):
        described = re.findall(r"(?m)^\* `(\w+)`: ", entry)
        assert len(described) == len(set(described)), entry


@pytest.mark.short
def test_the_reference_page_says_the_same():
    page = reference.PAGE.read_text(encoding="utf-8")
    assert page == PAGE.text, "run python3 .build/generate.py"


def test_the_reference_begins_with_connect_and_has_every_name():
    sections = dict(each.split("\n", 1) for each in PAGE.text.split("\n### ")[1:])
    assert next(iter(sections)) == "connect"
    for name in {each.name for each in NAMES} - sections.keys():
        cls, _, member = name.rpartition(".")
        assert re.search(f"`{member}[`(]", sections[cls or "ZooKeeperError"]), name


@pytest.mark.parametrize("example", PAGE.examples, ids=lambda example: example[0])
def test_each_blocking_example_in_the_reference_runs_like_its_trio_original(example):
    async def in_trio():
        async with testing.ensemble(replicas=1) as servers:
            return await run_example(servers, 0, name, written)

    name, written, shown = example
    ends = trio.run(in_trio, clock=trio.testing.MockClock(autojump_threshold=0))
    run_plain_example(name, shown, ends=ends)


async def test_examples_run(autojump_clock):
    """One that imports the client would not get the one here, but look for the hosts it names."""
    async with testing.ensemble(replicas=1) as shared:
        for number, (name, code) in enumerate(EXAMPLES):
            try:
                assert "import client" not in code
                used = names_in(code)  # so it is code
                if name in ONLY_CODE:
                    continue
                if "servers" not in used:
                    await run_example(shared, number, name, code)
                    continue
                async with testing.ensemble() as own:
                    await run_example(own, number, name, code)
            except Exception as error:
                error.add_note(f"in the example of {name}:\n{code}")
                raise
