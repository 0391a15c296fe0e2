"""`python -m tests.simulation.bank` runs `tests.proofs.simulation.bank`."""

import sys

from tests.proofs.simulation.bank.__main__ import main

if __name__ == "__main__":
    sys.exit(main())
