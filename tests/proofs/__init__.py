"""The evidence for safety: simulation, exploration, Promela models, and injected faults."""
