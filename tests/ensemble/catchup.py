"""`python -m tests.ensemble.catchup` is `python -m benchmarks catchup`: scripts may name it so."""

import sys

from benchmarks.catchup import main

if __name__ == "__main__":
    main(sys.argv[1:])
