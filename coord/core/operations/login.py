"""What a replica needs of a SASL mechanism. The configuration supplies the mechanisms."""

from abc import ABC, abstractmethod

from mypy_extensions import mypyc_attr


@mypyc_attr(allow_interpreted_subclasses=True)
class Login(ABC):
    """One SASL login in progress."""

    @abstractmethod
    def step(self, token: bytes) -> tuple[bytes | None, str | None]:
        """Return the answer, and the user's name once it is proven; raises AuthFailed."""
