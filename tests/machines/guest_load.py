"""A load for the replica in the virtual machine. The argument is `locks`, `tree` or `writes`."""

import sys
from contextlib import suppress

import trio

from coord import client

PATIENCE_S = 40
"""The session and connect timeout. An emulated guest on a busy host stalls for seconds."""


async def take_locks(zk: client.Client, path: str) -> None:
    while True:
        async with zk.lock(path) as held:
            print(held.token, flush=True)


async def locks(zk: client.Client) -> None:
    async with trio.open_nursery() as nursery:
        for number in range(4):
            nursery.start_soon(take_locks, zk, f"/shop/busy-{number}")


async def tree(zk: client.Client) -> None:
    """Add 150 MB to the tree, below two new parent znodes, whose paths are printed."""
    for _ in range(2):
        folder = await zk.create("/shop/part-", sequence=True)
        print(folder)
        for number in range(150):
            await zk.create(f"{folder}/{number}", bytes(500_000))


async def writes(zk: client.Client) -> None:
    """Create sequential znodes until killed, and print the name of each acknowledged one."""
    while True:
        with suppress(client.ZooKeeperError):
            try:
                path = await zk.create("/shop/write-", sequence=True)
                print(path.removeprefix("/shop/"), flush=True)
            except client.QuotaExceeded:
                await zk.delete("/shop/" + "x" * 200_000)  # a delete still takes room in the log
        await trio.sleep(0.1)


async def main(work: str) -> None:
    async with client.connect(session_timeout=PATIENCE_S, connect_timeout=PATIENCE_S) as zk:
        await {"locks": locks, "tree": tree, "writes": writes}[work](zk)


if __name__ == "__main__":
    trio.run(main, sys.argv[1])
