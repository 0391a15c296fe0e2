"""What the gateway logs about its callers: requests, failed logins and bugs.

No line has a query, a header or a body, because these carry holder IDs and passwords. No line has a
user's name either: a caller that mixes up its settings sends its password as the name.
"""

import logging
import math
import re
from collections.abc import Callable
from time import monotonic
from typing import Final

from coord.base.frozen import define

HUNG_UP: Final = 499
"""The status logged when the caller disconnects before the response, as in nginx."""
PERIOD_S: Final = 60
LINES_IN_A_PERIOD: Final = 50
_MISPLACED_QUERY: Final = re.compile(r"([?&;#%]|holder=).*", re.DOTALL)
"""Matches a query string that ended up in the path, because the caller escaped or mistyped the "?".
The log omits it, since it may contain a secret holder ID."""

_log = logging.getLogger("coord.http")
_access_log = logging.getLogger("coord.http.access")
_access_log.setLevel(logging.INFO)  # --access-log works at every --log-level
_login_log = logging.getLogger("coord.http.logins")
_login_log.setLevel(logging.WARNING)  # failed logins are logged at every --log-level too


@define
class Exchange:
    """What the log and the metrics know about a request and its answer."""

    address: str
    arrived: float
    method: str = "-"
    path: str = "-"
    """The URL path, set only if it matches a route. An unknown path could contain a secret."""
    operation: str = "other"
    may_wait: bool = False
    status: int = HUNG_UP
    code: str = ""
    """The error code of the response, such as "not-found"; "" on success."""
    body_bytes: int = 0


def log_access(exchange: Exchange, seconds: float) -> None:
    """Write a line of the access log."""
    fields = {
        "address": exchange.address,
        "method": exchange.method,
        "path": _MISPLACED_QUERY.sub(r"\1...", exchange.path),
        "status": exchange.status,
        "code": exchange.code or "-",
        "bytes": exchange.body_bytes,
        "ms": round(seconds * 1000, 1),
    }
    line = "%(address)s %(method)s %(path)r %(status)d %(code)s %(bytes)d B %(ms).1f ms"
    _access_log.info(line, fields, extra={"access": fields})


def log_bug(what: str, error: Exception) -> None:
    """Log an error's type and traceback. Its text is left out, since it may quote a secret."""
    without_text = Exception(type(error).__name__).with_traceback(error.__traceback__)
    _log.error("%s has failed: report this bug", what, exc_info=without_text)


class FailedLogins:
    """Logs one cause of failed logins: once a minute for each address, up to a limit."""

    def __init__(self, cause: str, now_s: Callable[[], float] = monotonic) -> None:
        self._cause = cause
        self._now_s = now_s
        self._period_end_s = -math.inf
        self._addresses: set[str] = set()

    def note(self, address: str) -> None:
        """Log a failed login, unless this minute's log has the address already or is full."""
        if (now_s := self._now_s()) >= self._period_end_s:
            self._period_end_s = now_s + PERIOD_S
            self._addresses.clear()
        if address in self._addresses or len(self._addresses) >= LINES_IN_A_PERIOD:
            return
        self._addresses.add(address)
        is_last = len(self._addresses) == LINES_IN_A_PERIOD
        more = ". Further addresses are not logged for up to a minute" if is_last else ""
        _login_log.warning(
            "refused the login of the caller at %s: %s%s", address, self._cause, more
        )
