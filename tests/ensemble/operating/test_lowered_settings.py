"""Replicas restart with limits lower than their existing znodes and sessions already use."""

import shutil

import pytest
from kazoo.exceptions import ConnectionLoss

from coord import client
from tests.support.commands import coord_here
from tests.support.servers import CoordEnsemble, kazoo

LARGE = b"x" * 2_000_000


class LoweredEnsemble(CoordEnsemble):
    limits = {"request_bytes_max": 4_000_000, "session_max_ms": 120_000}

    def settings(self, replica):
        return self.limits

    def lower(self, **limits):
        self.stop()
        self.limits = limits
        for replica in self.ids:
            self.command(replica)


def test_large_znodes_and_long_sessions_outlive_lower_limits(tmp_path):
    with LoweredEnsemble(tmp_path, 3) as ensemble:
        with kazoo(ensemble.hosts) as writer:  # our client sends 1 MiB at most
            writer.create("/large", LARGE)
        with client.blocking.connect(ensemble.hosts, session_timeout=120) as zk:
            zk.create("/mine", ephemeral=True)
            session = zk.session.id
            ensemble.lower(session_max_ms=60_000, outstanding_max=1)
            shutil.rmtree(tmp_path / "3" / "data")
            ensemble.start()
            assert zk.get("/large").data == LARGE
            assert zk.exists("/mine").ephemeral_owner == zk.session.id == session
            assert zk.session.timeout == 120
            with client.blocking.connect(ensemble.hosts, session_timeout=120) as new:
                assert new.session.timeout == 60
            ensemble.agree()
            backup = str(tmp_path / "backup")
            assert coord_here("backup", backup, "--hosts", ensemble.hosts).returncode == 0
            with kazoo(ensemble.hosts) as writer, pytest.raises(ConnectionLoss):
                writer.set("/large", LARGE)
            zk.set("/large", b"small")
            zk.put_many({f"/{number}": b"" for number in range(20)})
        ensemble.agree()
