"""The admin commands answer with ZooKeeper's JSON fields."""

import json

import pytest

from coord.core.status import admin_pages
from coord.core.status.admin_pages import COMMANDS, SYNONYMS, page
from coord.core.status.four_letter_words import NOT_SERVING, SLICED, WORDS
from coord.core.status.metrics import FULL_VERSION
from coord.core.status.status import Status
from tests.replica.ensemble import ServedEnsemble
from tests.status.figures import command, status, told

__all__ = ["status"]


CLIENTS = [
    {
        "remote_socket_address": f"h:{n}",
        "outstanding_requests": 0,
        "packets_received": 50 + n,
        "packets_sent": 60 + n,
        "session_id": f"0x{n}",
        "session_timeout": 4000 * n,
        "last_operation": n,
    }
    for n in (1, 2)
]
SERVER_STATS = {
    "version": FULL_VERSION,
    "read_only": False,
    "node_count": 25,
    "server_stats": {
        "packets_sent": 22,
        "packets_received": 21,
        "server_state": "standalone",
        "last_processed_zxid": 24,
        "outstanding_requests": 23,
        "avg_latency": 6.25,
        "max_latency": 9,
        "min_latency": 3,
        "num_alive_client_connections": 2,
        "uptime": 27,
    },
}
FIELDS = {
    "conf": {"client_port": 2181, "data_dir": "/d", "quorums": ""},
    "cons": {"connections": CLIENTS, "secure_connections": []},
    "dirs": {"datadir_size": 31, "logdir_size": 32},
    "env": {"zookeeper.version": FULL_VERSION, "coord.commit": "abc"},
    "hash": {"digests": [{"zxid": 26, "digest": 99, "digest_version": 0}]},
    "isro": {"read_only": False},
    "lead": {"is_leader": True, "leader_id": 1},
    "obsr": {"synced_observers": 0, "observers": []},
    "srvr": SERVER_STATS,
    "stat": {**SERVER_STATS, "connections": CLIENTS, "secure_connections": []},
    "voting_view": {"current_config": {}},
    "wchs": {"num_connections": 2, "num_paths": 3, "num_total_watches": 4},
    "zabstate": {"voting": False, "zabstate": ""},
}


@pytest.mark.parametrize("name", FIELDS)
def test_a_command_has_zookeepers_fields(status, name):
    assert command(name, status) == FIELDS[name]


@pytest.mark.parametrize(
    ("name", "field", "groups"),
    [
        ("dump", "session_id_to_ephemeral_paths", {"0x1": ["/e", "/f"]}),
        ("wchc", "session_id_to_watched_paths", {"1": ["/x"], "2": ["/x", "/y", "/z"]}),
        ("wchp", "path_to_session_ids", {"/x": [1, 2], "/y": [2], "/z": [2]}),
    ],
)
def test_a_list_of_paths_says_whether_it_is_whole(status, monkeypatch, name, field, groups):
    fields = command(name, status)
    assert {key: sorted(items) for key, items in fields[field].items()} == groups
    assert not fields["is_cut_off"]
    monkeypatch.setattr(admin_pages, "SLICE_NAMES", 2)  # a session counts towards the limit too
    assert command(name, status)["is_cut_off"]


def test_the_first_pages_link_to_the_others(status):
    assert b'<a href="/metrics">' in page("/", status).body
    assert page("/commands/", status).body.count(b"href") == len(COMMANDS)
    assert page("/nothing", status).status == 404
    assert json.loads(page("/commands/x", status).body)["error"] == "Unknown command: x"
    assert set(SYNONYMS.values()) <= set(COMMANDS)


def test_without_a_leader_only_what_needs_none_is_answered():
    status = Status(ServedEnsemble(3)[1].replica)
    refused = {word for word in (*WORDS, *SLICED) if told(word, status) == NOT_SERVING}
    assert refused == {"cons", "dirs", "hash", "srvr", "stat", "wchc", "wchp"}
    errors = {
        name: json.loads(page(f"/commands/{name}", status).body)["error"] for name in COMMANDS
    }
    answered = ("conf", "crst", "envi", "lead", "mntr", "srst", "ruok", "zabstate")
    assert {name for name in errors if not errors[name]} == {SYNONYMS.get(n, n) for n in answered}
    assert (told("isro", status), command("zabstate", status)["zabstate"]) == ("null", "election")
    health = page("/health", status)
    assert (health.status, json.loads(health.body)["mode"]) == (503, "looking")
