"""Checks of arguments. Each raises a ValueError that names the argument and says what to pass."""

import re
from collections.abc import Mapping
from datetime import timedelta
from typing import Any

from coord.base.lazy import numbers
from coord.base.wire.records import Acl
from coord.client._base.errors import fault_of_path
from coord.client._base.session import ExportedSession


def refuse_odd_data(data: object) -> None:
    """Raise ValueError unless `data` is bytes-like or None. The data may be secret."""
    if type(data) is bytes:
        return
    if isinstance(data, str):
        raise ValueError('data must be bytes, not str: write text.encode(), or b"…"')  # noqa: TRY004
    if not isinstance(data, bytes | bytearray | memoryview | None):
        way = "write json.dumps(value).encode(), or store objects with zk.typed"
        raise ValueError(f"data must be bytes, not {type(data).__name__}: {way}")  # noqa: TRY004


def refuse_no_number(name: str, number: object) -> None:
    """Raise ValueError unless `number` is a real number."""
    if not isinstance(number, numbers.Real):
        raise ValueError(f"{name} must be a number, not {number!r:.40}")  # noqa: TRY004


def seconds_in(name: str, duration: float | timedelta) -> float:
    """Return a number of seconds or a timedelta as seconds; raise ValueError for anything else."""
    if isinstance(duration, timedelta):
        return duration.total_seconds()
    refuse_no_number(name, duration)
    return duration


def refuse_odd_flags(**flags: object) -> None:
    """Raise ValueError for a truthy number or text that does not mean true.

    `ephemeral=30` and `recursive="false"` are refused; 1 and "yes" are accepted.
    """
    for name, flag in flags.items():
        is_odd = flag and flag != 1 and isinstance(flag, numbers.Real | str | bytes)
        if is_odd and str(flag).lower() not in ("1", "true", "yes", "on"):
            raise ValueError(f"{name} must be True or False, not {flag!r:.40}")


def refuse_fraction(name: str, number: object) -> None:
    """Raise ValueError unless `number` is whole; 2.0 counts as whole."""
    if not isinstance(number, numbers.Real) or number % 1 != 0:
        raise ValueError(f"{name} must be a whole number, not {number!r:.40}")


def data_by_path(znodes: Any) -> dict[str, bytes]:
    """Return a dict of a mapping or of its items; raise ValueError for anything else."""
    try:
        items = [*(znodes.items() if isinstance(znodes, Mapping) else znodes)]
        if not any(isinstance(each, str) for each in items):  # "ab" would unpack as a pair
            return dict(items)
    except TypeError, ValueError:
        pass
    raise ValueError(
        'znodes must map paths to data, as {"/a": b"1"}, or be a list of such pairs; this'
        f" {type(znodes).__name__} is neither"
    )


def refuse_no_function(name: str, given: object) -> None:
    """Raise ValueError unless `given` is callable: users pass `f()` for `f`."""
    if not callable(given):
        raise ValueError(  # noqa: TRY004
            f"{name} must be a function, not {given!r:.40}: pass the function without calling it"
        )


def refuse_odd_codec(codec: object) -> None:
    """Raise ValueError for a format's name or module. A program's own codec need not be a Codec."""
    has_member = any(hasattr(codec, name) for name in ("encode", "decode", "converter"))
    if isinstance(codec, str | bytes) or not has_member:
        raise ValueError(
            "codec must be client.JSON, client.TOML, client.YAML or a client.Codec(), not"
            f" {codec!r:.40}"
        )


def refuse_odd_session(session: object) -> None:
    """Raise ValueError for a wrong type. The value may be secret, so the error omits it."""
    if not isinstance(session, ExportedSession | None):
        kind = type(session).__name__
        raise ValueError(f"session must be the result of zk.export_session(), not a {kind}")  # noqa: TRY004


def refuse_odd_request(request: Any) -> None:
    """Raise ValueError for an argument that keeps the request from being encoded."""
    for part in [each.request for each in getattr(request, "operations", ())] or [request]:
        refuse_odd_data(getattr(part, "data", None))
        path = getattr(part, "path", "")
        if isinstance(path, str) and re.search("[\ud800-\udfff]", path):
            raise ValueError(
                f"the path {path!r} is invalid and must be changed: {fault_of_path(path)}"
            )
        version, acl = getattr(part, "version", 0), getattr(part, "acl", None) or ()
        if not isinstance(version, int):
            raise ValueError(  # noqa: TRY004
                f"version must be a whole number, such as stat.version, not {version!r}"
            )
        if not all(isinstance(each, Acl) for each in acl):
            raise ValueError("acl must be a list of client.Acl objects, such as client.OPEN_ACL")
