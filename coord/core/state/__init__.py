"""The state of a replica: znodes, sessions and watches. Deterministic."""
