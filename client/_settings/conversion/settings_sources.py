"""Recognises a `BaseSettings` of pydantic-settings, and finds out how it treats its input.

The `__init__` of such a class merges its arguments with other *sources*: the environment, a `.env`
file, a folder of secrets. So its objects may hold secrets, and are never written.
"""

import sys
from copy import deepcopy
from functools import lru_cache
from typing import Any, NoReturn

from coord.client._settings.conversion.field_types import is_model, parameter_names, types_within
from coord.client._settings.conversion.locations import objects_within


def is_settings(cls: Any) -> bool:
    """Whether a type is a `BaseSettings`. This imports nothing."""
    return is_model(cls) and any(base.__name__ == "BaseSettings" for base in cls.__mro__)


def are_settings_in_use() -> bool:
    """Whether this program has imported a `BaseSettings`. Other programs need no checks."""
    base = getattr(sys.modules.get("pydantic"), "BaseModel", None)
    return base is not None and any(e.__name__ == "BaseSettings" for e in base.__subclasses__())


def holds_settings(value: Any) -> bool:
    """Whether an object is a `BaseSettings`, or has one at any depth."""
    return any(is_settings(type(each)) for each in objects_within(value))


@lru_cache(maxsize=256)
def source_options(cls: Any) -> frozenset[str]:
    """Return the arguments, such as `_env_file`, that steer the sources of settings in `cls`."""
    return frozenset(
        name
        for kind in filter(is_settings, types_within(cls))
        for base in kind.__mro__
        for name in parameter_names(base.__init__)
        if name.startswith("_")
    )


class _InputRecorder(BaseException):
    """Stands in for a model's validator, and ends `__init__` when that passes it the input."""

    def validate_python(self, data: dict[str, Any], **_options: object) -> NoReturn:
        self.data = data
        raise self


def merged_input(cls: Any, given: dict[str, Any]) -> dict[str, Any]:
    """Return what `cls(**given)` would validate: `given`, as the model's `__init__` changes it."""
    blank = cls.__new__(cls)
    vars(blank)["__pydantic_validator__"] = _InputRecorder()
    try:
        blank.__init__(**deepcopy(given))
    except _InputRecorder as recorder:
        return recorder.data
    return given
