"""The answers to four-letter words: their formats, long lists, and how tools parse `mntr`."""

import json
import re
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest

from coord.core.operations.slices import SLICE_NAMES
from coord.core.replica.disk_reserve import MIB, Space
from coord.core.status.admin_pages import page
from coord.core.status.four_letter_words import answer
from coord.core.status.metrics import FULL_VERSION, figures, metrics
from coord.core.status.status import Status
from tests.replica.ensemble import ServedEnsemble
from tests.replica.served import Served, ServedClient
from tests.status.figures import command, status, told
from tests.status.moments import TEXT_KEYS, answer_to, exporter, moments

__all__ = ["status"]


TELEGRAF = re.compile(r"zk_(\w+)\s+([\w.\-]+)")
"""The `mntr` line format of older, stricter Telegraf releases, which drop all on a mismatch."""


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


@pytest.fixture
def three() -> ServedEnsemble:
    return ServedEnsemble.led(3)


def listed(served, word, status, meanwhile=int) -> str:
    """Return the answer to a four-letter word that is too long for one turn of the loop.

    `meanwhile` is called between the turns.
    """
    clients, asking = served.clients, ServedClient(served)
    clients.back_pressure.sliced.begin(asking.connection, answer(word, status))
    asking.connection.finish()
    assert asking.connection.outbox == []
    while clients.back_pressure.sliced:
        meanwhile()
        clients.go_on()
    return b"".join(asking.connection.outbox).decode()


@pytest.mark.parametrize("word", TEXTS)
def test_a_four_letter_word_has_zookeepers_format(status, word):
    assert told(word, status) == TEXTS[word]


def test_the_word_dump_counts_what_it_lists(status):
    lines = told("dump", status).splitlines()
    headings = ["Sessions (2):", "Sessions with Ephemerals (1):", "Connections (2):"]
    assert [line for line in lines if "(" in line] == headings
    assert {"\t/e", "\t/f", "\t0x2\th:2"} <= set(lines)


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
    replica.disk_reserve.measured(Space(100_000 * MIB, 90_000 * MIB, 0, 0))
    replica.disk_reserve.log_measured(Space(100_000 * MIB, MIB, 0, 0))
    assert {
        'coord_spare_replicas{quorum="election"} 1',
        'coord_spare_replicas{quorum="replication"} 3',
        f"coord_disk_free_bytes {90_000 * MIB}",
        f"coord_log_disk_free_bytes {MIB}",
        "coord_disk_short 1",
        "coord_log_disk_short 1",
        "coord_disk_filling 0",
        "coord_log_disk_filling 1",
        "coord_writes_refused 0",
    } <= set(metrics(Status(replica)).splitlines())


def test_a_read_only_replica_says_so(status, monkeypatch):
    monkeypatch.setattr(status, "mode", "read-only")
    assert told("isro", status) == "ro"
    assert told("srvr", status).startswith(f"{HEAD}READ-ONLY mode")
    assert command("isro", status)["read_only"] is command("srvr", status)["read_only"] is True
    assert command("zabstate", status)["zabstate"] == "election"


def telegraf(answer: str) -> dict[str, int | str]:
    """Parse `mntr` output as Telegraf does. Its database refuses a field that changes its type."""
    fields: dict[str, int | str] = {}
    for line in answer.splitlines():
        match = TELEGRAF.match(line)
        if match is None:
            raise ValueError(f"unexpected line in mntr response: {line!r}")
        name, value = match.groups()
        is_integer = re.fullmatch(r"-?\d+", value) and -(2**63) <= int(value) < 2**63
        fields[name] = int(value) if is_integer else value
    return fields


def test_every_line_of_mntr_is_a_name_and_a_number_of_one_type():
    types: dict[str, type] = {}
    for moment in moments():
        for name, value in telegraf(answer_to("mntr", moment)).items():
            assert type(value) is types.setdefault(name, type(value)), name
        assert exporter(answer_to("mntr", moment))["zk_znode_count"] == moment.node_count
    floats = {name for name in types if name.startswith("avg_")}
    assert {name for name, kind in types.items() if kind is str} == TEXT_KEYS | floats


