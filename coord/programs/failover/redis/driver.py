"""The steps of a fail-over for Redis. A standby without a primary is a replica of nobody."""

import math
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

import trio

from coord.programs.failover.driver import Duty, Order, StepError, address_of, time_limit
from coord.programs.failover.redis import process, settings
from coord.programs.failover.redis.link import AnswerError, Link, Login, fields_of
from coord.programs.failover.redis.position import (
    KEY,
    PositionKey,
    is_cold,
    is_primary,
    position_of,
)
from coord.programs.failover.rules import timing
from coord.programs.failover.rules.actions import Cause, Probe

# Shares of T. A demotion's two waits together stay below T/3.
ANSWER_LIMIT: Final = 0.2
KILL_LIMIT: Final = 0.1
FENCE_LIMIT: Final = 0.03
LINK_LIMIT: Final = 0.1
POLL: Final = 0.002

FENCE_MIN_S: Final = 0.3
"""A connection with TLS and a login takes its time, however short T is."""

_STEP_DOWN: Final = (
    ("REPLICAOF", *settings.NOBODY),
    # A proxy may not reach all of its connections, as those of a worker before a reload.
    ("CLIENT", "KILL", "TYPE", "normal"),
    ("CLIENT", "KILL", "TYPE", "pubsub"),
)


