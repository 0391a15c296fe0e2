"""Runs the real code of replicas with simulated time, disks, network and processes, all in memory.

The client's test kit, the console's simulator, the simulation tests and some benchmarks are built
from these parts. Each adds its own faults, delays and checks.
"""
