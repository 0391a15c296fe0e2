"""The examples in the client's docstrings, and whether the API reference is up to date."""

import enum
import inspect
import re
from typing import Literal, get_args, get_origin

import pytest
import reference
import trio
import trio.testing
from documentation import HANDLED, UNSEEN, is_shared, modules, names

from coord import client
from coord.client import asyncio, blocking, testing
from tests.client.support.example_world import names_in, run_example, run_plain_example
from tests.support.pages import blocks

NAMES = list(names())
REFERENCE = reference.Reference()

EXAMPLES = [(each.name, code) for each in [*NAMES, *modules()] for code in each.examples]

ONLY_CODE = {"ClientConfig.from_toml", "OpenStream", "Tls", "client._base.client_config"}
"""Names whose examples are only parsed, not run, because they need files or another machine."""


def shown(word, codes):
    return any(re.search(rf"\b{word}\b", code) for code in codes)


@pytest.mark.short
def test_every_public_name_has_an_example():
    """A class or function needs an example in its own docstring.

    A method may have it in its class's docstring instead, except that each method of `Client` needs
    its own. A name from `coord.base.wire`, which the server shares, only has to appear in some
    example, and not even that if users never meet it.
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


def test_every_public_method_has_a_docstring():
    """ruff demands none in a private package, which is where the public classes are defined."""
    classes = [getattr(each, name) for each in (client, testing) for name in each.__all__]
    lacking = [
        f"{cls.__name__}.{name}"
        for cls in filter(inspect.isclass, classes)
        for name, member in vars(cls).items()
        if name[0] != "_" and (inspect.isfunction(member) or isinstance(member, property))
        if not inspect.getdoc(getattr(cls, name))
    ]
    assert lacking == []


@pytest.mark.short
def test_every_parameter_is_explained():
    untold = {each.name: each.untold for each in NAMES if each.untold}
    assert untold == {}, "nothing is said of these"


@pytest.fixture(scope="module")
def pages():
    return REFERENCE.pages()


@pytest.fixture(scope="module")
def entries(pages):
    """The sections of the client's API reference: a dict from each heading to the text below."""
    sections = [each for text in pages.values() for each in re.split(r"\n##+ ", text)[1:]]
    return dict(each.removeprefix("testing.").split("\n", 1) for each in sections)


def test_no_field_or_parameter_is_described_twice(entries):
    """No section of the API reference lists the same field or parameter twice.

    A class that users construct describes its fields in its own docstring. Any other class
    describes them in the fields' docstrings.
    """
    for entry in entries.values():
        described = re.findall(r"(?m)^\* `(\w+)`: ", entry)
        assert len(described) == len(set(described)), entry


@pytest.mark.short
def test_the_reference_is_current(pages):
    files = [reference.INDEX, *reference.INDEX.parent.glob("client/*.md")]
    written = {path: path.read_text(encoding="utf-8") for path in files}
    assert written == pages, "run python3 .build/generate.py"


@pytest.mark.short
def test_the_reference_has_a_heading_for_each_name_or_links_to_the_inherited_member(entries):
    public = {each.name for each in NAMES}
    public |= {f"blocking.{name}" for name in blocking.__all__ if name != "connect"}
    public |= {f"asyncio.{name}" for name in asyncio.__all__ if name != "connect"}
    for name in public - entries.keys():
        cls, _, member = name.rpartition(".")
        is_linked = f".{member}](" in entries.get(cls, "")
        assert is_linked, f"add {name} to SUBJECTS in .build/reference.py"


def test_the_reference_shows_each_value_of_an_enum_or_a_literal(entries):
    for name in client.__all__:
        value = getattr(client, name)
        if get_origin(value) is Literal:
            assert all(f'"{each}"' in entries[name] for each in get_args(value)), name
        elif isinstance(value, enum.EnumType):
            assert all(f"    {each} = " in entries[name] for each in value.__members__), name


@pytest.mark.parametrize(
    ("name", "code"),
    [
        ("Client.lock", '    layout: LayoutName = "coord",\n'),
        ("Client.lock", ") -> AbstractContextManager[Held]:"),
        ("Client.set", "version: int = -1"),
        ("Client.config", "codec: Codec = JSON"),
        ("Client.run_shards", "restart: Backoff | None = Backoff()"),
        ("blocking.shared", ") -> Client:"),
        ("ClientConfig", "session_timeout: float = 10.0"),
        ("Held", "token: int"),
        ("Held.lost", "lost: str | None"),
        ("BadData", "problems: tuple[str, ...]"),
        ("LockLost", "class LockLost(Exception):"),
    ],
)
def test_the_reference_shows_types_and_real_defaults(entries, name, code):
    assert code in "".join(blocks(entries[name], "python"))


@pytest.mark.parametrize("example", REFERENCE.examples, ids=lambda example: example[0])
def test_each_blocking_example_in_the_reference_runs_like_its_trio_original(example):
    async def in_trio():
        async with testing.ensemble(replicas=1) as servers:
            return await run_example(servers, 0, name, written)

    name, written, shown = example
    ends = trio.run(in_trio, clock=trio.testing.MockClock(autojump_threshold=0))
    run_plain_example(name, shown, ends=ends)


async def test_examples_run(autojump_clock):
    """The examples in the client's docstrings run against an ensemble in memory.

    Those of `ONLY_CODE` are only parsed. No example may import the client: it would bypass the
    stand-in that the test provides, and try to reach the hosts that it names.
    """
    async with testing.ensemble(replicas=1) as shared:
        for number, (name, code) in enumerate(EXAMPLES):
            try:
                assert "import client" not in code
                used = names_in(code)  # this also checks that the example parses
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
