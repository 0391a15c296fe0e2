"""A state goes on in another ensemble: restored from a backup, or rescued from a lost quorum.

Clients, and whatever they told others, may know of later changes than this state does. So:

1. No session goes on. Who held a lock learns that it is lost, and ephemeral znodes go, as after the
   expiry of their sessions. The key of the passwords is another one, for ids are given again.
2. zxids go on far above all that the ensemble before can have given: a client that has seen newer
   ones is let in again, and fencing tokens never fall.
3. The numbers of writes begin anew: nobody sends again what the ensemble before took.
"""

from typing import Final

from coord import jute
from coord.consensus.configuration import Configuration
from coord.operations import quotas
from coord.operations.context import Context
from coord.operations.ensemble import configuration_text
from coord.operations.sessions import end, sweep
from coord.operations.slices import UNBOUNDED
from coord.state import genesis
from coord.state.genesis import Settings
from coord.state.sessions import SessionTable
from coord.state.store import Store, Table
from coord.state.tree import DataTree

ZXIDS_APART: Final = 1 << 40
"""Between the beginnings of two ensembles that share a past: a year of 30,000 writes a second."""


def refound(store: Store, configuration: Configuration, time_ms: int) -> int:
    """Make a state that of a new ensemble, of this configuration; return the last zxid."""
    tree = DataTree(store)
    sessions, settings = SessionTable(tree), jute.decode_all(Settings, configuration.settings)
    context = Context(tree, sessions, settings, UNBOUNDED)
    tree.zxid = (tree.zxid // ZXIDS_APART + 1) * ZXIDS_APART
    tree.time_ms = time_ms
    for session in sorted(sessions):
        tree.zxid += 1
        end(context, session)
    while sessions.ending:
        tree.zxid += 1
        sweep(context, 0, [min(sessions.ending)])
    for key, _value in list(store.rows(Table.ORIGINS)):
        tree.delete_row(Table.ORIGINS, key)
    tree.zxid += 1
    genesis.put_settings(tree, settings)
    text = configuration_text(configuration, tree.zxid, settings)
    genesis.put_configuration(tree, text)
    quotas.count_all(context)
    tree.save()
    return tree.zxid
