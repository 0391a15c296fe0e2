"""A FastAPI handler under a lock, with one client for the application's lifespan.

Output:
    {'shipped': 1}
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from fastapi import FastAPI
from fastapi.testclient import TestClient

from coord import client


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with client.asyncio.connect() as app.state.zk:
        yield


app = FastAPI(lifespan=lifespan)


@app.post("/orders/{number}")
async def ship(number: str) -> dict[str, int]:
    zk = app.state.zk
    async with asyncio.timeout(5), zk.lock(f"/locks/orders/{number}", timeout=3):
        return {"shipped": await zk.counter("/shipped").add(1)}


with TestClient(app) as browser:
    print(browser.post("/orders/7").json())
