"""`python -m tests.models` runs `tests.proofs.models`."""

import sys

from tests.proofs.models.__main__ import main

if __name__ == "__main__":
    sys.exit(main())
