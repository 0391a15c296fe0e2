"""Celery's broker. Without CELERY_BROKER_URL, the messages are files in the folder `queue`."""

import os
from json import JSONDecodeError

from kombu.transport import filesystem

broker_url = os.environ.get("CELERY_BROKER_URL", "filesystem://")
if broker_url == "filesystem://":
    os.makedirs("queue", exist_ok=True)
    folders = ["data_folder_in", "data_folder_out", "control_folder"]
    broker_transport_options = dict.fromkeys(folders, "queue")
    worker_enable_remote_control = False
    # This broker can hand out a half-written message. Let Celery drop it instead of exiting.
    filesystem.Transport.connection_errors += (JSONDecodeError,)
