"""The simulated ensemble elects, commits and recovers as the real one, within its limits."""

import random
from functools import cache

import pytest

from coord.console.answers import NotShownError
from coord.console.simulation import READMIT_MS, VERBS, SimulatedVoters
from coord.console.simulator import ACTS_MAX, RUN_MS_MAX, RUNS_MAX, Simulator
from coord.console.stories import STORIES
from tests.console.steps import ended


def simulator():
    return Simulator(lambda seed: random.Random(seed).randint)


@cache
def film_of(**query):
    return ended(simulator().answer({key: str(value) for key, value in query.items()}))


def screen(film, at):
    """The replicas as the page draws them at a time."""
    return {state["id"]: state for time, state in film["changes"] if time <= at}


def having(replicas, name, *states):
    return [
        number
        for number, replica in replicas.items()
        if any(entry[1] == name and entry[2] in states for entry in replica["log"])
    ]


def roles(replicas, role):
    return [number for number, replica in replicas.items() if replica["role"] == role]


def names(replica):
    return [name for _index, name, state in replica["log"] if state == "committed"]


def said(film):
    return [text for _at, text in film["sentences"]]


def stops_of(story):
    film = film_of(story=story)
    return [(stop, screen(film, stop["at"])) for stop in film["stops"]]


def first_leader(**scenario):
    [leader] = roles(screen(film_of(**scenario, until=400), 400), "leader")
    return leader


def test_the_lost_leader_is_replaced_and_returns_as_a_follower():
    (first, begun), (_, written), (_, gone), (elected, chosen), (_, going), (_, end) = stops_of(
        "lost-leader"
    )
    [old], [new] = roles(begun, "leader"), roles(chosen, "elected")
    assert (first["title"], elected["title"]) == (
        f"Replica {old} leads",
        f"Replica {new} is elected",
    )
    assert having(written, "A", "committed") == [old]
    assert len(having(written, "A", "stored", "committed")) >= 3
    assert (roles(gone, "down"), roles(gone, "leader")) == ([old], [])
    assert sum(each["promised"] == chosen[new]["promised"] for each in chosen.values()) >= 3
    assert len(having(going, "B", "committed")) == 4
    assert end[old]["role"] == "follower"
    assert [names(each) for each in end.values()] == [["cfg", "A", "e2", "B"]] * 5


def test_two_of_five_commit_and_three_cannot_elect():
    _, (_, written), (_, stuck), (stop, elected), (_, end) = stops_of("two-of-five")
    holders = having(written, "A", "committed")
    assert (len(holders), len(roles(written, "down"))) == (2, 3)
    assert roles(stuck, "down") == holders == having(stuck, "A", "stored", "committed")
    assert len(roles(stuck, "follower")) == 3
    [new], [partner] = roles(elected, "elected"), set(holders) - set(roles(elected, "down"))
    assert sum(each["promised"] == elected[new]["promised"] for each in elected.values()) == 4
    assert f"that of replica {partner}, with A" in stop["text"]
    assert new in having(elected, "A", "memory", "stored", "committed")
    assert len(having(end, "A", "stored", "committed")) == 5


def test_two_writes_split_the_votes_and_the_leader_orders_them():
    film = film_of(story="two-writes")
    _, (alone, _), (_, split), (_, decided), (last, end) = stops_of("two-writes")
    labels = {flight[6] for flight in film["flights"] if flight[3] <= alone["at"]}
    assert labels & {"offer A", "write A", "store A"} == {"offer A"}
    firsts = sorted(each["log"][2][1:] for each in split.values())
    assert firsts.count(("B", "vote")) in (2, 3)
    assert firsts.count(("C", "vote")) == 5 - firsts.count(("B", "vote"))
    [leader] = roles(decided, "leader")
    assert [entry[2] for entry in decided[leader]["log"][2:]] in (["memory"] * 2, ["stored"] * 2)
    [order] = {tuple(names(each)[2:]) for each in end.values()}
    assert "say {}, then {}.".format(*order) in last["text"]


