"""Only the commands. The simulation is in `tests.proofs.simulation`."""
