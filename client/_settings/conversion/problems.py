"""A validation problem, which is a value until it is shown.

Its text may quote any data, also data that look like a file or a key. So those stay apart from
the text: a reader's report has only the kind of fault and the field.
"""

from enum import StrEnum

from coord.base.frozen import frozen


class Fault(StrEnum):
    """The kinds of fault, in words that quote neither the data nor the program."""

    REFUSED = "a check of the reader's class refuses a value"
    MISSING_KEY = "a key is missing"
    UNKNOWN_KEY = "there is an unknown key"
    TWICE = "two keys or files give one field"
    EMPTY = "the data are empty or missing"
    SYNTAX = "the data cannot be parsed"
    TYPE = "a value has the wrong type or form"
    NO_CHOICE = "a value is none of its field's choices"
    RANGE = "a value is outside its field's range"
    LENGTH = "a value is too short or too long"


class Misfit(ValueError):  # noqa: N818  (says what is wrong)
    """A value that coord itself refuses, so that it knows the kind of fault."""

    def __init__(self, text: str, fault: str = Fault.TYPE) -> None:
        super().__init__(text)
        self.fault = fault


@frozen
class Problem:
    """One reason why data do not fit a class."""

    text: str
    file: str = ""
    """The path of a file within its configuration, as `db/login.json`; "" if unknown."""
    key: str = ""
    """The place in the object; "" for the whole. cattrs writes `.a['b'][0]`, pydantic `.a.b.0`."""
    steps: tuple[object, ...] = ()
    """The names, keys and indices in `key`. Its text is ambiguous, because a key may hold a dot."""
    fault: str = Fault.REFUSED
    """A `Fault`, perhaps with further words of coord. It never quotes the data."""
    unknown_keys: tuple[str, ...] = ()
    """The keys at `key` that the class lacks, unless `key` itself ends with one."""

    def __str__(self) -> str:
        file = f"{self.file}: " if self.file else ""
        key = f" @ ${self.key}" if self.key else ""
        return f"{file}{self.text}{key}"