class RedisDriver:
    """A `Driver` for the Redis on the sidecar's host."""

    def __init__(self, name: str, login: Login, pidfile: Path | None = None) -> None:
        self._name, self._login, self._pidfile = name, login, pidfile
        self._link = Link(name, login)
        self._key = PositionKey(self._link)
        self._findings, self._examined_at = settings.Findings(), -math.inf
        self._pid = ""
        self._loading_run: str | None = None
        """The first run of Redis that was seen loading since the last one that has served."""

    def close(self) -> None:
        """Close the connection."""
        self._link.close()

    async def probe(self, order: Order) -> Probe:
        """Check the role and the settings, and read the position. A primary also stores it."""
        with time_limit(timing.SHORT_LIMIT * order.timeout, self._silence()):
            info = await self._info()
            self._demand_duty(order.duty, info)
            self._demand_loaded(info)
            is_due = trio.current_time() >= self._examined_at + order.timeout / 2
            if is_due or order.duty is Duty.EITHER or self._findings.flaws:
                self._findings = await settings.examine(self._link, info)
                self._examined_at = trio.current_time()
            position, lasting = await self._position(order.duty, info), None
            if order.duty is Duty.PRIMARY:
                lasting = await self._key.keep(info, order.floor)
                position = max(position, self._key.offset_after(info))  # that saves a report
            return Probe(position, lasting, is_cold(info), self._findings.flaws)

    async def promote(self, order: Order) -> None:
        """Make the unfenced copies replicas of nobody if they answer, and this one the primary."""
        with time_limit(timing.LONG_LIMIT * order.timeout, self._silence()):
            with trio.move_on_after(max(FENCE_MIN_S, FENCE_LIMIT * order.timeout)):
                async with trio.open_nursery() as nursery:
                    for name in order.unfenced:
                        nursery.start_soon(self._fence, name)
            position = await position_of(self._link, await self._info())
            self._key.forget()
            # After a crash, the key must reach the position at which this copy was elected.
            done, _ = await self._link.try_each(("REPLICAOF", "NO", "ONE"), ("SET", KEY, position))
            if isinstance(done, AnswerError):
                raise done

    async def demote(self, order: Order) -> None:
        """Make a primary a replica of nobody, and cut its clients. Kill it if it hangs."""
        with trio.move_on_after(self._patience_s(order)):
            if await self._step_down():
                return
        process.kill(self._pidfile, self._pid, address_of(self._name)[1])
        with time_limit(KILL_LIMIT * order.timeout, "Redis was killed, but has not ended"):
            while True:
                with suppress(StepError):  # its end resets the connections that it has queued
                    if await self._step_down():
                        return
                await trio.sleep(POLL * order.timeout)

    async def follow(self, order: Order) -> None:
        """Replicate from the primary. Until the link is up, the offset may be another history's."""
        with (
            time_limit(timing.SHORT_LIMIT * order.timeout, self._silence(order.primary)),
            closing(Link(order.primary, self._login)) as link,
        ):
            [info] = await link.ask(("INFO", "replication"))
        if not is_primary(fields_of(info)):
            raise StepError(f"{order.primary} is a replica, and is not followed")
        with time_limit(timing.SHORT_LIMIT * order.timeout, self._silence()):
            await self._link.ask(("REPLICAOF", *address_of(order.primary)))
            give_up_at = trio.current_time() + LINK_LIMIT * order.timeout
            while (info := await self._info()).get("master_link_status") != "up":
                if trio.current_time() >= give_up_at:
                    raise StepError(_why_unlinked(order.primary, info))
                await trio.sleep(timing.GLANCE * order.timeout)

    def _silence(self, name: str = "") -> str:
        return f"Redis at {name or self._name} has not answered"

    async def _info(self) -> dict[str, str]:
        [text] = await self._link.ask(("INFO", "server", "persistence", "replication"))
        info = fields_of(text)
        self._pid = info["process_id"]
        return info

    async def _position(self, duty: Duty, info: dict[str, str]) -> int:
        """Read the position. If a setting hides the key, say what to change."""
        try:
            return await position_of(self._link, info)
        except AnswerError as error:
            flaws = self._findings.flaws
            if not flaws or error.code not in ("MASTERDOWN", "NOPERM"):
                raise
            if duty is Duty.EITHER:  # only a probe that passes can hold up the first primary
                return 0
            raise StepError(f"{error}; {flaws}") from None

    def _demand_duty(self, duty: Duty, info: dict[str, str]) -> None:
        if duty is Duty.PRIMARY and not is_primary(info):
            raise StepError("Redis is a replica, as after a restart", Cause.GONE)
        if duty is Duty.STANDBY and is_primary(info):
            raise StepError("Redis is a primary without a term: run `REPLICAOF 127.0.0.1 1` there")

    def _demand_loaded(self, info: dict[str, str]) -> None:
        if info["loading"] == "0":
            self._loading_run = None
            return
        self._loading_run = self._loading_run or info["run_id"]
        if self._loading_run != info["run_id"]:  # no election may await a crash loop
            raise StepError("Redis has restarted while it loaded its data: see its log", Cause.GONE)
        raise StepError("Redis loads its data", Cause.STARTING)

    async def _fence(self, name: str) -> None:
        """A primary whose sidecar has died may still run. If it is silent, it is taken for dead."""
        with suppress(StepError, ValueError), closing(Link(name, self._login)) as link:
            await link.try_each(*_STEP_DOWN)

    def _patience_s(self, order: Order) -> float:
        """Return how long a demotion waits for an answer.

        During a slow script Redis is silent at first, and then answers BUSY. Wait for that if the
        session allows it, for only then can the script be ended.
        """
        now, least = trio.current_time(), ANSWER_LIMIT * order.timeout
        silent_s = now - (self._link.silent_since or now)
        until_busy = self._findings.busy_after_s - silent_s + KILL_LIMIT * order.timeout
        return max(least, min(until_busy, least + order.spare_s))

    async def _step_down(self) -> bool:
        """Return True once Redis takes no writes, and False if only killing it can help."""
        try:
            if is_primary(await self._info()):
                await self._become_replica()
        except AnswerError as error:
            if error.code != "BUSY":
                raise
            return await self._end_script()
        except StepError as error:
            if error.cause is not Cause.GONE:
                raise
        return True

    async def _become_replica(self) -> None:
        done, *_ = await self._link.try_each(*_STEP_DOWN)
        if isinstance(done, AnswerError):
            raise done

    async def _end_script(self) -> bool:
        """End a script that has not written, and step down before its client can repeat it."""
        while True:
            ends = await self._link.try_each(("SCRIPT", "KILL"), ("FUNCTION", "KILL"))
            codes = {each.code if isinstance(each, AnswerError) else "OK" for each in ends}
            if not codes & {"OK", "NOTBUSY"}:
                return False
            try:
                await self._become_replica()
            except AnswerError as error:
                if error.code != "BUSY":
                    raise
            else:
                return True


def _why_unlinked(primary: str, info: dict[str, str]) -> str:
    if info.get("master_sync_in_progress") == "1" or info["loading"] == "1":
        return f"it copies all data of {primary}"
    return f"its link to {primary} is not up. If that lasts, see Redis's log, and check masterauth"
