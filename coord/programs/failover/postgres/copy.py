"""Reads and changes the server on this host, by SQL."""

import signal
from collections.abc import Mapping
from typing import Final

import trio
from psycopg.sql import quote

from coord.base.host import unix
from coord.programs.failover.driver import StepError
from coord.programs.failover.postgres import facts
from coord.programs.failover.postgres.facts import State
from coord.programs.failover.postgres.link import Link, Words
from coord.programs.failover.postgres.polling import Polling
from coord.programs.failover.postgres.server import Server
from coord.programs.failover.postgres.source import Sources
from coord.programs.failover.rules.actions import Cause

_RARELY: Final = "1h"
_RELOAD_S: Final = 3
_PARTIAL_RECORD_S: Final = 0.5
"""A replay that stays short of what it has received, so long after a wake-up, has half a record."""
_END_EARLIER_STEPS: Final = """
select count(pg_terminate_backend(pid)) from pg_stat_activity
where application_name = current_setting('application_name') and pid <> pg_backend_pid()"""
# Only a wait for a lock tells which queries are in the way. pg_blocking_pids ignores the replay.
_END_HINDERING_QUERIES: Final = """
select pg_terminate_backend(query.pid) from pg_stat_activity query, pg_stat_activity replay
where replay.backend_type = 'startup' and query.backend_type = 'client backend'
and query.pid <> pg_backend_pid() and case
    when replay.wait_event_type = 'Lock' then query.pid in (
        select held.pid from pg_locks held join pg_locks wanted using (database, relation)
        where held.granted and wanted.pid = replay.pid and not wanted.granted)
    else replay.wait_event ~ '^(RecoveryConflict|BufferPin|BufferCleanup)'
        and query.xact_start is not null
end"""


