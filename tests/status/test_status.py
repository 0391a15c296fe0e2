"""What a replica says of itself: figures that are to be believed."""

import json
import re
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest

from coord.cli.ensemble.status_explain import uncommitted_slots, voted_slots
from coord.operations.slices import SLICE_NAMES
from coord.status.admin_pages import page
from coord.status.diagnosis import diagnose
from coord.status.four_letter_words import answer
from coord.status.quorums import is_spare, majority_lag, missing, silent, votes
from coord.status.status import ServerFacts, Status
from tests.replica.ensemble import ServedEnsemble
from tests.replica.served import Served, ServedClient


def exported(ensemble):
    """The lag of a majority behind the leader, by `mntr` and by /metrics."""
    status = Status(ensemble[ensemble.leader].replica)
    told = answer("mntr", status).decode() + page("/metrics", status).body.decode()
    return tuple(map(int, re.findall(r"^(?:zk_)?coord_majority_lag\s(\d+)$", told, re.MULTILINE)))


def test_what_is_committed_and_not_on_a_majority_yet_is_exported():
    """Where one of three replicates, each write that the others miss counts until they have it."""
    ensemble = ServedEnsemble.led(3, "simple L=3 R=1")
    leader = ensemble.leader
    client = ensemble.client(leader)
    assert exported(ensemble) == (0, 0)
    ensemble.pause(*ensemble.followers)
    before = ensemble[leader].node.commit_index
    for number in range(5):
        client.create(f"/{number}")
        ensemble.run(25)
    assert ensemble[leader].node.commit_index - before == 5
    assert exported(ensemble) == (5, 5)
    ensemble.resume()
    ensemble.run(500)
    assert exported(ensemble) == (0, 0)
    assert all(majority_lag(ensemble[number].node) == 0 for number in (1, 2, 3))


def test_what_a_fast_quorum_has_decided_is_on_a_majority():
    ensemble = ServedEnsemble.led(5, "simple L=3 R=3 F=4")
    client = ensemble.client(ensemble.followers[0])
    for number in range(20):
        client.create(f"/{number}")
        ensemble.run(10)
        assert exported(ensemble) == (0, 0)


@pytest.fixture
def three() -> ServedEnsemble:
    return ServedEnsemble.led(3)


@pytest.mark.parametrize(("place", "soon_ms"), [(0, 700), (2, 4500)], ids=["leads", "follows"])
def test_replicas_that_stand_still_with_their_links_open_do_not_count(three, place, soon_ms):
    """For a leader, and for who has none."""
    still = [three.leader, *three.followers]
    replica = three[still.pop(place)].replica
    three.pause(*still)
    three.run(500)  # an idle leader has heard them up to 400 ms before
    assert missing(replica) == ""
    three.run(soon_ms)
    a, b = sorted(still)
    assert missing(replica).startswith(f"writes stop: start replica {a} or {b} ")


def test_a_voter_that_came_back_without_its_disk_has_lost_its_vote(three):
    leader, (lost, other) = three.leader, three.followers
    three.hosts[lost].wipe()
    three.start(lost)
    three.run(200)
    assert votes(three[leader].replica) == ({leader, other}, {lost})
    three.stop(other)
    three.run(100)
    assert f"start replica {other} (" in missing(three[leader].replica)


def told(status):
    lines = answer("tell", status).decode().replace("zk_", "").splitlines()
    return dict(line.split("\t") for line in lines)


def test_before_the_founding_all_voters_are_missed_though_a_majority_runs():
    ensemble = ServedEnsemble(3)
    ensemble.stop(3)
    ensemble.run(5000)
    rows = [told(Status(ensemble[number].replica)) for number in (1, 2)]
    assert "all voters are needed: start replica 3" in diagnose(rows).findings[0]
    assert uncommitted_slots(rows) == voted_slots(rows) == []


def test_while_a_change_is_half_way_who_is_to_leave_is_missed_too():
    five = ServedEnsemble.led(5)
    leader, (near, *gone) = five.leader, five.followers
    five.pause(*gone)
    weights = " ".join(f"{voter}=1" for voter in sorted([leader, near, gone[0]]))
    five[leader].node.change(five.configuration([leader, near, gone[0]], f"weighted {weights} R=2"))
    five[leader].input(lambda: None)
    five.run(5000)
    status = Status(five[leader].replica)
    row = told(status)
    assert f"start replica {gone[0]}, {gone[1]} or {gone[2]} (" in status.missing
    assert diagnose([row]).findings[0] == status.missing
    assert all(slot.table for slot in uncommitted_slots([row]))


def test_clients_over_tls_are_listed_apart():
    ensemble = ServedEnsemble.led(1)
    plain, secure = ensemble.client(1), ensemble.client(1)
    secure.is_secure = True
    told = json.loads(page("/commands/cons", Status(ensemble[1].replica)).body)
    kinds = ("connections", "secure_connections")
    found = [[each["session_id"] for each in told[kind]] for kind in kinds]
    assert found == [[f"0x{each.connection.session_id:x}"] for each in (plain, secure)]


