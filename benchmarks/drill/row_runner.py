"""Runs one row of the drill: set-up, fault, recovery, and the reading of the trees."""

import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime
from pathlib import Path

from benchmarks.drill import prometheus, trees
from benchmarks.drill.clients import Clients
from benchmarks.drill.commands import Operator
from benchmarks.drill.faults import Stage
from benchmarks.drill.network import Network
from benchmarks.drill.notes import Event
from benchmarks.drill.plan import REPLICAS, Plan
from benchmarks.drill.rows import Row
from benchmarks.drill.servers import Servers
from benchmarks.drill.signals import ADVICE_TO_MOVE, Signals, Truth, missing
from benchmarks.drill.verdict import LIMITS_S, Record, Run
from tests.support.stalling_disks import disk_at

NOTICE_S = 30
"""A fault may go on for this much longer until its signals are complete."""
HAND_OVER_S = 120
"""A busy leader confirms its losses in a pause of the writes, and may need several."""


@contextmanager
def _staged(
    row: Row, folder: Path, python: Path, patience: float
) -> Iterator[tuple[Stage, Signals]]:
    """Yield the running stage, and the signals from before the clients' start."""
    with ExitStack() as stack:
        servers = Servers(folder, python, Network(stack))
        disks = {each: stack.enter_context(disk_at(servers.data_folder(each))) for each in REPLICAS}
        stack.enter_context(servers)
        time.sleep(row.idle_s)
        alerts = prometheus.firing(prometheus.replicas(), folder, patience) if row.idle_s else []
        leader = servers.leader()
        sick = leader if row.hits_leader else servers.followers()[0]
        plan = Plan(str(folder), sick, patience, row.expected.stops_writes, row.has_bulk_writer)
        clients = stack.enter_context(Clients(servers, plan))
        clients.start()
        if servers.leader() != leader:  # so many starts can cause an election on a busy machine
            servers.coord("leader", "move", str(leader))
        yield Stage(plan, servers, disks, clients), Signals(Truth(), alerts, "")


def _mark(stage: Stage, step: str) -> float:
    """Note a step for those who read the logs, and return its time."""
    stage.clients.notebook.note(Event.STEP, f"{datetime.now(UTC).isoformat()} {step}")
    return time.monotonic()


def _await_signals(
    row: Row, stage: Stage, operator: Operator, truth: Truth
) -> tuple[list[Signals], list[Run]]:
    """Look at the alerts and the status until they tell the whole truth; return all looks."""
    servers, patience = stage.servers, stage.plan.patience
    authority = servers.authority.with_name("http-authority.pem")
    targets = {**prometheus.replicas(), **prometheus.gateway(authority)}
    deadline = time.monotonic() + NOTICE_S * patience
    looks, runs = [], []
    while True:
        status = operator.start("status")
        alerts = prometheus.firing(targets, servers.folder, patience)
        runs.append(status.result())
        looks.append(Signals(truth, alerts, runs[-1].output))
        is_complete = runs[-1].status in row.expected.statuses and not any(missing(looks[-1]))
        if is_complete or time.monotonic() > deadline:
            return looks, runs


def _leader_stays(stage: Stage, diagnosis: Run) -> bool:
    """Follow the status's advice to move the leader, and wait until a healthy replica leads."""
    servers, plan = stage.servers, stage.plan
    if (advice := ADVICE_TO_MOVE.search(diagnosis.output)) and advice[1]:
        servers.coord("leader", "move", advice[1])
    deadline = time.monotonic() + HAND_OVER_S * plan.patience
    while all(servers.metrics(each).get("zk_server_state") != "leader" for each in plan.healthy):
        if time.monotonic() > deadline:
            return True
        time.sleep(1)
    return False


def run_row(row: Row, folder: Path, python: Path, patience: float) -> Record:
    """Put new servers and clients through one fault, and return what has happened."""
    with (
        _staged(row, folder, python, patience) as (stage, while_idle),
        Operator(stage.servers, stage.plan) as operator,
    ):
        servers, clients = stage.servers, stage.clients
        began = _mark(stage, f"replica {stage.plan.sick} falls sick")
        early = operator.start_all(after_s=2)
        with row.fault(stage) as faults:
            time.sleep(row.seconds * patience)
            # Healing would rescue whoever is stuck. So the fault goes on until each client and
            # command has got through, or has exceeded its limit.
            late = operator.start_all(without="status")
            truth = Truth(faults, row.expected.stops_writes)
            signals, diagnoses = _await_signals(row, stage, operator, truth)
            has_sick_leader = row.expected.moves_leader and _leader_stays(stage, diagnoses[-1])
            if not row.expected.stops_writes:
                clients.await_progress(time.monotonic(), LIMITS_S["command"] * patience)
            runs = [each.result() for each in (*early.values(), *late.values())]
        healed = _mark(stage, "the fault is healed")
        recovery_s = LIMITS_S["recovery"] * patience
        health = operator.await_health(healed + recovery_s)
        clients.await_progress(healed, recovery_s)
        recovered = _mark(stage, "the wait for the recovery is over")
        runs += [each.result() for each in operator.start_all().values()]
        return Record(
            began=began,
            healed=healed,
            recovered=recovered,
            ended=time.monotonic(),
            activities=clients.activities,
            notes=clients.notebook.read(),
            exited=clients.exited,
            runs=[*runs, *diagnoses, health],
            diagnosis=diagnoses[-1],
            signals=[while_idle, *signals],
            has_sick_leader=has_sick_leader,
            trees=trees.final_trees(servers, clients),
            restored=trees.restored_tree(servers, clients, LIMITS_S["backup"] * patience),
        )
