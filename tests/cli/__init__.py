"""Tests of the `coord` command, mostly inside this process and against ensembles in memory."""
