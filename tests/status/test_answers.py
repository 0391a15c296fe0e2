"""Each word and each admin command shows each figure under its own name."""

import json

import pytest

from coord.replica.disk_reserve import MIB, Space
from coord.replica.measurements import DiskUse, ProcessStats
from coord.status import admin_pages
from coord.status.admin_pages import ALIASES, COMMANDS, page
from coord.status.four_letter_words import FULL_VERSION, NOT_SERVING, SLICED, WORDS, answer, figures
from coord.status.metrics import metrics
from coord.status.status import ServerFacts, Status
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
    assert (fields.pop("command"), fields.pop("error")) == (ALIASES.get(name, name), None)
    return fields


@pytest.fixture(scope="module")
def status():
    """A single replica with two clients. No two of its figures are equal."""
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


HEAD = f"Zookeeper version: {FULL_VERSION}\n"
BODY = (
    "Latency min/avg/max: 3/6.25/9\nReceived: 21\nSent: 22\nConnections: 2\nOutstanding: 23\n"
    "Zxid: 0x18\nMode: standalone\nNode count: 25\n"
)
FIRST, SECOND = (f" /h:{n}[1](queued=0,recved=5{n},sent=6{n}" for n in (1, 2))
TEXTS = {
    "ruok": "imok",
    "isro": "rw",
    "srvr": HEAD + BODY,
    "stat": f"{HEAD}Clients:\n{FIRST})\n{SECOND})\n\n{BODY}",
    "cons": f"{FIRST},sid=0x1,lop=1,to=4000)\n{SECOND},sid=0x2,lop=2,to=8000)\n\n",
    "conf": "clientPort=2181\ndataDir=/d\n",
    "envi": f"Environment:\nzookeeper.version={FULL_VERSION}\ncoord.commit=abc\n",
    "wchs": "2 connections watching 3 paths\nTotal watches:4\n",
    "dirs": "datadir_size: 31\nlogdir_size: 32\n",
    "hash": "1a: 99\n",
}


@pytest.mark.parametrize("word", TEXTS)
def test_a_word_has_zookeepers_format(status, word):
    assert told(word, status) == TEXTS[word]


def test_the_word_dump_counts_what_it_lists(status):
    lines = told("dump", status).splitlines()
    headings = ["Sessions (2):", "Sessions with Ephemerals (1):", "Connections (2):"]
    assert [line for line in lines if "(" in line] == headings
    assert {"\t/e", "\t/f", "\t0x2\th:2"} <= set(lines)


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
    monkeypatch.setattr(admin_pages, "SLICE_NAMES", 2)  # a session counts like a path
    assert command(name, status)["is_cut_off"]


def test_monitoring_gets_the_same_figures(status):
    expected = {
        "max_latency": 9,
        "num_alive_connections": 2,
        "outstanding_requests": 23,
        "uptime": 27,
        "znode_count": 25,
        "watch_count": 4,
        "approximate_data_size": 28,
        "global_sessions": 29,
        "local_sessions": 0,
        "open_file_descriptor_count": 42,
        "max_file_descriptor_count": 43,
        "packets_received": status.total.received,
        "packets_sent": status.total.sent,
        "coord_zxid": 24,
    }
    assert expected.items() <= command("mntr", status).items()
    assert {f"zk_{k}\t{v}" for k, v in expected.items()} <= set(told("mntr", status).splitlines())
    expected |= {
        "process_cpu_seconds_total": 1.5,
        "process_resident_memory_bytes": 41,
        "process_open_fds": 42,
        "process_max_fds": 43,
        "process_start_time_seconds": 44.0,
        "coord_requests_total": status.total.received,
        "coord_replies_total": status.total.sent,
    }
    assert {f"{k} {v}" for k, v in expected.items()} <= set(metrics(status).splitlines())


def test_the_first_pages_link_to_the_others(status):
    assert b'<a href="/metrics">' in page("/", status).body
    assert page("/commands/", status).body.count(b"href") == len(COMMANDS)
    assert page("/nothing", status).status == 404
    assert json.loads(page("/commands/x", status).body)["error"] == "Unknown command: x"
    assert set(ALIASES.values()) <= set(COMMANDS)


