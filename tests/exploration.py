"""`python -m tests.exploration` runs `tests.proofs.exploration`."""

import sys

from tests.proofs.exploration.__main__ import main

if __name__ == "__main__":
    sys.exit(main())
