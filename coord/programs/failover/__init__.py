"""Elects the primary of a running service, such as a database. It uses only the public client.

One *sidecar* runs beside each *copy* of the service, and drives it through a *driver*.
Read `rules/` first: it makes every decision, and the other modules only carry them out.

    rules/      what a sidecar does next; no I/O, no clock
    znodes      how the sidecars' shared state is stored below PATH
    driver      the steps that a driver carries out
    hooks       the driver that runs the operator's shell lines
    redis/      the driver for Redis
    sidecar     connects the rules to the znodes and a driver
    operations  `coord failover status`, `switch` and `forget`
"""
