"""Fetches pinned sets of jars from Maven Central with `mvn`, and keeps them in a cache folder.

`python3 -m tests.support.maven zookeeper` prints the folder of a set. CI needs none of them.
"""

import argparse
import hashlib
import shutil
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path

CACHE = Path.home() / ".cache/coord-jars"
VERSIONS = {"zookeeper": "3.9.6", "curator": "5.9.0", "kafka": "3.9.1"}

_ZOOKEEPER = f"org.apache.zookeeper:zookeeper:{VERSIONS['zookeeper']}"
_NO_LOG = "org.slf4j:slf4j-nop:2.0.13"
SETS = {
    # ZooKeeper's own POM lists only what its client needs.
    "zookeeper": (
        _ZOOKEEPER,
        "io.dropwizard.metrics:metrics-core:4.1.12.1",
        "org.xerial.snappy:snappy-java:1.1.10.5",
        "commons-cli:commons-cli:1.5.0",
        "org.eclipse.jetty:jetty-servlet:9.4.57.v20241219",
        "com.fasterxml.jackson.core:jackson-databind:2.15.2",
        _NO_LOG,
    ),
    "curator": (_ZOOKEEPER, f"org.apache.curator:curator-recipes:{VERSIONS['curator']}", _NO_LOG),
    "kafka": (
        f"org.apache.kafka:kafka_2.13:{VERSIONS['kafka']}",
        f"org.apache.kafka:kafka-tools:{VERSIONS['kafka']}",
    ),
}
"""Each set's artifacts. Their POMs pin the versions of the other jars."""

FETCH_S = 900
_COPY = "org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy-dependencies"
_POM = """<project><modelVersion>4.0.0</modelVersion>
<groupId>coord</groupId><artifactId>jars</artifactId><version>0</version>
<dependencies>{}</dependencies></project>
"""
# Without a configuration, logback prints every request, which would slow ZooKeeper in benchmarks.
_DEPENDENCY = """
<dependency><groupId>{}</groupId><artifactId>{}</artifactId><version>{}</version><exclusions>
<exclusion><groupId>ch.qos.logback</groupId><artifactId>*</artifactId></exclusion>
</exclusions></dependency>
"""


class FetchError(RuntimeError):
    """A set of jars is not in the cache, and could not be fetched."""


def fetch(name: str, cache: Path = CACHE) -> Path:
    """Return the folder with the jars of a set. Only the first call needs Maven and a network."""
    pom = _POM.format("".join(_DEPENDENCY.format(*each.split(":")) for each in SETS[name]))
    # The digest gives a changed set a new folder.
    digest = hashlib.sha256(pom.encode()).hexdigest()[:8]
    folder = cache.resolve() / f"{name}-{VERSIONS[name]}-{digest}"
    if not folder.exists():
        _download(pom, folder)
    return folder


def jars(name: str, cache: Path = CACHE) -> Sequence[Path]:
    return sorted(fetch(name, cache).glob("*.jar"))


def class_path(name: str, cache: Path = CACHE) -> str:
    return ":".join(map(str, jars(name, cache)))


def _download(pom: str, folder: Path) -> None:
    """Create `folder` in one step, so that an interrupted run leaves no incomplete set."""
    if shutil.which("mvn") is None:
        raise FetchError(f"cannot fetch {folder.name}: install Maven, in Debian the package maven")
    folder.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=folder.parent) as work:
        Path(work, "pom.xml").write_text(pom)
        command = ["mvn", "--batch-mode", "--quiet", "--strict-checksums", _COPY]
        done = subprocess.run(command, cwd=work, capture_output=True, text=True, timeout=FETCH_S)
        if done.returncode:
            raise FetchError(f"mvn could not fetch {folder.name}:\n{done.stdout}{done.stderr}")
        try:
            Path(work, "target/dependency").rename(folder)
        except OSError:
            if not folder.exists():  # otherwise another process has fetched the set meanwhile
                raise


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("set", choices=SETS)
    print(fetch(parser.parse_args().set))
