"""Elects the primary of a running service, such as a database. It uses only the public client.

One *sidecar* runs beside each *copy* of the service, and drives it through shell lines, the
*hooks*. Read `rules/` first: it makes every decision, and the other modules only carry them out.

    rules/      what a sidecar does next; no I/O, no clock
    znodes      how the sidecars' shared state is stored below PATH
    hooks       runs one shell line, and kills it if it hangs
    sidecar     `coord failover run`: connects the rules to the znodes and the hooks
    operations  `coord failover status`, `switch` and `forget`
"""
