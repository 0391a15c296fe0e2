"""attrs classes whose methods are generated when the class is first used, for a faster start.

attrs needs 0.5 ms to generate and compile the methods of one class. coord has 300 classes, and a
program uses few of them. `frozen` and `define` take the arguments of attrs' decorators and give an
equivalent class, in two steps:

1. The import makes the class with its slots. A `_Placeholder` stands for each attribute that attrs
   would add.
2. The first access to a placeholder, by a call of the class, `help()`, `pickle` or `attrs.fields`,
   lets attrs decorate a copy of the class, the *twin*. Its attributes replace the placeholders.

Step 2 imports nothing and takes no lock. So it is safe in any thread, after a fork, and after the
installed files were upgraded. For that, quote an annotation such as `Later | None`, whose name is
not defined yet: attrs turns it into text, for which Python would import a part of `ast`.

Use attrs' own decorator for a class with a `cached_property`, or one that calls `super()` in a
property but in no plain method: see `_redirect_super`.
"""

from annotationlib import Format, get_annotations
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from types import FunctionType
from typing import TYPE_CHECKING, Any, ClassVar, Final

import attrs

__all__ = ["define", "frozen", "incomplete", "record"]


class _Empty:
    """A class without fields, which shows what this version of attrs and Python adds to a class."""


_OWN: Final = frozenset({*vars(_Empty), "__slots__"})
_ADDED: Final = sorted(vars(attrs.frozen(_Empty)).keys() - _OWN)


class _Placeholder:
    """An attribute that attrs has not written yet. All classes share one for each name."""

    __slots__ = ("_name",)

    def __init__(self, name: str) -> None:
        self._name = name

    def __get__(self, instance: object, owner: type) -> object:
        # `inspect.signature` of newer Pythons passes the class as the instance.
        mro = instance.__mro__ if isinstance(instance, type) else owner.__mro__
        deferred = [cls for cls in mro if cls in _twin_makers]
        # Complete the bases first, so that `super()` in a finished class meets no placeholder.
        for cls in reversed(deferred):
            if (make_twin := _twin_makers[cls]) is not None:
                _complete(cls, make_twin())
        for base in mro[mro.index(deferred[0]) :]:
            if self._name in vars(base):
                found = vars(base)[self._name]
                return found.__get__(instance, owner) if hasattr(found, "__get__") else found
        raise AttributeError(self._name)


_PLACEHOLDERS: Final = {name: _Placeholder(name) for name in _ADDED}
_OF_ORDER: Final = {name: _Placeholder(name) for name in ("__lt__", "__le__", "__gt__", "__ge__")}
_OF_DEFINE: Final = {name: _Placeholder(name) for name in ("__attrs_own_setattr__",)}

_twin_makers: Final[dict[type, Callable[[], type] | None]] = {}
"""For each deferred class, the function that makes its twin; None once the class is complete."""


def incomplete() -> list[type]:
    """Return the classes that still await step 2."""
    return [cls for cls, make_twin in _twin_makers.copy().items() if make_twin is not None]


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
    _twin_makers[cls] = None


def _deferred(decorator: Callable[..., type], cls: type | None = None, **options: Any) -> Any:
    """Do step 1 for one of attrs' decorators."""
    if cls is None:
        return partial(_deferred, decorator, **options)
    make: Any = partial(type(cls), cls.__name__, cls.__bases__)
    written = vars(cls).copy()
    annotations = written.get("__annotations__") or get_annotations(cls, format=Format.FORWARDREF)
    written.update(__annotations__=annotations, __qualname__=cls.__qualname__)
    written.pop("__dict__", None)
    written.pop("__weakref__", None)
    body = written | _PLACEHOLDERS
    if options.get("order"):
        body |= _OF_ORDER
    if decorator is attrs.define:
        body |= _OF_DEFINE
    slots = [field for field, kind in annotations.items() if not _is_class_variable(kind)]
    for field in slots:
        body.pop(field, None)
    body["__slots__"] = _own_slots(cls, slots)
    made = make(body)
    # The twin is made from a copy, because attrs changes the class that it is given.
    _twin_makers[made] = lambda: decorator(make(written), **options)
    _redirect_super(written.values(), made)
    return made


def _own_slots(cls: type, fields: list[str]) -> tuple[str, ...]:
    if cls.__bases__ == (object,):
        return (*fields, "__weakref__")
    inherited = {name for base in cls.__mro__[1:] for name in vars(base).get("__slots__", ())}
    if any(base.__weakrefoffset__ for base in cls.__bases__):
        inherited.add("__weakref__")
    return tuple(name for name in (*fields, "__weakref__") if name not in inherited)


def _redirect_super(members: Iterable[object], cls: type) -> None:
    """Point `super()` at the new class, through the `__class__` cell that all methods share."""
    for method in members:
        if type(method) is FunctionType and method.__closure__:
            for name, cell in zip(method.__code__.co_freevars, method.__closure__, strict=True):
                if name == "__class__":
                    cell.cell_contents = cls


def _is_class_variable(annotation: object) -> bool:
    if isinstance(annotation, type):  # the usual case, in which a failing `getattr` is slow
        return False
    return getattr(annotation, "__origin__", annotation) is ClassVar


if TYPE_CHECKING:
    from attrs import define, frozen
    from attrs import frozen as record
else:
    define = partial(_deferred, attrs.define)
    frozen = partial(_deferred, attrs.frozen)
    record = partial(_deferred, attrs.define, unsafe_hash=True)
    """Like `frozen`, but faster: for the objects that a server or client creates for each
    write.

    A frozen class refuses assignments at run time, which doubles the time of its `__init__`. For a
    `record`, only the type checker refuses them.
    """
