"""Writes docs/reference/client.md: what `help()` says of each public name, as one page.

python .build/reference.py
"""

import ast
import inspect
import re
import runpy
import textwrap
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path

if __name__ == "__main__":  # compiled modules have no docstrings
    runpy.run_path(str(Path(__file__).parents[1] / "tests/support/pure.py"))["run_sources"]()

from documentation import Named, is_example, names, paragraphs
from stub import find

from coord import client
from coord.client import testing
from coord.client._diagnosis.completion import unlisted

PAGE = Path(__file__).resolve().parents[1] / "docs" / "reference" / "client.md"

HEAD = """\
# Client reference

All public names of `coord.client` and of its test kit, as `help()` shows them.
Read [the guide](../guide/first-steps.md) first. A program begins with [connect](#connect) and the
[Client](#client) that it gives. The examples use Trio; in
[asyncio and threads](../guide/flavours.md) the calls have the same names and arguments.
"""


def text() -> str:
    return "\n".join([HEAD, *("\n\n".join(entry(each)) + "\n" for each in names())])


def entry(name: Named) -> Iterator[str]:
    is_member, value = "." in name.name, _value(name.name)
    yield f"{'###' if is_member else '##'} {name.name}"
    if inspect.isfunction(value):
        yield f"`{name.name.rpartition('.')[2]}{signature(value)}`"
    for paragraph in paragraphs(name.text):
        if is_example(paragraph):
            yield textwrap.indent(textwrap.dedent(paragraph), "    ")
        elif re.match(r"\w+: ", paragraph):
            yield re.sub(r"^(\w+): (?=\S)", r"* `\1`: ", paragraph, flags=re.MULTILINE)
        else:
            yield paragraph
    if not is_member and inspect.isclass(value):
        yield from attributes(value)


def signature(function: object) -> str:
    found = inspect.signature(function)
    plain = [
        each.replace(annotation=each.empty, default=_Default(each.default))
        if each.default is not each.empty
        else each.replace(annotation=each.empty)
        for each in found.parameters.values()
        if each.name != "self"
    ]
    return str(found.replace(parameters=plain, return_annotation=found.empty))


class _Default:
    """A default as a reader wants to see it."""

    def __init__(self, value: object) -> None:
        self._value = value

    def __repr__(self) -> str:
        text = repr(self._value)
        return text if len(text) < 20 and "<" not in text else "…"


def attributes(cls: type) -> Iterator[str]:
    """Yield what a class says of its attributes, and from which other one it has more."""
    inner = [base for base in cls.__bases__ if base.__name__ == "BaseHold"]  # has `token`
    trees = [find(each.__module__, each.__name__).node for each in (*inner, cls)]
    members = [node for tree in trees for node in tree.body]
    inits = [each.body for each in members if getattr(each, "name", "") == "__init__"]
    told = [each for body in (members, *inits) for each in _told(body)]
    if rows := [f"* `{name}`: {about}" for name, about in told if name not in unlisted(cls)]:
        yield "\n".join(rows)
    for base in cls.__bases__:
        if base.__name__ in client.__all__ and not issubclass(cls, Exception):
            yield f"It also has the members of [{base.__name__}](#{base.__name__.lower()})."


def _told(body: list[ast.stmt]) -> Iterator[tuple[str, str]]:
    """Yield each public attribute that is made, and the text below it."""
    for made, below in pairwise(body):
        target = made.targets[0] if isinstance(made, ast.Assign) else getattr(made, "target", None)
        name = getattr(target, "attr", getattr(target, "id", "_"))
        if isinstance(below, ast.Expr) and isinstance(below.value, ast.Constant) and name[0] != "_":
            yield name, " ".join(str(below.value.value).split())


def _value(name: str) -> object:
    value: object = client if hasattr(client, name.partition(".")[0]) else testing
    for part in name.split("."):
        value = getattr(value, part)
    return value


if __name__ == "__main__":
    PAGE.write_text(text(), encoding="utf-8")