def test_without_a_leader_only_what_needs_none_is_answered():
    status = Status(ServedEnsemble(3)[1].replica)
    refused = {word for word in (*WORDS, *SLICED) if told(word, status) == NOT_SERVING}
    assert refused == {"cons", "dirs", "hash", "srvr", "stat", "wchc", "wchp"}
    errors = {
        name: json.loads(page(f"/commands/{name}", status).body)["error"] for name in COMMANDS
    }
    answered = ("conf", "crst", "envi", "lead", "mntr", "srst", "ruok", "zabstate")
    assert {name for name in errors if not errors[name]} == {ALIASES.get(n, n) for n in answered}
    assert (told("isro", status), command("zabstate", status)["zabstate"]) == ("null", "election")
    health = page("/health", status)
    assert (health.status, json.loads(health.body)["mode"]) == (503, "looking")


def test_voters_and_a_learner_are_told_apart():
    ensemble = ServedEnsemble.led(3)
    leader, (voter, learner) = ensemble.leader, ensemble.followers
    ensemble.change({leader, voter}, learners={learner})
    ensemble.until(lambda: not ensemble.node(learner).membership.is_voter)
    statuses = [Status(ensemble[number].replica) for number in (leader, voter, learner)]
    assert [each.mode for each in statuses] == ["leader", "follower", "observer"]
    members = {each.id: each for each in statuses[0].members}
    listed = {"remote_socket_address": members[learner].peer_address, "sid": learner}
    assert command("obsr", statuses[0]) == {"synced_observers": 1, "observers": [listed]}
    view = command("voting_view", statuses[1])["current_config"]
    assert view.keys() == {str(leader), str(voter)}
    assert view[str(voter)]["server_addresses"] == [members[voter].peer_address]
    assert command("lead", statuses[1]) == {"is_leader": False, "leader_id": leader}
    for each in statuses:
        assert command("zabstate", each) == {
            "myid": each.replica_id,
            "is_leader": each.replica_id == leader,
            "client_address": members[each.replica_id].client_address,
            "voting": each.replica_id != learner,
            "last_zxid": hex(each.zxid),
            "zab_epoch": ensemble.node(leader).epoch,
            "zab_counter": each.zxid,
            "zabstate": "broadcast",
        }
    counts = {"synced_followers": 1, "synced_observers": 1, "followers": 2, "quorum_size": 2}
    assert counts.items() <= dict(figures(statuses[0])).items()
    assert not counts.keys() & dict(figures(statuses[1]))


def test_the_two_quorums_and_the_two_volumes_have_figures_of_their_own():
    ensemble = ServedEnsemble.led(5, "simple L=4 R=2")
    replica = ensemble[ensemble.leader].replica
    replica.disk_reserve.looked(Space(100_000 * MIB, 90_000 * MIB, 0, 0))
    replica.disk_reserve.looked_at_log(Space(100_000 * MIB, MIB, 0, 0))
    assert {
        'coord_spare_replicas{quorum="election"} 1',
        'coord_spare_replicas{quorum="replication"} 3',
        f"coord_disk_free_bytes {90_000 * MIB}",
        f"coord_log_disk_free_bytes {MIB}",
        "coord_disk_short 1",
        "coord_log_disk_short 1",
        "coord_disk_filling 0",
        "coord_log_disk_filling 1",
        "coord_writes_refused 1",
    } <= set(metrics(Status(replica)).splitlines())


def test_a_read_only_replica_says_so(status, monkeypatch):
    monkeypatch.setattr(status, "mode", "read-only")
    assert told("isro", status) == "ro"
    assert told("srvr", status).startswith(f"{HEAD}READ-ONLY mode")
    assert command("isro", status)["read_only"] is command("srvr", status)["read_only"] is True
    assert command("zabstate", status)["zabstate"] == "election"
