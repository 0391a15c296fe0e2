"""Check that a busy application survives one fault after another.

    python -m benchmarks drill
    python -m benchmarks drill --rows follower-hung all-hung --installation /opt/coord

A row of the table tests one kind of fault; the row `none` has no fault. Each row gets three new
replicas on the files of `coord init --secure`, each with its own disk and network card. Clients for
Trio, asyncio and threads use them, beside kazoo, a gateway, `coord elect`, `coord backup --follow`
and an operator's commands. Most clients begin at the sick replica, the one that the fault hits.

--installation names a virtual environment with `coord[server]`. Its servers, commands and client
library then run instead of this checkout's. --patience multiplies the table's limits, the
application's session timeouts, and the times of reservations and faults, for a busy machine. It
also allows the alerts that such a machine raises by itself.

The table shows the longest waits in seconds, the exit status of `coord status` during the fault,
and the alerts that fire if the fault lasts. The drill needs Linux, root, `ip`, `nft` and
`promtool`, and takes about 15 minutes. If a row fails, its logs are kept, and the exit status is 1.

The rows in which a replica loses 15% of its packets depend on chance: the leader's fails about once
in 8 runs, and the follower's once in 15.
"""

from collections.abc import Sequence


def main(arguments: Sequence[str]) -> int:
    """Run the drill."""
    # Imported late: the installation under test imports `programs` through this package, and lacks
    # the dependencies of the tests.
    from benchmarks.drill import table

    return table.main(__doc__, arguments)
