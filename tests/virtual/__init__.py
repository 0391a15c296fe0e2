"""Tests of `coord.core.virtual`: the time, network, disk and processes of replicas in memory."""
