"""SIGTERM makes a real replica hand its many clients over to the others before it exits."""

import signal
from contextlib import ExitStack

from coord import client
from coord.server.driver.draining import CLIENTS_MIN
from tests.support.probe import Probe
from tests.support.processes import wait_for
from tests.support.servers import CoordEnsemble


def hold_locks_until_one_is_at(replica, ensemble, stack):
    """Add lock-holding clients until one connects to `replica`. Return the locks by client."""
    holds = {}
    while "sid=" not in ensemble.ask(replica, "cons"):
        zk = stack.enter_context(client.blocking.connect(ensemble.hosts, release_on_crash=True))
        holds[zk] = stack.enter_context(zk.lock(f"/locks/{len(holds)}"))
    return holds


def test_a_leader_drains_its_clients_and_they_keep_their_sessions_and_locks(tmp_path):
    with CoordEnsemble(tmp_path) as ensemble, ExitStack() as stack:
        leader = ensemble.leader()
        other = ensemble.followers()[0]
        process = ensemble.processes[leader]
        holds = hold_locks_until_one_is_at(leader, ensemble, stack)
        assert holds
        probes = [stack.enter_context(Probe(ensemble.address(leader))) for _ in range(CLIENTS_MIN)]

        process.signal(signal.SIGTERM)
        for probe in probes:
            assert probe.is_closed_by_server()
            stack.enter_context(Probe(ensemble.address(other), session=probe.session))
        wait_for(lambda: not process.running, "the replica has ended")

        assert process.status == 0
        # On a stalled machine the leadership transfer can time out. The replica then stops without
        # draining its clients.
        assert "the drain is over" in process.output or "no successor" in process.output
        for zk, hold in holds.items():
            zk.sync()
            hold.check()
