"""The Celery job that ships the paid orders, in one worker at a time."""

import os
import time
from contextlib import ExitStack
from json import JSONDecodeError

from celery import Celery, signals
from kombu.transport import filesystem

import database
from coord import client
from settings import config, label, zk

BROKER = os.environ.get("CELERY_BROKER_URL", "filesystem://")
app = Celery("shop", broker=BROKER)
if BROKER == "filesystem://":  # the messages are files in the folder `queue`
    os.makedirs("queue", exist_ok=True)
    folders = ["data_folder_in", "data_folder_out", "control_folder"]
    app.conf.broker_transport_options = dict.fromkeys(folders, "queue")
    app.conf.worker_enable_remote_control = False
    # This broker can hand out a half-written message. Let Celery drop it instead of exiting.
    filesystem.Transport.connection_errors += (JSONDecodeError,)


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
