"""Runs a scenario: a module of this package whose dict STEPS maps names to functions.

Each step takes the `Cluster`, and may return a few words on what it has shown. To run steps in a
cluster that was started with `--keep`, from the checkout:

    WORK/enter python -m tests.machines.cluster.scenario SCENARIO [STEP...]
"""

import importlib
import os
import sys
import time
from collections.abc import Callable
from pathlib import Path

from tests.machines.cluster.cluster import Cluster

Steps = dict[str, Callable[[Cluster], str | None]]
OVERVIEW = """
kubectl get pods,persistentvolumeclaims --all-namespaces --output wide
kubectl events --all-namespaces --types Warning | tail --lines 20
tail --lines 20 standin.log
"""


def chosen_steps(scenario: str, *only: str) -> Steps:
    steps = importlib.import_module(f"tests.machines.cluster.{scenario}").STEPS
    if unknown := [name for name in only if name not in steps]:
        sys.exit(f"{scenario} has no step {', '.join(unknown)}: choose from {', '.join(steps)}")
    return {name: step for name, step in steps.items() if not only or name in only}


def play(cluster: Cluster, steps: Steps) -> None:
    met = []
    for name, step in steps.items():
        print(f"== {name}", flush=True)
        began = time.monotonic()
        try:
            shown = step(cluster)
        except Exception:
            print(cluster.sh(OVERVIEW, cwd=cluster.work).output, flush=True)
            raise
        met.append(f"{name}: {shown}" if shown else name)
        print(f"passed in {time.monotonic() - began:.0f} s: {met[-1]}", flush=True)
    (cluster.work / "met").write_text("\n".join(met))


if __name__ == "__main__":
    assert Path("/run/etcd").exists(), "run this with the script `enter` of a cluster"
    play(Cluster(Path(os.environ["KUBECONFIG"]).parent), chosen_steps(*sys.argv[1:]))
