"""The simulated ensemble with the times of a real one, and clients that a test plays."""

from typing import Any

import attrs

from coord.wire.opcodes import OpCode
from coord.wire.requests import AuthRequest
from tests.replica.served import ServedClient
from tests.simulation.ensemble import SimulatedEnsemble
from tests.simulation.replica_process import ReplicaProcess


class WakingClient(ServedClient):
    def send_frame(self, body: bytes) -> None:
        super().send_frame(body)
        self.served.host.wake_after(0)  # as a socket does


class ServedEnsemble(SimulatedEnsemble):
    """Replicas 1 to `voters`; `ensemble[1]` is the first one."""

    def __init__(
        self, voters: int, quorums: str = "majority", *, founded_with: Any = (), **plan: Any
    ) -> None:
        """`founded_with`: settings that are to be others."""
        self.settings = attrs.evolve(self.settings, **dict(founded_with))
        times = {"heartbeat_ms": 100, "election_ms": 1000, "tick_ms": 2000}
        super().__init__(voters, quorums, **times | plan)

    @classmethod
    def led(cls, *arguments: Any, **more: Any) -> "ServedEnsemble":
        """One that has a leader, whom all others follow."""
        ensemble = cls(*arguments, **more)
        ensemble.run(2000)
        return ensemble

    def __getitem__(self, number: int) -> ReplicaProcess:
        life = self.hosts[number].life
        assert life is not None, f"replica {number} is down"
        return life

    def client(self, number: int) -> ServedClient:
        """A client of a replica, its session attached."""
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
