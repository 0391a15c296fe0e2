"""A replica's status with mostly distinct figures, so that tests notice if two are swapped."""

import json

import pytest

from coord.core.replica.measurements import DiskUse, ProcessStats
from coord.core.status.admin_pages import SYNONYMS, page
from coord.core.status.four_letter_words import answer
from coord.core.status.status import ServerFacts, Status
from tests.console.steps import ended
from tests.replica.ensemble import ServedEnsemble

FACTS = ServerFacts(
    settings=(("clientPort", "2181"), ("dataDir", "/d"), ("quorums", "")),
    environment=(("coord.commit", "abc"),),
)


def told(word, status):
    text = answer(word, status)
    return (text if isinstance(text, bytes) else b"".join(ended(text))).decode()


def command(name, status):
    fields = json.loads(page(f"/commands/{name}", status).body)
    assert (fields.pop("command"), fields.pop("error")) == (SYNONYMS.get(name, name), None)
    return fields


@pytest.fixture(scope="module")
def status():
    """The status of a single replica with two clients, with made-up values for its figures."""
    ensemble = ServedEnsemble.led(1)
    owner, watcher = ensemble.client(1), ensemble.client(1)
    owner.create("/e", b"data", flags=1)
    owner.create("/f", flags=1)
    ensemble.run(100)
    for client, path in ((owner, "/x"), (watcher, "/x"), (watcher, "/y"), (watcher, "/z")):
        client.exists(path, watch=True)
    replica = ensemble[1].replica
    replica.clients.latency.restart()
    for took_ms in (3, 4, 9, 9):
        replica.clients.latency.add(took_ms)
    replica.measurements.disk_use = lambda: DiskUse(tree_bytes=31, log_bytes=32)
    replica.measurements.process = lambda: ProcessStats(1.5, 41, 42, 43, 44.0)
    replica.measurements.digests.append((26, 99))
    for number, client in enumerate((owner, watcher), 1):
        each = client.connection
        each.address, each.timeout_ms, each.last_operation = f"h:{number}", 4000 * number, number
        each.received_count, each.sent_count = 50 + number, 60 + number
    made = Status(replica, FACTS)
    made.connections = owner.connection, watcher.connection
    made.received, made.sent, made.outstanding, made.zxid = 21, 22, 23, 24
    made.node_count, made.uptime_ms, made.data_bytes, made.session_count = 25, 27, 28, 29
    return made
