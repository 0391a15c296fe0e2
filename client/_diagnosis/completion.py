"""Decides what `dir()`, and so completion, shows of the library's classes.

A class that derives from `Curated` may have three tables:

    _hidden = "proofs holds"        members for the library's own use
    _former = "take_back"           released names of members that now begin with an underscore
    _slips = {"Lock": "write …"}    names that users guess, each with the right way

`dir()` omits all three. Editors read the source, and find neither former names nor slips there.
`__getattr__` could do the last two, but it would slow every attribute of the class.
"""

from collections.abc import Iterable, Mapping
from typing import Any, ClassVar

from coord.client._diagnosis.usage_errors import Guess, explain_protocols


class Former:
    """The released name of a member that now begins with an underscore."""

    def __init__(self, name: str) -> None:
        self._name = f"_{name}"

    def __get__(self, instance: object, owner: type) -> Any:
        return getattr(owner if instance is None else instance, self._name)

    def __set__(self, instance: object, value: object) -> None:
        setattr(instance, self._name, value)


class Curating(type):
    """Applies the tables of a class."""

    def __new__(cls, name: str, bases: tuple[type, ...], members: dict[str, Any]) -> "Curating":
        """Put the slips into a base class.

        From Python 3.14 on, annotations are evaluated late and see the class's own members. A slip
        such as `Barrier` would stand in for the class of that name.
        """
        if slips := members.get("_slips"):
            guesses = {each: Guess(each, way) for each, way in slips.items()}
            bases = (type("Slips", (), {"__slots__": (), **guesses}), *bases)
        return super().__new__(cls, name, bases, members)

    def __init__(cls, name: str, bases: tuple[type, ...], members: dict[str, Any]) -> None:
        super().__init__(name, bases, members)
        for each in members.get("_former", "").split():
            setattr(cls, each, Former(each))
        explain_protocols(cls)

    def __dir__(cls) -> Iterable[str]:
        return set(super().__dir__()) - unlisted(cls)


class Curated(metaclass=Curating):
    """A class whose objects show only the members that are for users."""

    __slots__ = ()
    _hidden: ClassVar[str]
    _former: ClassVar[str]
    _slips: ClassVar[Mapping[str, str]]

    def __dir__(self) -> Iterable[str]:
        return set(super().__dir__()) - unlisted(type(self))


def unlisted(cls: type) -> set[str]:
    """Return the names that the tables of a class and of its bases keep out of `dir()`."""
    names: set[str] = set()
    for members in map(vars, cls.__mro__):
        names.update(members.get("_hidden", "").split(), members.get("_former", "").split())
        names.update(name for name, member in members.items() if isinstance(member, Guess))
    return names
