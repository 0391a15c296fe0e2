"""Decides what `dir()`, and so completion, shows of the library's classes.

A class that derives from `Curated` may have two tables:

    _hidden = "proofs holds"        members for the library's own use
    _slips = {"Lock": "write …"}    names that users guess, each with the right way

`dir()` omits both. Editors read the source, and find no slips there.
`__getattr__` could explain the slips, but it would slow every attribute of the class.
"""

from collections.abc import Iterable, Mapping
from typing import Any, ClassVar

from coord.client._base.diagnosis.usage_errors import Guess, explain_protocols


class Curating(type):
    """Applies the tables of a class."""

    def __new__(cls, name: str, bases: tuple[type, ...], members: dict[str, Any]) -> Curating:
        """Put the slips into a base class.

        Annotations are evaluated late and see the class's own members. A slip such as `Barrier`
        would stand in for the class of that name.
        """
        if slips := members.get("_slips"):
            guesses = {each: Guess(each, way) for each, way in slips.items()}
            bases = (type("Slips", (), {"__slots__": (), **guesses}), *bases)
        return super().__new__(cls, name, bases, members)

    def __init__(cls, name: str, bases: tuple[type, ...], members: dict[str, Any]) -> None:
        super().__init__(name, bases, members)
        explain_protocols(cls)

    def __dir__(cls) -> Iterable[str]:
        return set(super().__dir__()) - unlisted(cls)


class Curated(metaclass=Curating):
    """A class whose objects show only the members that are for users."""

    __slots__ = ()
    _hidden: ClassVar[str]
    _slips: ClassVar[Mapping[str, str]]

    def __dir__(self) -> Iterable[str]:
        return set(super().__dir__()) - unlisted(type(self))


def unlisted(cls: type) -> set[str]:
    """Return the names that the tables of a class and of its bases keep out of `dir()`."""
    names: set[str] = set()
    for members in map(vars, cls.__mro__):
        names.update(members.get("_hidden", "").split())
        names.update(name for name, member in members.items() if isinstance(member, Guess))
    return names
