"""attrs classes whose methods are written when the class is first used.

attrs needs 0.5 ms to write and compile the methods of one class. coord has 300 classes, and a
program uses few of them. `frozen` and `define` take the arguments of attrs' decorators and give the
same class, in two steps:

1. The import makes the class with its slots. A `_Placeholder` stands for each attribute that attrs
   adds.
2. The first access to a placeholder, by a call of the class, `help()`, `pickle` or `attrs.fields`,
   lets attrs make a twin of the class. The twin's attributes replace the placeholders.

Step 2 imports nothing and takes no lock, so threads, forks and upgrades do not disturb it. A class
with `cached_property`, or with `super()` in a property alone, needs attrs' own decorator.
"""

from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from inspect import get_annotations
from types import FunctionType
from typing import TYPE_CHECKING, Any, ClassVar, Final

import attrs

__all__ = ["define", "frozen", "record"]


class _Empty:
    """Shows what attrs adds to a class; that depends on the versions of attrs and of Python."""


_OWN: Final = frozenset({*vars(_Empty), "__slots__"})
_ADDED: Final = sorted(vars(attrs.frozen(_Empty)).keys() - _OWN)
_ORDER: Final = ("__lt__", "__le__", "__gt__", "__ge__")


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
    make: Any = partial(type(cls), cls.__name__, cls.__bases__)
    annotations = get_annotations(cls)
    written = {**vars(cls), "__annotations__": annotations, "__qualname__": cls.__qualname__}
    for name in ("__dict__", "__weakref__"):
        written.pop(name, None)

    def make_twin() -> type:
        return decorator(make(written), **options)  # of a copy: attrs changes what it is given

    fields = [name for name, kind in annotations.items() if not _is_class_variable(kind)]
    body = {name: value for name, value in written.items() if name not in fields}
    inherited = {name for base in cls.__mro__[1:] for name in vars(base).get("__slots__", ())}
    if any(base.__weakrefoffset__ for base in cls.__bases__):
        inherited.add("__weakref__")
    body["__slots__"] = tuple(name for name in (*fields, "__weakref__") if name not in inherited)
    added = [*_ADDED, *(_ORDER if options.get("order") else ())]
    if decorator is attrs.define:
        added.append("__attrs_own_setattr__")
    made = make(body | {name: _Placeholder(make_twin) for name in added})
    _redirect_super(written.values(), made)
    return made


def _redirect_super(members: Iterable[object], cls: type) -> None:
    """`super()` finds its class in a cell that all methods of the class share."""
    for method in members:
        if isinstance(method, FunctionType) and method.__closure__:
            for name, cell in zip(method.__code__.co_freevars, method.__closure__, strict=True):
                if name == "__class__":
                    cell.cell_contents = cls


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
