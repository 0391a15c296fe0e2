"""Arguments that cannot be meant: refused with their name, and with what would be right.

All are ValueErrors, those included that only the encoding of a request finds: EncodeError.
"""

import re
from collections.abc import Mapping
from numbers import Real
from typing import Any

from coord.client.refusals import fault_of_path
from coord.client.session import ExportedSession
from coord.wire.records import Acl


def refuse_odd_data(data: object) -> None:
    """Raise ValueError for what is no data of a znode."""
    if isinstance(data, str):
        text = data if len(data) <= 20 else f"{data[:20]}…"
        raise ValueError(f"data must be bytes, not a text: write {text!r}.encode()")  # noqa: TRY004
    if not isinstance(data, bytes | bytearray | memoryview | None):
        raise ValueError(f"data must be bytes, not {data!r:.40}: see zk.typed")  # noqa: TRY004


def refuse_no_number(name: str, number: object) -> None:
    """Raise ValueError for a text, or anything else, where there must be a number."""
    if not isinstance(number, Real):
        raise ValueError(f"{name} must be a number, not {number!r:.40}")  # noqa: TRY004


def refuse_odd_flags(**flags: object) -> None:
    """Raise ValueError for a number or a text that counts as True, and means something else.

    Such are `ephemeral=30` and `recursive="false"`. What says true does, as 1 and "yes".
    """
    for name, flag in flags.items():
        is_odd = flag and flag != 1 and isinstance(flag, Real | str | bytes)
        if is_odd and str(flag).lower() not in ("1", "true", "yes", "on"):
            raise ValueError(f"{name} must be True or False, not {flag!r:.40}")


def refuse_fraction(name: str, number: object) -> None:
    """Raise ValueError for what is no whole number; 2.0 is one."""
    if not isinstance(number, Real) or number % 1 != 0:
        raise ValueError(f"{name} must be a whole number, not {number!r:.40}")


def data_by_path(znodes: Any) -> dict[str, bytes]:
    """Return the data of each path; raise ValueError for anything but a mapping, or its items."""
    try:
        items = [*(znodes.items() if isinstance(znodes, Mapping) else znodes)]
        if not any(isinstance(each, str) for each in items):  # one of two letters looks like a pair
            return dict(items)
    except (TypeError, ValueError):
        pass
    raise ValueError(f'znodes must be as {{"/a": b"1"}}, not {znodes!r:.40}')


def refuse_no_function(name: str, given: object) -> None:
    """Raise ValueError for what was called already, and anything else that cannot be called."""
    if not callable(given):
        raise ValueError(f"{name} must be a function, not what it returns, as {given!r:.40}")  # noqa: TRY004


def refuse_odd_session(session: object) -> None:
    """Raise ValueError for what resumes no session; it may be a secret, so it is not repeated."""
    if not isinstance(session, ExportedSession | None):
        kind = type(session).__name__
        raise ValueError(f"session must be what zk.export_session() returned, not a {kind}")  # noqa: TRY004


def refuse_odd_request(request: Any) -> None:
    """Raise ValueError that names the argument for which a request cannot be encoded, if it can."""
    for part in [each.request for each in getattr(request, "operations", ())] or [request]:
        refuse_odd_data(getattr(part, "data", None))
        if isinstance(path := getattr(part, "path", ""), str) and re.search(
            "[\ud800-\udfff]", path
        ):
            raise ValueError(f"{path!r}: {fault_of_path(path)}")
        version, acl = getattr(part, "version", 0), getattr(part, "acl", None) or ()
        if not isinstance(version, int):
            raise ValueError(f"version must be a whole number, as stat.version, not {version!r}")  # noqa: TRY004
        if not all(isinstance(each, Acl) for each in acl):
            raise ValueError("acl must be a list of client.Acl, as client.OPEN_ACL")
