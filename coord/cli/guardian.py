"""A `coord lock` of releases 0.1 to 0.3 runs this file once it connects, also after an upgrade."""

import sys
from pathlib import Path

if __name__ == "__main__":
    sys.path.append(str(Path(__file__).parents[2]))  # it runs without site-packages
    from coord.cli.child.guardian import main

    main()
