"""Optional features that a seed adds to a run with the real client library and real files.

The features are five voters, observers, lost messages between replicas, and changes of members.
Each is drawn independently, so some seeds combine several.
"""

import random

import attrs

from tests.simulation.plan import Plan, draw_quorums, with_fast

PINNED = frozenset((*range(21), 32, 48, 71, 102, 103, 140, 148, 265, 300, 514, 892))
"""Seeds that get no added feature, because tests and known bugs rely on their exact runs."""

COMBINATIONS = {
    "real client, five voters": lambda plan: plan.voters == 5,
    "real client, observers": lambda plan: plan.observers > 0,
    "real client, lost messages": lambda plan: plan.faults.loss > 0,
    "real files, member changes": lambda plan: plan.faults.change > 0,
}


def combined(plan: Plan) -> Plan:
    if plan.seed in PINNED:
        return plan
    rng = random.Random(f"combinations {plan.seed}")
    for share, add in (0.12, _five_voters), (0.15, _observers), (0.25, _loss), (0.15, _changes):
        if rng.random() < share:
            plan = add(plan, rng)
    if plan.sites:
        more = rng.choices("ABC", k=len(plan.replicas) - len(plan.sites))
        plan = attrs.evolve(plan, sites=plan.sites + "".join(more))
    return plan


def _five_voters(plan: Plan, rng: random.Random) -> Plan:
    voters = range(1, 6)
    drawn = with_fast(rng, draw_quorums(rng, voters), voters)
    return attrs.evolve(plan, voters=5, quorums=rng.choice(("majority", "simple L=4 R=2", drawn)))


def _observers(plan: Plan, rng: random.Random) -> Plan:
    return attrs.evolve(plan, observers=rng.choice((1, 1, 1, 2)))


def _loss(plan: Plan, rng: random.Random) -> Plan:
    if len(plan.replicas) == 1:
        return plan
    faults = attrs.evolve(
        plan.faults,
        loss=rng.choice((0.02, 0.05, 0.2)),
        duplicates=rng.choice((0.0, 0.05)),
        stragglers=rng.choice((0.0, 0.02)),
    )
    return attrs.evolve(plan, faults=faults)


def _changes(plan: Plan, rng: random.Random) -> Plan:
    return attrs.evolve(plan, faults=attrs.evolve(plan.faults, change=rng.choice((250, 500))))
