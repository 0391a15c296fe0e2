"""Tests of `coord.virtual`: the time, network, disk and processes of replicas in memory."""
