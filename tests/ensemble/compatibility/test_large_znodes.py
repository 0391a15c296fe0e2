"""Large znodes and replies, as Solr and Pulsar use them with a `jute.maxbuffer` of 10 MiB."""

import random
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from coord import client
from tests.ensemble.conftest import require_zookeeper
from tests.support.commands import coord_here
from tests.support.probe import Probe
from tests.support.servers import JVM_QUICK, CoordEnsemble, ZooKeeperEnsemble

FLAG = "-Djute.maxbuffer=10485760"
PROGRAM = Path(__file__).with_name("LargeAnswers.java")


class StartedAsZooKeeper(CoordEnsemble):
    """A coord replica that starts from a zoo.cfg, with `jute.maxbuffer` in SERVER_JVMFLAGS."""

    def environment(self):
        return super().environment() | {"SERVER_JVMFLAGS": f"-Xmx1g {FLAG}"}

    def command(self, replica):
        file, port = self.folder / str(replica) / "zoo.cfg", self.client_ports[replica]
        file.parent.mkdir(parents=True, exist_ok=True)
        lines = f"clientPort={port}\nclientPortAddress=127.0.0.1\ntickTime={self.tick_ms}\n"
        file.write_text(f"dataDir={file.parent / 'data'}\n{lines}")
        return [sys.executable, "-m", "coord", "serve", str(file)]


def java_answers(ensemble) -> list[str]:
    jars = ":".join(map(str, ZooKeeperEnsemble.jars))
    command = ["java", *JVM_QUICK, FLAG, "-cp", jars, str(PROGRAM), ensemble.hosts]
    done = subprocess.run(command, capture_output=True, text=True, timeout=240, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


@pytest.mark.zookeeper
def test_javas_client_gets_zookeepers_answers_for_50_000_names_and_9_mib(tmp_path):
    require_zookeeper()
    with StartedAsZooKeeper(tmp_path / "coord", 1) as coord:
        ours = java_answers(coord)
    with ZooKeeperEnsemble(tmp_path / "zookeeper", 1, jvm=[*JVM_QUICK, FLAG]) as zookeeper:
        assert ours == java_answers(zookeeper)
    assert [line.split(",")[0] for line in ours] == [
        "error -101",
        "50000 names",
        "null",
        *[f"{9 << 20} bytes"] * 2,
        "0 names",
    ]


def test_the_largest_znode_reaches_every_replica_and_reader_and_a_backup(tmp_path):
    old, new = (random.Random(seed).randbytes((16 << 20) - 100) for seed in (1, 2))
    with CoordEnsemble(tmp_path, 3, request_bytes_max=16 << 20) as ensemble:
        leader, (home, emptied) = ensemble.leader(), ensemble.followers()
        epoch = ensemble.metrics(leader)["zk_coord_epoch"]
        with (
            Probe(ensemble.address(home)) as writer,  # our client sends 1 MiB at most
            client.blocking.connect(ensemble.hosts_of([leader])) as zk,
        ):
            writer.create("/large", old)
            since = writer.stat("/large").mzxid
            writer.set("/large", new)
            with zk.changes("/large", since=since) as changes:
                assert [each.data == new for each in next(changes).changes] == [True]
            snapshot = zk.snapshot()
            for _ in range(3):
                snapshot.get("/large")
            assert [each.data == new for each in snapshot.read()] == [True] * 3
        ensemble.kill(emptied)
        shutil.rmtree(tmp_path / str(emptied) / "data")
        ensemble.restart(emptied)
        ensemble.agree()
        assert ensemble.metrics(ensemble.leader())["zk_coord_epoch"] == epoch
        backup = str(tmp_path / "backup")
        assert coord_here("backup", backup, "--hosts", ensemble.hosts).returncode == 0
    restored = CoordEnsemble(tmp_path / "restored", 1)
    assert coord_here("restore", backup, restored.command(1)[-1]).returncode == 0
    with restored, Probe(restored.address(1)) as reader:
        is_same = reader.get("/large")[0] == new
        assert is_same
