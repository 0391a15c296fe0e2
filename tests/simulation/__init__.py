"""A deterministic simulation of whole ensembles under faults that are drawn from a seed.

`__main__` describes the kinds of run, and `invariant_table` lists what they check.
"""
