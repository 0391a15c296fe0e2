"""Rules of nftables that last for a block. Use them only in a network namespace of your own."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from uuid import uuid4


@contextmanager
def filtered(rule: str) -> Iterator[None]:
    """During a block, apply the nftables rule `MATCH => VERDICT` to incoming TCP, except resets."""
    table = f"inet t{uuid4().hex}"
    match, _, verdict = rule.partition(" => ")
    nft(f"add table {table}")
    nft(f"add chain {table} c {{ type filter hook input priority 0; }}")
    nft(f"add rule {table} c {match} tcp flags & rst == 0 {verdict}")
    try:
        yield
    finally:
        nft(f"delete table {table}")


def nft(command: str) -> None:
    subprocess.run(["nft", command], check=True)