def test_a_new_disk_votes_only_after_it_has_caught_up_and_was_readmitted():
    stops = stops_of("new-disk")
    [victim] = stops[0][0]["focus"]
    seen = [(each[victim]["has_vote"], len(names(each[victim]))) for _stop, each in stops]
    assert seen == [(True, 3), (False, 0), (False, 3), (False, 3), (True, 5), (True, 7)]
    assert stops[3][0]["at"] - stops[1][0]["at"] >= READMIT_MS
    assert len(having(stops[-1][1], "C", "committed")) == 2


@pytest.mark.parametrize("story", STORIES)
def test_the_acts_of_a_story_give_the_same_run_without_the_story(story):
    film = film_of(story=story)
    acts = "_".join("{}{}{}".format(*act) for act in film["acts"])
    again = film_of(**film["scenario"], do=acts, until=film["until"])
    for part in ("flights", "changes", "sentences"):
        assert again[part] == film[part]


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


def test_quorums_are_told_in_words():
    grid = film_of(voters=4, quorums="replication=(1+2)*(3+4)")["needs"]
    assert grid["election"]["text"] == "1+2 or 3+4"
    assert film_of(voters=3, quorums="simple L=3 R=1")["needs"]["election"]["text"] == "all 3"


@pytest.mark.parametrize(
    "query",
    [
        {"quorums": "simple L=1 R=1"},
        {"quorums": "majority" + " " * 200},
        {"quorums": "replication=" + "(" * 93 + "1" + ")" * 93},
        {"voters": "10"},
        {"voters": "0"},
        {"voters": "٣"},
        {"seed": "1" * 5000},
        {"story": "none"},
        {"until": RUN_MS_MAX + 1},
        {"do": f"{RUN_MS_MAX + 1}kill1"},
        {"do": "2kill1_1start1"},
        {"do": "1kill6"},
        {"do": "1launch1"},
        {"do": "_".join(["1write1"] * (ACTS_MAX + 1))},
    ],
)
def test_what_cannot_be_simulated_is_refused(query):
    with pytest.raises(NotShownError) as refused:
        film_of(**query)
    assert refused.value.status == 400


def test_few_runs_are_computed_at_a_time_and_an_abandoned_one_makes_room():
    shared = simulator()
    runs = [shared.answer({"until": "1000"}) for _ in range(RUNS_MAX)]
    for run in runs:
        next(run)
    with pytest.raises(NotShownError, match="busy"):
        next(shared.answer({}))
    runs.pop().close()
    assert ended(shared.answer({}))["until"] == 0


def test_each_act_is_a_step_of_its_own():
    acts = "_".join(["0start1"] * ACTS_MAX)
    assert len(list(simulator().answer({"do": acts}))) >= ACTS_MAX


def test_a_burst_of_writes_is_computed_in_small_steps():
    draws, most = [], 0
    acts = "_".join(f"400write{n % 9 + 1}" for n in range(ACTS_MAX))

    def chance(seed):
        own = random.Random(seed)
        return lambda low, high: draws.append(0) or own.randint(low, high)

    for _ in Simulator(chance).answer({"voters": "9", "do": acts, "until": "600"}):
        most = max(most, len(draws))  # each message takes one random number
        draws.clear()
    assert 8 <= most <= 100


@pytest.mark.parametrize("quorums", ["simple L=4 R=2", "simple L=3 R=3 F=4"])
@pytest.mark.parametrize("seed", range(3))
def test_whatever_was_done_all_agree_once_all_are_back(quorums, seed):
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


def test_a_story_that_never_ends_is_an_error_of_the_request_alone(monkeypatch):
    monkeypatch.setattr("coord.console.simulator.RUN_MS_MAX", 10)
    with pytest.raises(NotShownError, match="has not come to its end") as raised:
        ended(simulator().answer({"story": "lost-leader"}))
    assert raised.value.status == 500


def test_a_message_that_has_arrived_is_not_lost_with_its_receiver():
    run = SimulatedVoters(3, "majority", random.Random(0).randint)
    list(run.boot())
    for _ in range(400):
        list(run.advance())
    assert all(flight.comes_ms >= run.now_ms for flight in run._flying)
