"""A `coord lock` of release 0.3 on Windows starts its guardian from here, also after an upgrade."""

from coord.cli.child.windows_jobs import main as guard

__all__ = ["guard"]
