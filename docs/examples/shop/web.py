"""The shop's HTTP interface."""

from collections.abc import AsyncIterator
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


@app.get("/orders/{number}")
def show_order(number: int) -> dict[str, int | str]:
    order = database.find(number)
    if order is None:
        raise HTTPException(404, "there is no such order")
    return order


@app.put("/orders/{number}")
def place_order(number: int) -> dict[str, int | str]:
    price = config.current.price
    try:
        with zk.lock(f"/shop/locks/orders/{number}", label(), timeout=3) as held:
            if database.find(number) is None:
                held.check()
                print(f"charging {price} for order {number}", flush=True)  # your payment goes here
                database.add(number, price)
    except (client.TimedOut, client.LockLost) as error:
        raise HTTPException(503, "please try again") from error
    return show_order(number)
