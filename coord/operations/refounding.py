"""Carries a state over into a new ensemble, after a restore or the loss of a quorum.

Clients, and the systems that they talked to, may have seen later changes than this state has.

1. All sessions end as if they had expired, so clients learn that their locks are lost. The key that
   derives session passwords changes, because session ids are used again.
2. The zxid jumps above any that the old ensemble can have given. Clients that saw newer zxids can
   connect, and fencing tokens never fall.
3. The record of each replica's last applied write, which filters duplicates, is cleared. No replica
   resends a write of the old ensemble.
4. Each held reservation keeps its lock taken for its full TTL. Its holder cannot renew it, and
   writes that are conditional on it fail.
"""

from typing import Final

from coord import jute
from coord.consensus.configuration import Configuration
from coord.operations import quotas, reservations
from coord.operations.context import Context
from coord.operations.ensemble import configuration_text
from coord.operations.sessions import end, sweep
from coord.operations.slices import UNBOUNDED
from coord.state import genesis
from coord.state.genesis import Settings
from coord.state.recent_changes import RecentChanges
from coord.state.sessions import SessionTable
from coord.state.store import Store, Table
from coord.state.tree import DataTree

ZXIDS_APART: Final = 1 << 40
"""The size of the jump: a year of 30,000 writes a second."""


def refound(store: Store, configuration: Configuration, time_ms: int) -> int:
    """Convert the state for the new configuration; return the last zxid."""
    tree = DataTree(store)
    sessions = SessionTable(tree)
    settings = jute.decode_all(Settings, configuration.settings)
    context = Context(tree, sessions, settings, UNBOUNDED, RecentChanges(tree.zxid, 0))
    tree.zxid = (tree.zxid // ZXIDS_APART + 1) * ZXIDS_APART
    tree.time_ms = time_ms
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
