"""Boots the test cluster as process 1 of its namespaces. When it exits, the cluster ends.

usage, by launch.py: python -m tests.machines.cluster.boot WORK (--keep | SCENARIO [STEP...])
"""

import os
import signal
import subprocess
import sys
from pathlib import Path

from tests.machines.cluster.cluster import CLIENTS_NODE, Cluster
from tests.machines.cluster.control_plane import start, start_control_plane
from tests.machines.cluster.scenario import chosen_steps, play
from tests.machines.cluster.standin import network
from tests.support.pages import ROOT


def boot(cluster: Cluster) -> None:
    # This hides the host's sockets, and keeps the names of network namespaces private.
    subprocess.run(["mount", "--types", "tmpfs", "private", "/run"], check=True)
    network.create_hub()
    start_control_plane(cluster)
    standin = (sys.executable, "-u", "-m", "tests.machines.cluster.standin", cluster.work)
    start(cluster.work, "standin", *standin, cwd=ROOT)
    cluster.eventually(f"kubectl get serviceaccount/default node/{CLIENTS_NODE}")
    cluster.run("kubectl wait --for=condition=Ready nodes --all --timeout=2m")


def main(work: str, *wanted: str) -> None:
    assert os.getpid() == 1, "this changes the network and /run: use `python -m tests.machines`"
    cluster = Cluster(Path(work))
    if wanted == ("--keep",):
        boot(cluster)
        print(f"The cluster is up until you end this command. Use it with: {work}/enter COMMAND")
        signal.pause()
    else:
        steps = chosen_steps(*wanted)
        boot(cluster)
        play(cluster, steps)


if __name__ == "__main__":
    main(*sys.argv[1:])
