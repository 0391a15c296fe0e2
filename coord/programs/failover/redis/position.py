"""A position that survives a restart.

The position is the replication offset. After a restart Redis 7 and Valkey have forgotten it, and
Redis 8 guesses too little, for its guess omits each PUBLISH. So the primary keeps the offset in a
key, which reaches every AOF. The key has a little less, because it does not prove which write was
the last: a switch must not trust a primary that was killed in its demotion.

Sidecars that run the `redis.sh` of version 0.19 read and write the same key.
"""

from collections.abc import Mapping
from typing import Final

import attrs

from coord.base.frozen import define
from coord.programs.failover.redis.link import AnswerError, Link, fields_of

KEY: Final = "coord:position"


def is_cold(info: Mapping[str, str]) -> bool:
    """Whether the server has had no replication since its start, so that its offset is a guess."""
    return info["repl_backlog_active"] == "0"


def is_primary(info: Mapping[str, str]) -> bool:
    """Whether the server takes writes."""
    return info["role"] == "master"


async def position_of(link: Link, info: Mapping[str, str]) -> int:
    """Return the server's position. Raises StepError."""
    offset = int(info["master_repl_offset"])
    if is_primary(info):
        return max(offset, 1)  # a promotion after a restart begins a new count
    if not is_cold(info):
        return offset
    [stored] = await link.ask(("GET", KEY))
    return int(stored) if stored and stored.isdecimal() else offset


@define(eq=False)
class PositionKey:
    """Keeps a primary's key up to date."""

    _link: Link
    _stored: int | None = attrs.field(default=None, init=False)
    _lasting: int = attrs.field(default=0, init=False)
    _quiet_at: tuple[str, str] | None = attrs.field(default=None, init=False)
    """The history and the offset just after the last write of the key."""

    async def keep(self, info: Mapping[str, str], floor: int) -> int:
        """Store the position, and return what is left of it after a restart. Raises StepError.

        The key is not written if only its own last write has moved the offset. Otherwise an idle
        group would report new positions all the time. After a new count has begun, the key keeps
        the election's floor until that has fallen too.
        """
        is_quiet = _moment(info) == self._quiet_at
        lasting = self._lasting if is_quiet else max(int(info["master_repl_offset"]) - 1, 1)
        wanted = max(lasting, floor)
        # Without replicas, Redis 7.0 counts no writes: the offset does not show a lost key.
        if is_quiet and wanted == self._stored and not is_cold(info):
            return lasting
        done, after = await self._link.try_each(("SET", KEY, wanted), ("INFO", "replication"))
        if isinstance(after, AnswerError):
            raise after
        if isinstance(done, AnswerError):
            # Without memory, disk space or replicas, Redis refuses the clients' writes too.
            is_full = done.code in ("OOM", "MISCONF", "NOREPLICAS")
            return min(lasting, max(self._lasting, floor)) if is_full else lasting
        self._stored, self._lasting, self._quiet_at = wanted, lasting, _moment(fields_of(after))
        return lasting

    def offset_after(self, info: Mapping[str, str]) -> int:
        """Return the offset just after the key's last write; 0 if that was in another history."""
        history, offset = self._quiet_at or ("", "0")
        return int(offset) if history == info["master_replid"] else 0

    def forget(self) -> None:
        """Take note of a promotion, before which another primary has written the key."""
        self._stored, self._lasting, self._quiet_at = None, 0, None


def _moment(info: Mapping[str, str]) -> tuple[str, str]:
    return info["master_replid"], info["master_repl_offset"]
