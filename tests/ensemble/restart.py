"""`python -m tests.ensemble.restart` is `python -m benchmarks restart`: scripts may name it so."""

import os
import sys

if __name__ == "__main__":
    os.execv(sys.executable, [sys.executable, "-m", "benchmarks", "restart", *sys.argv[1:]])
