"""`python -m tests.ensemble.catchup` is `python -m benchmarks catchup`: scripts may name it so."""

import os
import sys

if __name__ == "__main__":
    os.execv(sys.executable, [sys.executable, "-m", "benchmarks", "catchup", *sys.argv[1:]])
