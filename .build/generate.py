"""Writes every generated file anew, in an environment in which coord is installed.

    python3 .build/generate.py

That is the client's stubs, the reference pages, the manifest for Kubernetes, the copies in
docs/deployment, and the outputs in the transcripts of consensus.
tests/gates/released.txt is left alone, because only a release adds to it.
"""

import subprocess
import sys
from pathlib import Path

GENERATORS = (
    ".build/stub.py",
    ".build/reference.py",
    ".build/command_reference.py",
    ".build/metric_reference.py",
    ".build/manifest.py",
    ".build/deployment.py",
    "-m tests.consensus.transcript",
)

if __name__ == "__main__":
    for generator in GENERATORS:
        command = [sys.executable, *generator.split()]
        if subprocess.run(command, cwd=Path(__file__).parents[1], check=False).returncode:
            sys.exit(f"python3 {generator} has failed: mend the cause above, and run this again")
