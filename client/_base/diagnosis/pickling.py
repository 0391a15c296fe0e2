"""Refuses to pickle an object that belongs to its process, and says what to pass instead.

Pools, Dask and Prefect pickle a task's arguments. Python's own error would name some inner part.
"""

from functools import partial
from typing import Any, ClassVar, NoReturn


class _Refusal(partial[Any]):
    """Rebuilds an object. `copy` only calls this function, but `pickle` has to save it too."""

    text: str

    def __reduce__(self) -> NoReturn:
        raise TypeError(self.text)


class Unpicklable:
    """An object that the module `copy` treats as usual, and that `pickle` refuses with advice."""

    __slots__ = ()
    _pickling_error: ClassVar[str]

    def __reduce_ex__(self, _protocol: object) -> tuple[Any, ...]:
        usual: Any = super().__reduce_ex__(4)  # the protocol that `copy` asks for
        make, *rest = usual
        refusal = _Refusal(make)
        refusal.text = self._pickling_error
        return refusal, *rest
