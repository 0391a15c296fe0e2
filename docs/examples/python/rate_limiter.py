"""Limits the calls per minute of all processes together.

Each `RateLimit` takes ten permits at a time, so nine calls of ten need no request. The process
whose clock is furthest ahead starts each new minute for all.

During an outage, a call of `allows` that needs new permits blocks until the servers are back. To
get a TimeoutError instead, call it inside `with client.blocking.fail_after(1):`.

Output:
    25 allowed
"""

import time

from coord import client


class RateLimit:
    """Not thread-safe: create one instance for each thread."""

    def __init__(self, zk: client.blocking.Client, path: str, limit: int, share: int = 10) -> None:
        self._value = zk.value(path)
        self._limit = limit
        self._share = share
        self._minute = self._left = 0

    def allows(self) -> bool:
        minute = int(time.time() / 60)
        if minute != self._minute:
            self._left = self._take(minute)
            self._minute = minute
        elif self._left == 0:
            self._left = self._take(minute) or -1  # -1: there are none left, so ask no more
        if self._left <= 0:
            return False
        self._left -= 1
        return True

    def _take(self, minute: int) -> int:
        granted = 0

        def change(data: bytes) -> bytes:
            nonlocal granted
            latest, taken = map(int, data.split() or (0, 0))
            taken = taken if latest >= minute else 0
            granted = min(self._share, self._limit - taken)
            return b"%d %d" % (max(latest, minute), taken + granted)

        self._value.update(change)
        return granted


with client.blocking.connect() as zk:
    limit = RateLimit(zk, "/limits/mail", 25)
    print(sum(limit.allows() for _ in range(25)), "allowed")
