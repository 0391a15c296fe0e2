"""The Java process in which Curator takes locks. All rounds share it, so that it stays warm."""

import json
import select
import shutil
import subprocess
import time
import zipfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Self

from benchmarks.uses.client_processes import Failed
from tests.support import other_clients
from tests.support.processes import PATIENCE_S
from tests.support.servers import JVM_BENCHMARK

PROGRAM = Path(__file__).with_name("CuratorLocks.java")
RECIPES = "curator-recipes*.jar"
PROPERTIES = "META-INF/maven/org.apache.curator/curator-recipes/pom.properties"


def curator_jars(folder: Path | None) -> Sequence[Path]:
    """Return Curator's class path: the jars in a folder, or else Debian's."""
    if folder:
        return sorted(folder.glob("*.jar"))
    return [Path(each) for each in other_clients.CLASSPATH.split(":")]


def curator_missing(folder: Path | None) -> str | None:
    """Return why Curator cannot run on this machine, or None if it can."""
    if shutil.which("javac") is None:
        return "javac is not installed"
    if not all(jar.exists() for jar in curator_jars(folder)):
        return "the Debian package libcurator-recipes-java is not installed"
    return None


class JavaClient:
    """Runs `PROGRAM` during a `with` block. The head of that file has its input and output."""

    def __init__(self, jars: Sequence[Path]) -> None:
        [recipes] = (jar for jar in jars if jar.match(RECIPES))
        with zipfile.ZipFile(recipes) as jar:
            lines = jar.read(PROPERTIES).decode().splitlines()
        [self.version] = (each.partition("=")[2] for each in lines if each.startswith("version="))
        self._command = ["java", *JVM_BENCHMARK, "-cp", ":".join(map(str, jars)), str(PROGRAM)]

    def __enter__(self) -> Self:
        pipe = subprocess.PIPE
        self._process = subprocess.Popen(self._command, stdin=pipe, stdout=pipe, bufsize=0)
        self._unread = b""
        return self

    def __exit__(self, *_: object) -> None:
        with self._process:
            self._process.kill()

    def tell(self, *words: object) -> None:
        """Send one line."""
        assert self._process.stdin is not None
        if self._process.poll() is not None:
            raise Failed("Curator's process has ended")
        self._process.stdin.write(f"{' '.join(map(str, words))}\n".encode())

    def hear(self) -> Any:
        """Wait for the next line, and return its JSON."""
        output = self._process.stdout
        assert output is not None
        while b"\n" not in self._unread:
            if not select.select([output], [], [], PATIENCE_S)[0]:
                self._process.kill()  # or its late answer would count for the next round
                raise Failed(f"Curator has not answered for {PATIENCE_S:.0f} s")
            if not (more := output.read(1 << 16)):
                raise Failed("Curator's process has ended")
            self._unread += more
        line, _, self._unread = self._unread.partition(b"\n")
        return json.loads(line)

    def cpu_seconds(self) -> float:
        """Return the process's CPU time, by the clock of clock_getcpuclockid."""
        return time.clock_gettime(~self._process.pid << 3 | 2)
