"""The orders. SQLite stands in for a database that all your hosts can reach."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager

SCHEMA = """
CREATE TABLE IF NOT EXISTS orders (number INTEGER PRIMARY KEY, price INTEGER, state TEXT);
CREATE TABLE IF NOT EXISTS fences (name TEXT PRIMARY KEY, token INTEGER);
"""
FENCE = """
INSERT INTO fences VALUES ('shipping', :token)
ON CONFLICT (name) DO UPDATE SET token = :token WHERE token <= :token
"""


@contextmanager
def transaction() -> Iterator[sqlite3.Connection]:
    with closing(sqlite3.connect("shop.db", timeout=30)) as db, db:
        db.row_factory = sqlite3.Row
        db.executescript(SCHEMA)
        yield db


def add(number: int, price: int) -> None:
    with transaction() as db:
        db.execute("INSERT INTO orders VALUES (?, ?, 'paid')", [number, price])


def find(number: int) -> dict[str, int | str] | None:
    with transaction() as db:
        row = db.execute("SELECT * FROM orders WHERE number = ?", [number]).fetchone()
        return dict(row) if row else None


@contextmanager
def fenced_transaction(token: int) -> Iterator[sqlite3.Connection]:
    with transaction() as db:
        if db.execute(FENCE, {"token": token}).rowcount == 0:
            raise RuntimeError(f"the token {token} is stale: the lock has a later holder")
        yield db


def unshipped(token: int) -> list[int]:
    with fenced_transaction(token) as db:
        return [row["number"] for row in db.execute("SELECT * FROM orders WHERE state = 'paid'")]


def mark_shipped(number: int, token: int) -> None:
    with fenced_transaction(token) as db:
        db.execute("UPDATE orders SET state = 'shipped' WHERE number = ?", [number])
