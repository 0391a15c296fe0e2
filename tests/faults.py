"""`python -m tests.faults` runs `tests.proofs.faults`."""

import sys

from tests.proofs.faults.__main__ import main

if __name__ == "__main__":
    sys.exit(main())
