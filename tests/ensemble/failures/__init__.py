"""Tests of real replicas under kills, power cuts, overload, and faults of disks and networks."""
