"""Carries a state over into a new ensemble, after a restore or the loss of a quorum.

Clients, and the systems that they talked to, may have seen later changes than this state has.

1. All sessions end as if they had expired, so clients learn that their locks are lost. The key that
   derives session passwords changes, because session ids are used again.
2. The zxid jumps to the time of day in microseconds. No ensemble makes a million writes a second,
   so that exceeds every zxid given before, even by an ensemble that this state knows nothing of,
   such as an earlier restore of the same backup. Clients that saw newer zxids can connect, and
   fencing tokens never fall. If the time is unusable, the zxid jumps to the next multiple of 2^40.
   If the state's zxids ran ahead of the clock, as ZooKeeper's do after an export, they stay ahead:
   the zxid jumps to the time plus a multiple of 2^40, which depends on the state alone.
3. The record of each replica's last applied write, which filters duplicates, is cleared. No replica
   resends a write of the old ensemble.
4. Each held reservation keeps its lock taken for its full TTL. Its holder cannot renew it, and
   writes that are conditional on it fail.
"""

from collections.abc import Callable
from typing import Final

from coord.base import jute
from coord.core.consensus.configuration import Configuration
from coord.core.operations import quotas, reservations
from coord.core.operations.context import Context
from coord.core.operations.ensemble import configuration_text
from coord.core.operations.sessions import end, sweep
from coord.core.operations.slices import UNBOUNDED
from coord.core.state import genesis
from coord.core.state.genesis import Settings
from coord.core.state.recent_changes import RecentChanges
from coord.core.state.sessions import SessionTable
from coord.core.state.store import Store, Table
from coord.core.state.tree import DataTree

ZXIDS_APART: Final = 1 << 40
"""The size of a jump without the clock: a year of 30,000 writes a second."""
TIME_US_MAX: Final = 1 << 53
"""The year 2255. A greater zxid would be rounded by programs that read JSON numbers as floats."""
LEAD_US: Final = range(60_000_000, 200 * 86_400_000_000)
"""How far zxids may be ahead of the last write's time. Less comes from a restore on a host whose
clock differed a little, and more from a wrong clock at that write."""
TIME_MS_MIN: Final = 1_200_000_000_000
"""The year 2008. A write with an earlier time had a clock that was not set."""
STAYS_AHEAD: Final = (
    "this state's zxids run ahead of the clock, as after an export, so the new ones do too. From"
    " now on, restore only this state or the new ensemble's newest backup: with others, fencing"
    " tokens may fall"
)
_REMEDY: Final = (
    "New fencing tokens may repeat those given since an earlier restore, rescue or export. If there"
    " was one and this host's clock is wrong, set the clock and restore or rescue again before"
    " clients take locks"
)


def refound(
    store: Store, configuration: Configuration, time_us: int, warn: Callable[[str], None]
) -> int:
    """Convert the state for the new configuration; return the last zxid.

    `warn` gets a sentence if the time of day `time_us` looks wrong.
    """
    tree = DataTree(store)
    sessions = SessionTable(tree)
    settings = jute.decode_all(Settings, configuration.settings)
    context = Context(tree, sessions, settings, UNBOUNDED, RecentChanges(tree.zxid, 0))
    if _ahead_by(tree, time_us):
        warn(STAYS_AHEAD)
    tree.zxid = first_zxid(tree, time_us, lambda doubt: warn(f"{doubt}. {_REMEDY}"))
    tree.time_ms = time_us // 1000
    for session in sorted(sessions.attachments):
        tree.zxid += 1
        end(context, session)
    while sessions.ending:
        tree.zxid += 1
        sweep(context, 0, [min(sessions.ending)])
    reservations.carry_over(context)
    for key, _value in list(store.rows(Table.ORIGINS)):
        tree.delete_row(Table.ORIGINS, key)
    tree.zxid += 1
    genesis.put_settings(tree, settings)
    text = configuration_text(configuration, tree.zxid, settings)
    genesis.put_configuration(tree, text)
    quotas.count_all(context)
    tree.save()
    return tree.zxid


def first_zxid(tree: DataTree, time_us: int, doubt: Callable[[str], None]) -> int:
    """Apply rule 2. `doubt` is told what looks wrong with `time_us`, but not what to do."""
    early_ms = tree.time_ms - time_us // 1000
    doubts = []
    if early_ms > 0:
        doubts.append(f"is {early_ms / 1000:,.3f} s before the last write of this state")
    zxid = time_us + _ahead_by(tree, time_us)
    if zxid <= tree.zxid or time_us > TIME_US_MAX:
        zxid = (tree.zxid // ZXIDS_APART + 1) * ZXIDS_APART
        flaw = "exceeds 2^53" if time_us > TIME_US_MAX else "is not above the state's last zxid"
        doubts.append(f"in microseconds {flaw}, so zxids jump from 0x{tree.zxid:x} to 0x{zxid:x}")
    if doubts:
        doubt(f"the time on this host's clock {', and '.join(doubts)}")
    return zxid


def _ahead_by(tree: DataTree, time_us: int) -> int:
    """Return how far the new zxids must be ahead of the clock; 0 for most states."""
    if tree.time_ms < TIME_MS_MIN or time_us > TIME_US_MAX:
        return 0
    lead = tree.zxid - tree.time_ms * 1000
    is_ahead = lead in LEAD_US or (lead >= LEAD_US.stop and tree.zxid >= time_us)
    ahead = (lead // ZXIDS_APART + 1) * ZXIDS_APART
    return ahead if is_ahead and time_us + ahead > tree.zxid else 0
