"""An in-memory ensemble with a real ensemble's timeouts, and clients that a test drives."""

from typing import Any

import attrs

from coord.base.wire.opcodes import OpCode
from coord.base.wire.requests import AuthRequest
from tests.replica.served import ServedClient
from tests.simulation.ensemble import SimulatedEnsemble
from tests.simulation.replica_process import ReplicaProcess


class WakingClient(ServedClient):
    def send_frame(self, body: bytes) -> None:
        super().send_frame(body)
        self.served.host.wake_after(0)  # input on a real socket wakes the replica too


class ServedEnsemble(SimulatedEnsemble):
    """Complete replicas in memory, on a simulated network and clock.

    The voters have the ids 1 to `voters`. `ensemble[1]` is the running process of replica 1.
    """

    def __init__(
        self, voters: int, quorums: str = "majority", *, founded_with: Any = (), **plan: Any
    ) -> None:
        """`founded_with` overrides settings of the ensemble, such as `{"ttl_nodes": True}`."""
        self.settings = attrs.evolve(self.settings, **dict(founded_with))
        times = {"heartbeat_ms": 100, "election_ms": 1000, "tick_ms": 2000}
        super().__init__(voters, quorums, **times | plan)

    @classmethod
    def led(cls, *arguments: Any, **more: Any) -> ServedEnsemble:
        """Create an ensemble and run it for 2 s, in which it elects a leader."""
        ensemble = cls(*arguments, **more)
        ensemble.run(2000)
        return ensemble

    def __getitem__(self, number: int) -> ReplicaProcess:
        life = self.hosts[number].life
        assert life is not None, f"replica {number} is down"
        return life

    def client(self, number: int) -> ServedClient:
        """Connect a new client to replica `number`, run for 200 ms, and require an answer."""
        client = WakingClient(self[number])
        client.connect()
        self.run(200)
        assert client.received_frames()
        return client


def superuser(ensemble, replica):
    client = ensemble.client(replica)
    client.send(OpCode.AUTH, AuthRequest(0, "digest", b"super:secret"), xid=-4)
    assert client.replies() == [(-4, 0, b"")]
    return client
