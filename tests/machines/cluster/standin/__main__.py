"""Runs the stand-in for the kubelets, kube-proxy, the network plugin and the volume provisioner.

usage, by boot.py: python -m tests.machines.cluster.standin WORK
"""

import os
import sys
from functools import partial
from pathlib import Path

from tests.machines.cluster.standin import services
from tests.machines.cluster.standin.disks import Disks
from tests.machines.cluster.standin.nodes import Nodes
from tests.machines.cluster.standin.policies import enforce_policies
from tests.machines.cluster.standin.streams import serve_streams
from tests.machines.cluster.standin.world import World, after_changes, spawn


def main(work: Path) -> None:
    os.umask(0o022)
    world = World(work)
    disks = Disks(world)
    nodes = Nodes(world, disks)
    after_changes([world.pods], nodes.follow_pods)
    after_changes([world.claims, world.disks], disks.provision)
    route = partial(services.route_services, world)
    after_changes([world.services, world.slices], route, services.LAG_S)
    after_changes([world.policies, world.pods, world.namespaces], partial(enforce_policies, world))
    world.start()
    spawn(nodes.keep_reporting)
    serve_streams(work, nodes)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
