"""What a server tells of itself. No statement here writes WAL."""

import json
import re
from contextlib import closing
from typing import Final

from coord.base.frozen import frozen
from coord.programs.failover.driver import StepError
from coord.programs.failover.postgres.link import Link, Words
from coord.programs.failover.rules.lineage import Lineage, Mark, Timeline

TIMELINE: Final = "('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int"
"""A primary's timeline."""
MARKS: Final = """(
    select split_part(roname, '/', 2)::numeric as token, split_part(roname, '/', 3)::int as timeline
    from pg_replication_origin where roname ~ '^coord/[0-9]+/[0-9]+$') marks"""
"""Rule 12: a mark is a replication origin. They belong to no database, and no dump has them."""
_POSITION: Final = """case when pg_is_in_recovery() then pg_last_wal_replay_lsn()
    else pg_current_wal_flush_lsn() end - '0/0'"""
# The first statement tells whether the replay rests, so the second sees all that it has replayed.
_STATE: Final = f"""
select json_build_object(
    'source', current_setting('primary_conninfo'),
    'receiver', max(pid) filter (where backend_type = 'walreceiver'),
    'is_receiver_steady', coalesce(max(backend_start) filter (where backend_type = 'walreceiver')
        < now() - interval '0.25 s', false),
    'replay_wait', coalesce(max(wait_event) filter (where backend_type = 'startup'), ''))
from pg_stat_get_activity(null);
select json_build_object(
    'is_standby', pg_is_in_recovery(),
    'started', pg_postmaster_start_time(),
    'replayed', {_POSITION},
    'received', pg_last_wal_receive_lsn() - '0/0',
    'mark', (select coalesce(max(token), 0) from {MARKS}),
    'streamed_timeline', (select received_tli from pg_stat_wal_receiver where status = 'streaming'),
    'demand', current_setting('synchronous_standby_names'),
    'acknowledged', (select max(flush_lsn) - '0/0' from pg_stat_get_wal_senders()
        where sync_priority > 0 and state = 'streaming'),
    'has_archive', current_setting('restore_command') <> '',
    'retry_interval', current_setting('wal_retrieve_retry_interval'),
    'takes_new_timelines', current_setting('recovery_target_timeline') = 'latest')
"""


@frozen(kw_only=True)
class State:
    """A server at one moment."""

    is_standby: bool
    started: str
    """When the server was started."""
    replayed: int
    """What a standby has replayed, or a primary has flushed."""
    received: int | None
    """None if it has not asked a source for WAL since its start."""
    mark: int
    """The token of its newest mark; 0 without any."""
    source: str
    """`primary_conninfo`. A user's own may hold a password."""
    receiver: int | None
    """The pid of the process that receives WAL."""
    is_receiver_steady: bool
    """A receiver that asks for WAL that is gone also says that it streams, for a moment."""
    streamed_timeline: int | None
    """None unless WAL is streamed to it."""
    replay_wait: str
    """The event for which its replay waits, or ""."""
    demand: str
    """`synchronous_standby_names`."""
    acknowledged: int | None
    """The greatest position of a standby that meets the demand."""
    has_archive: bool
    retry_interval: str
    takes_new_timelines: bool
    """Otherwise its replay may end before WAL that it has acknowledged."""

    @property
    def position(self) -> int:
        """What it has, or will have once its replay ends. It may be too low after a restart."""
        return max(self.replayed, self.received or 0) if self.is_standby else self.replayed

    @property
    def has_source(self) -> bool:
        """Whether it may receive WAL. The receiver of a diverged standby outlives its setting."""
        return bool(self.source) or self.receiver is not None

    @property
    def is_out_of_wal(self) -> bool:
        """Whether its replay has found no more WAL, and pauses before it looks again."""
        return self.replay_wait == "RecoveryRetrieveRetryInterval"

    @property
    def is_at_rest(self) -> bool:
        """Whether it has no source, and its replay has ended."""
        return not self.has_source and self.is_out_of_wal


async def state_of(link: Link) -> State:
    """Read a server's state."""
    [first], [second] = await link.ask(_STATE)
    return State(**json.loads(first), **json.loads(second))


async def lineage_of_primary(name: str, login: Words) -> Lineage:
    """Read a primary's lineage. Raises StepError if the server is a standby."""
    with closing(Link(name, login)) as link:
        [[timeline]] = await link.ask(
            f"select case when not pg_is_in_recovery() then {TIMELINE} end"
        )
        if not timeline:
            raise StepError(f"{name} is a standby itself")
        return await _lineage(link, int(timeline))


async def lineage_of_standby(name: str, login: Words) -> Lineage:
    """Read a standby's lineage. Only a connection for replication can ask for its timeline."""
    with closing(Link(name, {**login, "replication": "database"})) as link:
        while True:
            [[_, timeline, *_]] = await link.ask("IDENTIFY_SYSTEM")
            lineage = await _lineage(link, int(timeline))
            [[_, afterwards, *_]] = await link.ask("IDENTIFY_SYSTEM")
            if afterwards == timeline:
                return lineage


async def _lineage(link: Link, timeline: int) -> Lineage:
    file = f"pg_wal/{timeline:08X}.history"
    *marks, [position, system, history] = await link.ask(
        f"""select token, timeline from {MARKS};
        select {_POSITION}, system_identifier, {f"pg_read_file('{file}')" if timeline > 1 else "''"}
        from pg_control_system()"""
    )
    return Lineage(
        marks=frozenset(Mark(*map(int, each)) for each in marks),
        history=history_in(history, timeline),
        position=int(position),
        system=int(system),
    )


def history_in(text: str, timeline: int) -> tuple[Timeline, ...]:
    """Decode a timeline's history file, which has each earlier timeline with its end."""
    lines = re.findall(r"^\s*(\d+)\s+([0-9A-F]+/[0-9A-F]+)", text, re.MULTILINE)
    numbers = [*(int(number) for number, _ in lines), timeline]
    begins = [0, *(position_in(end) for _, end in lines)]
    return tuple(map(Timeline, numbers, begins, strict=True))


def position_in(lsn: str) -> int:
    """Decode a position such as 1/6B374D8."""
    high, _, low = lsn.partition("/")
    return int(high, 16) << 32 | int(low, 16)
