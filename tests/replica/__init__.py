"""Tests of `coord.replica`, in memory: sessions, leases, lag and the disk reserve.

`served` has one replica without consensus, and `ensemble` has complete replicas.
"""
