"""A class of `frozen`, whose methods are generated at first use, acts like one of attrs."""

import copy
import inspect
import pickle
import pydoc
import re
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
from typing import ClassVar

import attrs
import pytest

from coord.base import frozen
from tests.support.commands import run


def classes(decorators):
    @decorators.frozen(order=True)
    class Point:
        """A sample class with a class variable, a validated field and a default."""

        UNIT: ClassVar[str] = "m"
        x: int = attrs.field(validator=attrs.validators.ge(0))
        y: int = 7

    @decorators.frozen(kw_only=True)
    class Labelled(Point):
        label: str = attrs.field(default="", converter=str)

        def __repr__(self):
            return f"<{self.label} at {super().__repr__()}>"

    @decorators.define(eq=False)
    class Tally:
        seen: list[int] = attrs.field(factory=list)

    return SimpleNamespace(Point=Point, Labelled=Labelled, Tally=Tally)


def outcome(use, made):
    try:
        return use(made)
    except (AttributeError, TypeError, ValueError) as error:
        return type(error)


def matched(made):
    match made.Point(1, 2):
        case made.Point(x, y):
            return x, y


def unpickled(made):
    point = made.Point.__new__(made.Point)
    point.__setstate__({"x": 1, "y": 2})
    return point.x, point.y


def helped(made):
    """Return the `help()` text of a class, without the parts that differ by chance.

    attrs names `__replace__` after the class that it has made last.
    """
    text = pydoc.plain(pydoc.render_doc(made.Labelled))
    return re.sub(r" \|  (__replace__|__annotations__).*\n.*\n", "", text)


def listed(cls):
    """Return `dir(cls)` without the attributes that store annotations.

    Those depend on whether the annotations have been read.
    """
    return [name for name in dir(cls) if not name.startswith("__annotat")]


USES = {
    "repr": lambda made: [repr(made.Point(1)), repr(made.Labelled(1, label=2)), made.Point.UNIT],
    "equality": lambda made: len({made.Point(1), made.Point(1), made.Labelled(1)}),
    "order": lambda made: made.Point.__lt__(made.Point(1), made.Point(2)),
    "identity": lambda made: len({made.Tally(), made.Tally()}),
    "validator": lambda made: made.Labelled(-1),
    "guard": lambda made: setattr(made.Point(1), "x", 2),
    "no guard": lambda made: setattr(made.Tally(), "seen", []),
    "slots": lambda made: setattr(made.Tally(), "other", 1),
    "keywords": lambda made: made.Labelled(1, 2, "a"),
    "help": helped,
    "dir": lambda made: [listed(made.Labelled), listed(made.Tally)],
    "signature": lambda made: str(inspect.signature(made.Labelled)),
    "fields": lambda made: [(each.name, each.inherited) for each in attrs.fields(made.Labelled)],
    "subclass": lambda made: repr(
        attrs.make_class("Deep", ["z"], (made.Tally,), kw_only=True)(z=1)
    ),
    "copy": lambda made: copy.deepcopy(made.Point(1)) == attrs.evolve(made.Point(2), x=1),
    "match": matched,
    "unpickled": unpickled,
}


@pytest.mark.parametrize("use", USES.values(), ids=USES.keys())
def test_any_first_use_finds_the_class_that_attrs_makes(use):
    assert outcome(use, classes(frozen)) == outcome(use, classes(attrs))


def test_a_plain_subclass_reaches_the_methods_of_a_class_that_was_never_used():
    class Shifted(classes(frozen).Labelled):
        def __init__(self, x):
            super().__init__(x=x + 1, label="shifted")

    assert repr(Shifted(1)) == "<shifted at Shifted(x=2, y=7)>"


def test_threads_may_be_first_together():
    start = threading.Barrier(4)

    def use(made):
        start.wait()
        return made.Labelled(x=1, label=2), made.Tally().seen

    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    try:
        with ThreadPoolExecutor(4) as pool:
            for made in (classes(frozen) for _ in range(10)):
                assert list(pool.map(use, [made] * 4)) == [(made.Labelled(x=1, label="2"), [])] * 4
    finally:
        sys.setswitchinterval(interval)


def test_a_pickle_opens_in_a_process_that_has_not_used_the_class():
    from coord.client import Acl, Id

    acl = Acl(31, Id("world", "anyone"))
    done = run(sys.executable, "-c", f"import pickle; print(pickle.loads({pickle.dumps(acl)!r}))")
    assert done.stdout == f"{acl}\n"


EACH_CLASS = """
import inspect, coord.cli.locks.hold, coord.cli.shell.running, coord.client.blocking
import coord.server.main
from coord.base.frozen import _twin_makers

twins = {cls: make_twin for cls, make_twin in _twin_makers.items() if make_twin}
assert len(twins) > 100
for cls, make_twin in twins.items():
    twin = make_twin()
    cls.__attrs_attrs__
    of_bases = {name for base in cls.__mro__[1:] for name in vars(base).get("__slots__", ())}
    assert cls.__slots__ == twin.__slots__, cls
    differing = (vars(cls).keys() ^ vars(twin).keys()) - {"__firstlineno__"}  # goes with __module__
    assert differing <= of_bases, cls  # attrs repeats their descriptors
    for each in vars(cls).values():
        method = getattr(each, "fget", getattr(each, "__func__", each))
        if inspect.isfunction(method):
            assert inspect.getclosurevars(method).nonlocals.get("__class__", cls) is cls, method
"""


def test_no_class_of_coord_needs_the_decorator_of_attrs():
    done = run(sys.executable, "-c", EACH_CLASS)
    assert done.returncode == 0, done.stderr


FIRST_USES = """
import sys, attrs, coord.client.blocking
from coord.base.frozen import incomplete

before = set(sys.modules)
assert len([attrs.fields(each) for each in incomplete()]) > 50
coord.client.ClientConfig("bücher.example:2181")
print(*sys.modules.keys() - before)
"""


def test_the_first_use_of_a_class_of_the_client_imports_nothing():
    done = run(sys.executable, "-c", FIRST_USES)
    assert (done.stderr, done.stdout.split()) == ("", [])


def test_a_class_is_incomplete_only_until_its_first_use():
    @frozen.frozen
    class Unused:
        number: int

    assert Unused in frozen.incomplete()
    Unused(1)
    assert Unused not in frozen.incomplete()
