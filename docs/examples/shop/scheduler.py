"""Elects one of all web workers, which sends the job to Celery at intervals."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from coord import client
from settings import config, label
from tasks import ship_orders


async def send_jobs(term: client.asyncio.Term) -> None:
    while True:
        await asyncio.to_thread(ship_orders.apply_async, expires=60)
        await asyncio.sleep(config.current.ship_every.total_seconds())


@asynccontextmanager
async def scheduling() -> AsyncIterator[None]:
    """Stand for election in the background while the block runs."""
    async with client.asyncio.connect(wait=False) as zk, asyncio.TaskGroup() as group:
        candidate = group.create_task(
            zk.run_leader("/shop/scheduler", send_jobs, label(), restart=client.Backoff())
        )
        yield
        candidate.cancel()
