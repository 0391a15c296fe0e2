"""The console simulator's scripted stories: the replicas' states wherever a story pauses."""

import pytest

from coord.core.console.answers import NotShownError
from coord.core.console.simulator.simulation import READMIT_MS
from coord.core.console.simulator.stories import STORIES
from tests.console.simulator.films import film_of, having, names, roles, screen, simulator
from tests.console.steps import ended


def stops_of(story):
    film = film_of(story=story)
    return [(stop, screen(film, stop["at"])) for stop in film["stops"]]


def test_the_lost_leader_is_replaced_and_returns_as_a_follower():
    (first, begun), (_, written), (_, gone), (elected, chosen), (_, going), (_, end) = stops_of(
        "lost-leader"
    )
    [old] = roles(begun, "leader")
    [new] = roles(chosen, "elected")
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
    [new] = roles(elected, "elected")
    [partner] = set(holders) - set(roles(elected, "down"))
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


def test_a_story_that_never_ends_is_an_error_of_the_request_alone(monkeypatch):
    monkeypatch.setattr("coord.core.console.simulator.runs.RUN_MS_MAX", 10)
    with pytest.raises(NotShownError, match="has not ended within") as raised:
        ended(simulator().answer({"story": "lost-leader"}))
    assert raised.value.status == 500
