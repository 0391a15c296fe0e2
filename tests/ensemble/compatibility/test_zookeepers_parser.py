"""ZooKeeper's own Java classes, which Curator, Flink and Spark use, parse /zookeeper/config."""

import subprocess
from pathlib import Path

import pytest

from coord.core.consensus.configuration import Configuration, EnsembleMember, MemberRole
from coord.core.operations.ensemble import configuration_text
from tests.ensemble.conftest import require_zookeeper
from tests.operations.server import SETTINGS
from tests.support.servers import JVM_QUICK, ZooKeeperEnsemble

READER = Path(__file__).with_name("ReadConfiguration.java")


@pytest.mark.zookeeper
def test_the_configuration_is_read_by_zookeepers_own_classes():
    require_zookeeper()
    members = (
        EnsembleMember(1, 1, MemberRole.VOTER, "10.0.0.1:2888", "10.0.0.1:2181"),
        EnsembleMember(2, 1, MemberRole.VOTER, "[fd00::2]:65000", "[fd00::2]:2181"),
        EnsembleMember(3, 1, MemberRole.OBSERVER, "127.0.0.1:2888", "0.0.0.0:2183"),
        EnsembleMember(4, 1, MemberRole.VOTER, "[::1]:1", "[::]:65535"),
    )
    text = configuration_text(Configuration(1, b"", "majority", members), 0x1F, SETTINGS)
    jars = ":".join(map(str, ZooKeeperEnsemble.jars))
    command = ["java", *JVM_QUICK, "-cp", jars, str(READER)]
    done = subprocess.run(command, input=text, capture_output=True, timeout=60, check=False)
    assert done.returncode == 0, done.stderr.decode()
    assert done.stdout.decode().splitlines() == [
        "1 PARTICIPANT 10.0.0.1 2181",
        "2 PARTICIPANT fd00:0:0:0:0:0:0:2 2181",
        "3 OBSERVER 127.0.0.1 2183",
        "4 PARTICIPANT 0:0:0:0:0:0:0:1 65535",
        "version 31",
    ]
