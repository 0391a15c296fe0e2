"""`python -m tests.ensemble.kills` is `python -m benchmarks kills`: scripts may name it so."""

import os
import sys

if __name__ == "__main__":
    os.execv(sys.executable, [sys.executable, "-m", "benchmarks", "kills", *sys.argv[1:]])
