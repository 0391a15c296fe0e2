"""attrs classes whose methods are written when the class is first used.

attrs needs 0.5 ms to write and compile the methods of one class. coord has 300 classes, and a
program uses few of them. `frozen` and `define` take the arguments of attrs' decorators and give the
same class, in two steps:

1. The import makes the class with its slots. A `_Placeholder` stands for each attribute that attrs
   adds.
2. The first access to a placeholder, by a call of the class, `help()`, `pickle` or `attrs.fields`,
   lets attrs make a twin of the class. The twin's attributes replace the placeholders.

Step 2 imports nothing and takes no lock, so threads, forks and upgrades do not disturb it. A class
that uses `super()`, `cached_property` or `order=True` needs attrs' own decorator.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from inspect import get_annotations
from typing import TYPE_CHECKING, Any, ClassVar, Final

import attrs

__all__ = ["define", "frozen", "record"]


class _Empty:
    """Shows what attrs adds to a class; that depends on the versions of attrs and of Python."""


_OWN: Final = frozenset({*vars(_Empty), "__slots__"})
_ADDED: Final = sorted(vars(attrs.frozen(_Empty)).keys() - _OWN)


class _Placeholder:
    """An attribute of a class that attrs has not written yet."""

    __slots__ = ("_cls", "_make_twin", "_name")

    def __init__(self, make_twin: Callable[[], type]) -> None:
        self._make_twin = make_twin

    def __set_name__(self, cls: type, name: str) -> None:
        self._cls, self._name = cls, name

    def __get__(self, instance: object, owner: type | None = None) -> object:
        _complete(self._cls, self._make_twin())
        for base in self._cls.__mro__:
            if self._name in vars(base):
                found = vars(base)[self._name]
                return found.__get__(instance, owner) if hasattr(found, "__get__") else found
        raise AttributeError(self._name)


def _complete(cls: type, twin: type) -> None:
    """Replace the placeholders; another thread may be doing the same."""
    written = vars(twin)
    for name, value in vars(cls).copy().items():
        if not isinstance(value, _Placeholder):
            continue
        if name in written:
            setattr(cls, name, written[name])
        else:
            with suppress(AttributeError):
                delattr(cls, name)


def _deferred(decorator: Callable[..., type], cls: type | None = None, **options: Any) -> Any:
    """Do step 1 for one of attrs' decorators."""
    if cls is None:
        return partial(_deferred, decorator, **options)
    fields = [name for name, kind in get_annotations(cls).items() if not _is_class_variable(kind)]
    names = (*fields, "__weakref__")
    body = {name: value for name, value in vars(cls).items() if name not in (*names, "__dict__")}
    inherited = {name for base in cls.__mro__[1:] for name in vars(base).get("__slots__", ())}
    if any(base.__weakrefoffset__ for base in cls.__bases__):
        inherited.add("__weakref__")
    body["__slots__"] = tuple(name for name in names if name not in inherited)
    body["__qualname__"] = cls.__qualname__
    make_twin = partial(decorator, cls, **options)
    added = _ADDED if decorator is attrs.frozen else [*_ADDED, "__attrs_own_setattr__"]
    body |= {name: _Placeholder(make_twin) for name in added}
    metaclass: Any = type(cls)
    return metaclass(cls.__name__, cls.__bases__, body)


def _is_class_variable(annotation: object) -> bool:
    return getattr(annotation, "__origin__", annotation) is ClassVar


if TYPE_CHECKING:
    from attrs import define, frozen
    from attrs import frozen as record
else:
    define = partial(_deferred, attrs.define)
    frozen = partial(_deferred, attrs.frozen)
    record = partial(_deferred, attrs.define, unsafe_hash=True)
    """`frozen` for what every write makes, some thirty objects.

    attrs guards a frozen object against assignments, also against those of its own `__init__`,
    which then takes twice as long. Here type checkers see that nobody assigns.
    """
