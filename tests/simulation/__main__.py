"""`python -m tests.simulation` runs `tests.proofs.simulation`."""

import sys

from tests.proofs.simulation.__main__ import main

if __name__ == "__main__":
    sys.exit(main())