class Copy:
    """The server on this host. No method limits its time."""

    def __init__(
        self, name: str, server: Server, user: str, replication: Words, *, actor: str = "sidecar"
    ) -> None:
        """`actor` names the connection. It ends the earlier connections of that name."""
        self.name, self.server, self.folder = name, server, server.folder
        self.login = {"user": user, "dbname": "postgres", "application_name": "coord"}
        self.sources = Sources(server.folder, user, replication)
        self.link = Link(name, self.login | {"application_name": f"coord {actor}"})

    @property
    def is_aside(self) -> bool:
        """Whether the server was started aside: see `start`."""
        return self.folder.setting("recovery_target_timeline") == "current"

    async def start(self, *, is_aside: bool = False) -> None:
        """Start a server that does not run.

        A diverged server that has heard of a newer timeline refuses to start. *Aside*, it ignores
        such timelines. It can then be judged and rewound, but neither vote nor follow.
        """
        self.server.demand_whole_folder()
        await self.server.stop(0, 0)  # processes that have outlived a crash prevent a start
        if is_aside:
            self.sources.keep_name(self.folder.setting("primary_conninfo") or "")
            aside = {"recovery_target_timeline": "current", "primary_conninfo": ""}
            self.folder.store_settings(aside)
        elif self.is_aside:
            self.folder.store_settings({"recovery_target_timeline": None})
        await self.server.start()

    def store_source(self, primary: str) -> None:
        """Point a server that takes no statements at a primary, under the user's own name."""
        settings: dict[str, str | None] = {"primary_conninfo": self.sources.text(primary)}
        if self.is_aside:
            settings["recovery_target_timeline"] = None
        if self.folder.setting("wal_retrieve_retry_interval") == _RARELY:
            settings["wal_retrieve_retry_interval"] = None
        if any(self.folder.setting(name) != value for name, value in settings.items()):
            self.folder.store_settings(settings)
            self.server.send(unix.SIGHUP)

    async def state(self) -> State:
        """Read the server's state. A failure says whether the server still starts."""
        status = self.server.status()
        try:
            return await facts.state_of(self.link)
        except StepError:
            if status == "standby":
                raise StepError("PostgreSQL takes no connections: set hot_standby = on") from None
            if "starting" in (status, self.server.status()):
                raise StepError("PostgreSQL starts, and replays its WAL", Cause.STARTING) from None
            raise

    async def end_earlier_steps(self) -> None:
        """Rule 14: make sure that no statement of a cancelled step has its effect from now on."""
        async for _ in Polling():
            if await self.link.ask(_END_EARLIER_STEPS) == [["0"]]:
                return

    async def end_hindering_queries(self) -> None:
        """End the queries for which the replay waits. It would do so for 30 s by default."""
        await self.link.ask(_END_HINDERING_QUERIES)

    async def wake_replay(self) -> None:
        """Make a replay that is out of WAL look again at once."""
        await self.link.ask("select pg_reload_conf()")

    async def configure(
        self, state: State, *, source: str | None = None, demand: str | None = None
    ) -> None:
        """Store the source and the demand for acknowledgements, and wait until they are in use."""
        settings = {} if source is None else self._changes_for(source, state)
        if demand not in (None, state.demand):
            settings["synchronous_standby_names"] = demand
        if settings:
            await self._alter(settings)

    def _changes_for(self, source: str, state: State) -> dict[str, str | None]:
        settings: dict[str, str | None] = {}
        # A replay that keeps asking a slow archive would never be seen at rest.
        must_rest = state.has_archive and state.is_standby and not source
        if must_rest != (state.retry_interval == _RARELY):
            settings["wal_retrieve_retry_interval"] = _RARELY if must_rest else None
        # The file may differ from what is in use, if a step was cancelled before its reload.
        if source != state.source or self.folder.setting("primary_conninfo") != source:
            self.sources.keep_name(state.source)
            settings["primary_conninfo"] = source
        return settings

    async def disconnect(self) -> State:
        """Leave the source, also for the time after a restart."""
        await self.end_earlier_steps()
        await self.configure(await self.state(), source="")
        async for _ in Polling():
            if not (state := await self.state()).receiver:
                break
            self.server.send(signal.SIGTERM, state.receiver)
        return state

    async def come_to_rest(self) -> State:
        """Rule 14: leave the source, and replay all that has come from it."""
        await self.disconnect()
        # The server takes a new connection only after it has told all its processes to reload.
        self.link.close()
        woken_at, give_up_at = -1, 0.0
        async for _ in Polling():
            state = await self.state()
            if not state.is_at_rest:
                await self._hurry(state)
            elif state.replayed == state.position:
                break
            elif state.replayed != woken_at:  # the end of its source has interrupted the replay
                await self.wake_replay()
                woken_at, give_up_at = state.replayed, trio.current_time() + _PARTIAL_RECORD_S
            elif trio.current_time() > give_up_at:
                break
        return state

    async def _hurry(self, state: State) -> None:
        if not state.is_standby:
            raise StepError("PostgreSQL is a primary without a term: restart its sidecar")
        if state.receiver:
            self.server.send(signal.SIGTERM, state.receiver)
        if state.replay_wait == "RecoveryPause":
            await self.link.ask("select pg_wal_replay_resume()")
        await self.end_hindering_queries()

    async def _alter(self, settings: Mapping[str, str | None]) -> None:
        await self.end_earlier_steps()
        for name, value in settings.items():
            change = f"reset {name}" if value is None else f"set {name} = {quote(value)}"
            await self.link.ask(f"alter system {change}")
        await self.link.ask("select pg_reload_conf()")
        for name, value in settings.items():
            with trio.move_on_after(_RELOAD_S) as limit:
                async for _ in Polling():
                    if value is None or await self.link.ask(f"show {name}") == [[value]]:
                        break
            if limit.cancelled_caught:
                raise StepError(
                    f"PostgreSQL has not taken its new {name}. Remove it from the server's command"
                    " line, or mend the errors that pg_file_settings shows"
                )
