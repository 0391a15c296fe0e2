"""The examples in the documentation of the library: what there are, and what they are run in.

An example is a block of code in a docstring, or in the text below a name that is no class and no
function. Whoever documents a name shows how it is used; `test_documentation.py` runs what is shown.
"""

import ast
import inspect
import re
import sys
import textwrap
from collections.abc import Iterator
from functools import cache
from itertools import pairwise
from typing import Any

import attrs
from stub import CLIENT, find

from coord import client
from coord.client import testing

MADE_BY_USERS = {"Auth", "Backoff", "ClientConfig", "Codec", "Instance", "Tls"}
"""Classes whose arguments are explained as those of a function."""

SHARED = "coord.base.wire."
"""Where names are from that the library shares with the server: their documentation knows of no
client, so they are shown where they are used. What is "never sent" to a client need not be."""

HANDLED = {"MarshallingError", "RuntimeInconsistency", "SessionMoved"}
"""Errors of servers that no user meets, for the client deals with them."""

UNSEEN = ("never sent", "Never sent", "raises the subclasses")


@attrs.frozen
class Named:
    """A public name."""

    name: str
    """As users write it, without `client.`."""
    text: str
    examples: tuple[str, ...]
    untold: tuple[str, ...]
    """The parameters of which nothing is said beside the examples."""


def paragraphs(text: str) -> list[str]:
    return re.split(r"\n\s*\n", inspect.cleandoc(text))


def blocks(text: str) -> Iterator[str]:
    """Yield the code in a text: paragraphs that are indented, or that are no prose."""
    found: list[str] = []
    for paragraph in [*paragraphs(text), ""]:
        if paragraph and is_example(paragraph):
            found.append(textwrap.dedent(paragraph))
        elif found:
            yield "\n\n".join(found)
            found.clear()


def is_example(paragraph: str) -> bool:
    return paragraph.startswith("    ") or _is_code(paragraph)


def _is_code(paragraph: str) -> bool:
    try:
        tree = compiled(paragraph, "a paragraph", only_ast=True)
    except SyntaxError:
        return False
    return any(not isinstance(each, ast.Name | ast.Constant) for each in ast.walk(tree.body[0]))


def compiled(code: str, name: str, *, only_ast: bool = False) -> Any:
    flags = ast.PyCF_ALLOW_TOP_LEVEL_AWAIT | (ast.PyCF_ONLY_AST if only_ast else 0)
    return compile(code, name, "exec", flags)


def named(name: str, text: str | None, value: object = None) -> Named:
    text = text or ""
    prose = " ".join(each for each in paragraphs(text) if not is_example(each))
    takes = inspect.isfunction(value) or name in MADE_BY_USERS
    parameters = inspect.signature(value).parameters if takes else ()
    untold = {each for each in parameters if not re.search(rf"\b{each}\b", prose)}
    return Named(name, text, tuple(blocks(text)), tuple(untold - {"self", "cls"}))


def modules() -> Iterator[Named]:
    """Yield the modules of the library, for the examples in what they say of themselves."""
    names = ("_base.errors", "_base.client_config", "_settings.typed")
    for name in ("client", *(f"client.{each}" for each in names)):
        yield named(name, sys.modules[f"coord.{name}"].__doc__)


def names() -> Iterator[Named]:
    """Yield what the library exports, each class followed by its own public methods."""
    for module in (client, testing):
        for name in module.__all__:
            value = getattr(module, name)
            if not (inspect.isclass(value) or inspect.isfunction(value)):
                yield named(name, _text_below(name))
                continue
            yield named(name, value.__doc__, value)
            if inspect.isclass(value) and not issubclass(value, Exception):
                yield from _members(name, value)


def _members(name: str, cls: type) -> Iterator[Named]:
    shown = dir(cls)
    has_private_base = cls in (client.Client, client.Held, client.Lease, client.Reservation)
    own = cls.__mro__[:-1] if has_private_base else [cls]
    for member, value in ((m, v) for each in own for m, v in vars(each).items()):
        if member[0] == "_" or member not in shown or getattr(value, "__doc__", None) is None:
            continue
        if inspect.isroutine(value) or isinstance(value, property | classmethod):
            function = getattr(value, "__func__", value)
            yield named(f"{name}.{member}", value.__doc__, function)


def _text_below(name: str) -> str | None:
    """Return what stands below the assignment that makes a name, wherever that is."""
    for body in _bodies():
        for made, below in pairwise(body):
            targets = made.targets if isinstance(made, ast.Assign) else []
            if [each.id for each in targets if isinstance(each, ast.Name)] == [name]:
                assert isinstance(below, ast.Expr), "a docstring is an expression"
                return str(ast.literal_eval(below.value))
    return None


@cache
def _bodies() -> list[list[ast.stmt]]:
    names = sorted(name for name in sys.modules if name.startswith("coord.client."))
    return [ast.parse(inspect.getsource(sys.modules[name])).body for name in names]


def is_shared(name: str) -> bool:
    return find(CLIENT, name).module.startswith(SHARED)