def test_each_text_that_mntr_once_had_is_answered_by_a_word_of_its_own():
    leading = next(status for status in moments() if status.mode == "leader")
    lines = dict(line.split("\t") for line in answer_to("tell", leading).splitlines())
    assert lines["zk_coord_voters"] == "1 2 3"
    assert lines["zk_coord_quorums"] == "majority"
    assert lines["zk_coord_missing"] == ""
    assert lines["zk_coord_warning_1"] == 'the file says "majority" and more: 100 % \\ <b>'
    assert int(lines["zk_coord_digest"], 16) == leading.digest


def test_the_word_dump_lists_very_many_ephemerals_in_slices():
    served = Served()
    owner = served.attached()
    for number in range(2 * SLICE_NAMES):
        owner.create(f"/e{number:05}", flags=1)
    served.commit()
    served.attached()
    ephemerals = served.machine.ephemerals
    counts = [(session, len(paths)) for session, paths in ephemerals()]
    assert counts == [(1, SLICE_NAMES), (1, SLICE_NAMES), (2, 0)]
    known = (1, 4000), (2, 4000)
    status: Any = SimpleNamespace(sessions=lambda: known, ephemerals=ephemerals, connections=())
    text = listed(served, "dump", status)
    assert "Sessions with Ephemerals (1):\n0x1:\n\t/e" in text
    assert text.count("0x1:\n") == 1
    assert text.count("\t/e") == 2 * SLICE_NAMES


def test_very_many_watches_are_listed_in_slices_while_they_change():
    ensemble = ServedEnsemble.led(1)
    first, second = ensemble.client(1), ensemble.client(1)
    for number in range(2 * SLICE_NAMES):
        first.exists(f"/{number:05}", watch=True)
    second.exists("/00001", watch=True)
    status, told = Status(ensemble[1].replica), {}
    for word in ("wchc", "wchp"):
        change = partial(second.exists, f"/{word}", watch=True)
        told[word] = listed(ensemble[1], word, status, change)
    assert "0x1\n\t/00000\n\t/00001\n" in told["wchc"]
    assert re.search(r"/00001\n(\t0x[12]\n){2}[/\n]", told["wchp"])
    assert json.loads(page("/commands/wchp", status).body)["is_cut_off"]


def test_lists_of_long_paths_are_cut_off_by_their_bytes_and_say_so():
    ensemble = ServedEnsemble.led(1)
    paths = [b"/%d%b" % (number, b"x" * 1_000_000) for number in range(60)]
    for _ in range(5):
        watcher = ensemble.client(1).connection
        for path in paths:
            ensemble[1].clients.watches.add(watcher, path, 1)
    status = Status(ensemble[1].replica)
    assert listed(ensemble[1], "wchc", status).endswith("is cut off here, after 256 MiB\n\n")
    body = page("/commands/wchc", status).body
    assert len(body) < 3 << 20
    assert json.loads(body)["is_cut_off"]


def test_a_digest_in_mntr_survives_a_tool_that_has_only_floats():
    status = Status(ServedEnsemble.led(1)[1].replica)
    status.digest = (1 << 64) - 1
    digest = int(re.search(rb"zk_coord_digest\t(\d+)", answer("mntr", status))[1])
    assert int(float(digest)) == digest > 0


def test_mntr_has_a_number_for_a_text_only_while_there_is_that_text(three):
    def numbers():
        lines = answer("mntr", Status(replica)).decode().splitlines()
        found = dict(line.removeprefix("zk_coord_").split("\t") for line in lines)
        return [found.get(name) for name in ("missing", "newest", "quorums")]

    replica, client = three[three.leader].replica, three.client(three.leader)
    assert numbers() == [None, None, None]
    three.stop(*three.followers)
    client.create("/a")
    three.run(100)
    assert numbers() == ["1", str(replica.node.last_index), None]