def listed(served, word, status, meanwhile=int) -> str:
    """What is sent for a word whose answer takes more than one slice."""
    clients, asking = served.clients, ServedClient(served)
    clients.back_pressure.sliced.begin(asking.connection, answer(word, status))
    asking.connection.finish()
    assert asking.connection.outbox == []
    while clients.back_pressure.sliced:
        meanwhile()
        clients.go_on()
    return b"".join(asking.connection.outbox).decode()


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


def test_a_reset_is_for_people_and_monitoring_counts_on():
    ensemble = ServedEnsemble.led(1)
    ensemble.client(1).create("/a")
    ensemble.run(100)

    def told(word: str) -> object:
        ensemble[1].replica.reset_counts(word)
        return answer(word, Status(ensemble[1].replica))

    before = told("mntr"), page("/metrics", Status(ensemble[1].replica))
    assert b"\nReceived: 0\n" not in told("srvr")
    assert (told("crst"), told("srst")) == (b"Connection stats reset.\n", b"Server stats reset.\n")
    assert b"\nReceived: 0\nSent: 0\n" in told("srvr")
    assert b"recved=0,sent=0" in told("cons")
    assert (told("mntr"), page("/metrics", Status(ensemble[1].replica))) == before


def test_half_of_the_voters_are_no_majority():
    ensemble = ServedEnsemble.led(4, "simple L=3 R=2")
    client = ensemble.client(ensemble.leader)
    ensemble.pause(*ensemble.followers[:2])
    client.create("/a")
    ensemble.run(25)
    assert exported(ensemble) == (1, 1)


def test_a_write_of_an_hour_counts_in_each_report_in_its_unit():
    replica = ServedEnsemble.led(1)[1].replica
    replica.measurements.log_syncs.__init__()
    replica.measurements.log_syncs.add(3_600_000.0)
    lines = page("/metrics", Status(replica)).body.decode().splitlines()
    lines += answer("mntr", Status(replica)).decode().splitlines()
    assert {
        'coord_log_sync_seconds_bucket{le="+Inf"} 1',
        "coord_log_sync_seconds_sum 3600.0",
        "fsynctime_sum 3600000.0",
        "zk_max_fsynctime\t3600000",
    } <= set(lines)


def test_a_digest_in_mntr_survives_a_tool_that_has_only_floats():
    status = Status(ServedEnsemble.led(1)[1].replica)
    status.digest = (1 << 64) - 1
    digest = int(re.search(rb"zk_coord_digest\t(\d+)", answer("mntr", status))[1])
    assert int(float(digest)) == digest > 0


@pytest.mark.parametrize(
    ("quorums", "expected"),
    [("majority", True), ("simple L=3 R=1", False), ("simple L=1 R=3", False)],
)
def test_a_replica_is_spare_if_the_others_can_both_elect_and_commit(quorums, expected):
    assert is_spare(ServedEnsemble.led(3, quorums)[1].replica) == expected


def test_buckets_add_up_and_labels_are_escaped():
    replica = ServedEnsemble.led(1)[1].replica
    replica.measurements.log_syncs.__init__()
    for took_ms in (0.1, 0.7, 0.7, 3.0):
        replica.measurements.log_syncs.add(took_ms)
    facts = ServerFacts(warnings=('a "b" \\ c\n',))
    text = page("/metrics", Status(replica, facts)).body.decode()
    buckets = re.findall(r'coord_log_sync_seconds_bucket{le="(.*)"} (\d+)', text)[:5]
    assert dict(buckets) == {
        "0.00025": "1",
        "0.0005": "1",
        "0.001": "3",
        "0.002": "3",
        "0.005": "4",
    }
    (info,) = re.findall(r"(?m)^coord_info.*", text)
    assert r'coord_warning_1="a \"b\" \\ c\n"' in info
    assert not re.search("coord_(digest|newest|votes)=", info)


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


def test_a_refusal_explains_only_a_replica_that_is_absent_while_nobody_leads(three):
    replica, away = three[three.leader].replica, three.followers[0]
    three.stop(away)
    three.run(100)
    replica.links.refusals[away] = "a reason"
    assert missing(replica) == ""
    unfounded = ServedEnsemble(3)
    unfounded.stop(3)
    unfounded.run(500)
    unfounded[1].replica.links.refusals[2] = "an old reason"
    assert missing(unfounded[1].replica).endswith("start replica 3")


@pytest.mark.parametrize(
    ("leader", "is_voter", "reloads", "limit_ms"),
    [(1, 1, 0, 1000), (None, 1, 0, 2000), (3, 1, 0, 0), (None, 0, 0, 0), (None, 1, 1, 0)],
)
def test_only_a_replica_that_asks_finds_a_peer_silent(leader, is_voter, reloads, limit_ms):
    node = SimpleNamespace(leader=leader, membership=SimpleNamespace(is_voter=is_voter), peers=())
    links = SimpleNamespace(ready={2: SimpleNamespace(heard_ms=0, is_silent=True)})
    replica = SimpleNamespace(id=1, node=node, links=links)
    replica.settings = SimpleNamespace(node=SimpleNamespace(election_ms=1000))
    replica.reload = SimpleNamespace(is_needed=reloads)
    for replica.now_ms in (1000, 1001, 2000, 2001):
        assert bool(silent(replica)) == (0 < limit_ms < replica.now_ms)
