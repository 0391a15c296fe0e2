"""`python -m tests.ensemble.restart` is `python -m benchmarks restart`: scripts may name it so."""

import sys

from benchmarks.restart import main

if __name__ == "__main__":
    main(sys.argv[1:])
