"""Where Debian installs ZooKeeper's clients for Java and Go."""

import os
import shutil
from pathlib import Path

import pytest

JAVA = Path("/usr/share/java")
JARS = ("zookeeper", "curator-recipes", "curator-framework", "curator-client", "guava", "slf4j-nop")
CLASSPATH = ":".join(str(JAVA / f"{name}.jar") for name in JARS)
JVM = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")


def require_curator():
    if shutil.which("javac") is None or not (JAVA / "curator-recipes.jar").exists():
        pytest.skip("no Curator to contend with: javac or libcurator-recipes-java is missing")


GOPATH = os.environ.get("COORD_TEST_GOPATH", "/usr/share/gocode")
"""The GOPATH with go-zookeeper. Debian's is from 2018; the variable can select a newer one."""
