"""Writes ten thousand keys.

`put_many` is not a transaction. If a write fails, it continues with the others, and finally raises
`NotAllPut` with all failures.

Output:
    5,000 of 10,000
    10,000 of 10,000
"""

from coord import client


def show(done: int, total: int) -> None:
    if done % 5000 == 0:
        print(f"{done:,} of {total:,}")


with client.blocking.connect() as zk:
    zk.put_many({f"/prices/{n % 100}/{n}": b"%d" % n for n in range(10_000)}, progress=show)
    zk.delete("/prices", recursive=True)
