"""Helpers that run the console's simulator and read its recording, called a film."""

import random
from functools import cache

from coord.core.console.simulator.runs import Simulator
from tests.console.steps import ended


def simulator():
    return Simulator(lambda seed: random.Random(seed).randint)


@cache
def film_of(**query):
    return ended(simulator().answer({key: str(value) for key, value in query.items()}))


def screen(film, at):
    """Return the state of each replica, by id, as the simulator's page draws it at time `at`."""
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
