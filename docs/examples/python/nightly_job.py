"""A job that every host starts, and that one host does for each day.

Output:
    written by this host
"""

import sqlite3

from coord import client

SAVE = """
INSERT INTO reports VALUES (?, ?, ?) ON CONFLICT (day) DO UPDATE
SET total = excluded.total, token = excluded.token WHERE reports.token <= excluded.token
"""


def report(database: sqlite3.Connection, day: str, token: int) -> None:
    if not database.execute(SAVE, (day, 42, token)).rowcount:
        raise RuntimeError(f"another host has written the report of {day} since")
    database.commit()  # before the day is marked as done


database = sqlite3.connect(":memory:")  # for this example; yours is one for all hosts
database.execute("CREATE TABLE reports (day TEXT PRIMARY KEY, total INTEGER, token BIGINT)")
day = "2031-05-17"
with client.blocking.connect() as zk:
    with zk.lock("/jobs/report") as held:
        if zk.exists(f"/done/report/{day}") is None:
            report(database, day, held.token)
            held.client.create(f"/done/report/{day}", makepath=True)  # only while the lock is held
            print("written by this host")
database.close()
