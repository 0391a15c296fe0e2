"""Requests to the console's simulator: its input checks, and its limits on work per step."""

import random

import pytest

from coord.core.console.answers import NotShownError
from coord.core.console.simulator.runs import ACTS_MAX, RUN_MS_MAX, Simulator
from tests.console.simulator.films import film_of, simulator


def test_quorums_are_described_in_words():
    grid = film_of(voters=4, quorums="replication=(1+2)*(3+4)")["needs"]
    assert grid["election"]["text"] == "(1 and 2) or (3 and 4)"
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
def test_an_ensemble_that_cannot_be_simulated_is_refused(query):
    with pytest.raises(NotShownError) as refused:
        film_of(**query)
    assert refused.value.status == 400


def test_each_act_is_a_step_of_its_own():
    acts = "_".join(["0start1"] * ACTS_MAX)
    assert len(list(simulator().answer({"do": acts}))) >= ACTS_MAX


def test_a_burst_of_writes_is_computed_in_small_steps():
    draws = []
    most = 0
    acts = "_".join(f"400write{n % 9 + 1}" for n in range(ACTS_MAX))

    def chance(seed):
        own = random.Random(seed)
        return lambda low, high: draws.append(0) or own.randint(low, high)

    for _ in Simulator(chance).answer({"voters": "9", "do": acts, "until": "600"}):
        most = max(most, len(draws))  # each message takes one random number
        draws.clear()
    assert 8 <= most <= 100
