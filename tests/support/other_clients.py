"""Where Debian installs ZooKeeper's clients for Java and Go."""

import os
import shutil
from pathlib import Path

import pytest

JAVA = Path("/usr/share/java")
JARS = ("zookeeper", "curator-recipes", "curator-framework", "curator-client", "guava", "slf4j-nop")
OTHER_CURATOR = os.environ.get("COORD_TEST_CURATOR")
"""A folder of jars to use instead of Debian's, as `python3 -m tests.support.maven curator` has."""
DEBIANS = ":".join(str(JAVA / f"{name}.jar") for name in JARS)
CLASSPATH = f"{Path(OTHER_CURATOR).resolve()}/*" if OTHER_CURATOR else DEBIANS
JVM = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")


def require_curator() -> None:
    is_there = OTHER_CURATOR or (JAVA / "curator-recipes.jar").exists()
    if shutil.which("javac") is None or not is_there:
        pytest.skip("no Curator to contend with: javac or libcurator-recipes-java is missing")


GOPATH = os.environ.get("COORD_TEST_GOPATH", "/usr/share/gocode")
"""The GOPATH with go-zookeeper. Debian's is from 2018; the variable can select a newer one."""
