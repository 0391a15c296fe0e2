"""Sharded workers that mark orders as shipped, and fence each transaction in PostgreSQL.

Install `psycopg[binary,pool]`. Create the table of orders.sql, and the table `fences` and the
function `fence` of docs/guide/locks.md. Start `WORKER_NAME=a python3 shipping.py`, and further
workers with other names. Add orders with `python3 shipping.py alice bob`.
"""

import logging
import os
import signal
import sys
import threading

import psycopg
from psycopg_pool import ConnectionPool

from coord import client

SHARDS = 64
SHIP = """
UPDATE orders SET shipped = shipped + 1
WHERE id IN (SELECT id FROM orders WHERE shard = %s AND shipped = 0 ORDER BY id LIMIT 100)
"""

# psycopg finds the database by PGHOST, PGUSER and the like. The shards share the pool: with a
# connection each, the last live worker would need 64. The wait for a connection must end within
# `grace`, which is 10 s, or a worker without its database would delay the hand-over.
pool = ConnectionPool(min_size=1, max_size=8, timeout=5, reconnect_timeout=5, open=False)


def add_order(customer: str) -> None:
    with pool.connection() as database:
        shard = client.shard_of(customer, SHARDS)
        database.execute("INSERT INTO orders (customer, shard) VALUES (%s, %s)", [customer, shard])


def work(shard: client.blocking.Shard) -> None:
    while not shard.stopping:
        with pool.connection() as database:  # one transaction, committed at the end of the block
            database.execute("SELECT fence(%s, %s)", [shard.path, shard.token])
            shipped = database.execute(SHIP, [shard.name]).rowcount  # your statements go here
        if not shipped:
            shard.wait_stopping(1)


def check_database() -> None:
    with psycopg.connect(connect_timeout=3, tcp_user_timeout=3000) as database:  # not the pool's
        database.execute("SELECT 1")


def run_worker() -> None:
    stop = threading.Event()
    for each in (signal.SIGTERM, signal.SIGINT):
        signal.signal(each, lambda *_: stop.set())
    name = os.environ.get("WORKER_NAME")  # a random one if it is not set
    with client.blocking.connect(wait=False) as zk:  # finds the servers by COORD_HOSTS
        zk.run_shards("/workers/shipping", SHARDS, work, name=name, check=check_database, stop=stop)


if __name__ == "__main__":
    logging.basicConfig()
    with pool:
        if customers := sys.argv[1:]:
            for name in customers:
                add_order(name)
        else:
            run_worker()
