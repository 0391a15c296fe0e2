"""Tests of `coord.core.replica`, in memory: of its clients, sessions, peers, writes and more.

The fixture `served` is one replica without consensus. The fixture `ensemble` has complete replicas.
"""
