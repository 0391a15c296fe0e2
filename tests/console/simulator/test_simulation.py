"""How the console's simulated ensemble commits, stalls and recovers."""

import random

import pytest

from coord.core.console.simulator.simulation import VERBS, SimulatedVoters
from tests.console.simulator.films import film_of, having, names, roles, screen

pytestmark = pytest.mark.short


def said(film):
    return [text for _at, text in film["sentences"]]


def first_leader(**scenario):
    [leader] = roles(screen(film_of(**scenario, until=400), 400), "leader")
    return leader


@pytest.mark.parametrize(("loss", "back"), [("kill", "start"), ("cut", "join"), ("wipe", "start")])
def test_a_write_outlasts_the_loss_of_the_leader(loss, back):
    old = first_leader(voters=3)
    film = film_of(voters=3, do=f"400write{old % 3 + 1}_402{loss}{old}_1200{back}{old}", until=2000)
    assert set(roles(screen(film, 1199), "leader")) - {old}
    end = screen(film, 2000)
    assert (end[old]["role"], end[old]["has_vote"]) == ("follower", True)
    assert [names(each).count("A") for each in end.values()] == [1, 1, 1]
    assert said(film).count(f"Replica {old % 3 + 1} tells its client that A is committed.") == 1


def test_a_leader_that_is_cut_off_stalls():
    old = first_leader(voters=3)
    film = film_of(voters=3, do=f"400cut{old}", until=1000)
    assert roles(screen(film, 1000), "stalled") == [old]
    assert f"Replica {old} hears no replication quorum, and stops serving." in said(film)


def test_a_write_that_was_lost_on_its_way_to_the_leader_is_sent_again():
    follower = first_leader(voters=3) % 3 + 1
    film = film_of(voters=3, do=f"400write{follower}_401cut{follower}_402join{follower}", until=900)
    ways = [(f[2], f[4] == f[3]) for f in film["flights"] if f[6] == "write A"]
    assert [arrives for _left, arrives in ways] == [False, True]
    assert having(screen(film, 900), "A", "committed") == [1, 2, 3]


def test_a_leader_that_may_replicate_alone_commits_alone():
    scenario = {"voters": 3, "quorums": "simple L=3 R=1"}
    leader = first_leader(**scenario)
    one, other = {1, 2, 3} - {leader}
    acts = f"400kill{one}_400kill{other}_400write{leader}_450write{one}"
    assert said(film_of(**scenario, do=acts))[-3:] == [
        f"Entry 2 (A) is committed, on disk at replica {leader}.",
        f"Replica {leader} tells its client that A is committed.",
        f"A client cannot write at replica {one}, which is down.",
    ]


def test_a_killed_replica_loses_what_its_disk_had_not_stored():
    film = film_of(voters=1, do="400write1_401kill1_402start1", until=600)
    assert having(screen(film, 400), "A", "memory") == [1]
    assert all("A" not in str(state) for at, state in film["changes"] if at > 400)


def test_a_replica_that_starts_while_it_is_cut_off_hears_nothing():
    film = film_of(voters=3, do="400cut1_401kill1_402start1", until=1200)
    assert not [f for f in film["flights"] if f[2] >= 400 and 1 in f[:2] and f[4] == f[3]]


def test_a_replica_that_comes_back_sends_nothing_to_a_peer_that_died_meanwhile():
    acts = "300wipe3_303cut5_323write1_473wipe1_493start3_643kill2_663kill1_666wipe4_669join5"
    film = film_of(quorums="simple L=3 R=3 F=4", seed=6, do=acts, until=700)
    assert {f[1] for f in film["flights"] if f[2] >= 669} == {3, 5}


def test_a_disk_without_a_vote_is_not_named_for_a_commit():
    leader = first_leader(voters=3)
    new = leader % 3 + 1
    film = film_of(voters=3, do=f"400wipe{new}_400start{new}_480write{leader}", until=530)
    assert new in having(screen(film, 530), "A", "stored", "committed")
    one, other = sorted({1, 2, 3} - {new})
    assert f"Entry 2 (A) is committed, on disk at replicas {one} and {other}." in said(film)


@pytest.mark.parametrize("quorums", ["simple L=4 R=2", "simple L=3 R=3 F=4"])
@pytest.mark.parametrize("seed", range(3))
def test_all_replicas_agree_after_any_acts_once_all_are_back(quorums, seed):
    chance = random.Random(seed)
    run = SimulatedVoters(5, quorums, chance.randint)

    def wait(duration_ms):
        for _ in range(duration_ms):
            list(run.advance())

    list(run.boot())
    wait(400)
    for _ in range(40):
        run.do(chance.choice([verb for verb in VERBS if verb != "wipe"]), chance.randint(1, 5))
        wait(chance.choice([0, 3, 40]))
    run.do("start", *run.ids)
    run.do("join", *run.ids)
    run.do("write", 1)
    wait(1500)
    assert all(run.entries(number) == run.recording.committed for number in run.ids)
    written = [entry.payload.decode() for entry in run.recording.committed if entry.kind == 1]
    assert run.answered
    assert run.answered <= set(written)
    assert not any(replica._forwarded for replica in run.running.values())


def test_a_message_that_has_arrived_is_not_lost_with_its_receiver():
    run = SimulatedVoters(3, "majority", random.Random(0).randint)
    list(run.boot())
    for _ in range(400):
        list(run.advance())
    assert all(flight.comes_ms >= run.now_ms for flight in run._flying)
