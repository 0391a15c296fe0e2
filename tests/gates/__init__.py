"""Checks of the whole repository: linters, types, builds, the manual and deployment files."""
