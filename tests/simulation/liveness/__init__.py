"""The `liveness` run: locks must last, and pass on, under lasting faults that coord must survive.

`plan` describes the faults, and `run` states the invariants that must hold under them.
"""
