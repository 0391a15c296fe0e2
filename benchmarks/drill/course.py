"""The course of one row: set-up, fault, recovery, and the reading of the trees."""

import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime
from pathlib import Path

from benchmarks.drill import trees
from benchmarks.drill.clients import Clients
from benchmarks.drill.commands import Operator
from benchmarks.drill.faults import Stage
from benchmarks.drill.network import Network
from benchmarks.drill.notes import Event
from benchmarks.drill.plan import REPLICAS, Plan
from benchmarks.drill.rows import Row
from benchmarks.drill.servers import Servers
from benchmarks.drill.verdict import LIMITS_S, Record
from tests.support.stalling_disks import disk_at


@contextmanager
def _staged(row: Row, folder: Path, python: Path, patience: float) -> Iterator[Stage]:
    with ExitStack() as stack:
        servers = Servers(folder, python, Network(stack))
        disks = {each: stack.enter_context(disk_at(servers.data_folder(each))) for each in REPLICAS}
        stack.enter_context(servers)
        leader = servers.leader()
        sick = leader if row.hits_leader else servers.followers()[0]
        plan = Plan(str(folder), sick, patience, row.expected.stops_writes, row.has_bulk_writer)
        clients = stack.enter_context(Clients(servers, plan))
        clients.start()
        if servers.leader() != leader:  # so many starts can cause an election on a busy machine
            servers.coord("leader", "move", str(leader))
        yield Stage(plan, servers, disks, clients)


def _mark(stage: Stage, step: str) -> float:
    """Note a step for those who read the logs, and return its time."""
    stage.clients.notebook.note(Event.STEP, f"{datetime.now(UTC).isoformat()} {step}")
    return time.monotonic()


def run_row(row: Row, folder: Path, python: Path, patience: float) -> Record:
    """Put new servers and clients through one fault, and return what has happened."""
    with (
        _staged(row, folder, python, patience) as stage,
        Operator(stage.servers, stage.plan) as operator,
    ):
        servers, clients = stage.servers, stage.clients
        began = _mark(stage, f"replica {stage.plan.sick} falls sick")
        early = operator.start_all(after_s=2)
        with row.fault(stage):
            time.sleep(row.seconds * patience)
            # Healing would rescue whoever is stuck. So the fault goes on until each client and
            # command has got through, or has exceeded its limit.
            late = operator.start_all()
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
            runs=[*runs, health],
            diagnosis=late["status"].result(),
            trees=trees.final_trees(servers, clients),
            restored=trees.restored_tree(servers, clients, LIMITS_S["backup"] * patience),
        )
