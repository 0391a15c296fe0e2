"""The Celery job that ships the paid orders, in one worker at a time."""

import time
from contextlib import ExitStack

from celery import Celery, signals

import celeryconfig
import database
from coord import client
from settings import config, label, zk

app = Celery("shop", config_source=celeryconfig)


@signals.worker_init.connect
def wait_for_settings(**_: object) -> None:
    try:
        config.ready()  # in Celery's main process, before it forks the workers
    except Exception as error:  # Celery would only log it, and then take jobs
        raise SystemExit(f"cannot read the shop's settings: {error!r}") from error


@app.task
def ship_orders() -> str:
    settings = config.current
    with ExitStack() as stack:
        try:
            held = stack.enter_context(zk.lock("/shop/locks/shipping", label(), timeout=0))
        except client.Taken:
            return "skipped"
        numbers = database.unshipped(held.token)
        for number in numbers:
            held.check()  # raises if the lock is lost
            print(f"packing order {number}")
            time.sleep(settings.packing_time.total_seconds())  # your work goes here
            database.mark_shipped(number, held.token)
    return f"shipped {len(numbers)}"
