"""Lets classes and functions name the module from which programs import them.

Pickles and tracebacks show that module, so they do not depend on the place of a file. In return,
`inspect.getsource` finds the methods of such a class, but not the class.
"""

from collections.abc import Iterable
from types import FunctionType
from typing import ForwardRef


def publish_in(module: str, things: Iterable[object]) -> None:
    """Set the `__module__` of the classes and functions among `things`. `module` must have them."""
    for each in things:
        if isinstance(each, type):
            _bind_forward_references(each)
        if isinstance(each, (type, FunctionType)):
            each.__module__ = module


def _bind_forward_references(cls: type) -> None:
    """`get_type_hints` would look their names up in the public module, which lacks them."""
    # Not `cls.__annotations__`, which would evaluate them.
    annotations = vars(cls).get("__annotations__", {})
    for name, annotation in annotations.items():
        if isinstance(annotation, str | ForwardRef):
            text = annotation if isinstance(annotation, str) else annotation.__forward_arg__
            annotations[name] = ForwardRef(text, module=cls.__module__)
