"""The shop's HTTP interface."""

import asyncio
import time
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager

from fastapi import FastAPI, HTTPException

import database
from coord import client
from scheduler import scheduling
from settings import config, label, zk


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    config.ready(timeout=30)  # it may block the loop, because no request is served yet
    async with scheduling():
        yield


app = FastAPI(lifespan=lifespan)
order_threads = ThreadPoolExecutor(40)


@app.get("/orders/{number}")
def show_order(number: int) -> dict[str, int | str]:
    order = database.find(number)
    if order is None:
        raise HTTPException(404, "there is no such order")
    return order


@app.put("/orders/{number}")
async def place_order(number: int) -> dict[str, int | str]:
    deadline = time.monotonic() + 8  # for getting both a thread and the lock
    return await asyncio.wrap_future(order_threads.submit(charge, number, deadline))


def charge(number: int, deadline: float) -> dict[str, int | str]:
    timeout = deadline - time.monotonic()
    if timeout <= 0:  # the lock would still try once, which takes 10 s in an outage
        raise HTTPException(503, "please try again")
    price = config.current.price
    try:
        with zk.lock(f"/shop/locks/orders/{number}", label(), timeout=timeout) as held:
            if database.find(number) is None:
                held.check()
                print(f"charging {price} for order {number}", flush=True)  # your payment goes here
                database.add(number, price)
    except (client.TimedOut, client.LockLost) as error:
        raise HTTPException(503, "please try again") from error
    return show_order(number)
