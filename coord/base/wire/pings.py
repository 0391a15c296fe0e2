"""How a client asks whether the reply to its ping is as good a proof as the reply to a sync.

A sync shows a holder that its session lives, and that it has missed no deletion of its znode. But a
sync waits for the disks, and behind the client's own writes. So the client puts `QUESTION` into the
body of a ping. ZooKeeper and older replicas ignore that body, and their reply has none. A replica
answers `PROOF` if all of this is true, and otherwise `NO_PROOF`:

1. It has a lease, as for every ping. So the session lives (`coord.core.replica.session_expiry`).
2. The ensemble is at `PING_PROOFS_LEVEL`. The leader of an older release may break that promise.
3. It has applied all that was committed a second ago (rule 8 of `coord.core.replica.lag`).
4. The reply overtakes no event of this connection.
5. No other session has deleted an ephemeral znode of this one within the session's timeout. The
   holder may watch only the parent, and its next read may wait behind its own slow write.
"""

from typing import Final

QUESTION: Final = b"proof?"
PROOF: Final = b"\1"
NO_PROOF: Final = b"\0"
