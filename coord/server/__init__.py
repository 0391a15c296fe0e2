"""A replica's process and its files: all of its I/O. `main` builds it."""
