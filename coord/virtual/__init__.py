"""A virtual world for real replicas: time, disks, network and processes, all in memory.

The test kit, the console's simulator, the simulation, the exploration and the papers' benchmarks
are built from these parts. Each adds its own faults, delays and checks.
"""
