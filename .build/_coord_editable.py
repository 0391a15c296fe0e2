"""Lets `import coord` find the checkout of an editable installation. coord.pth imports this.

With the checkout in `sys.path`, every program would also see `tests`, `benchmarks` and `client`.
"""

import sys


class CoordCheckout:
    """A finder of `sys.meta_path`."""

    @staticmethod
    def find_spec(name, _path=None, _target=None):
        if name != "coord":
            return None
        from importlib.machinery import PathFinder

        return PathFinder.find_spec(name, ["CHECKOUT"])  # backend.py fills in the folder


sys.meta_path.append(CoordCheckout)
