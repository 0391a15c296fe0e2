"""Damages the end of a simulated replica's log."""

from tests.simulation.ensemble import SimulatedEnsemble


def damage(ensemble: SimulatedEnsemble, number: int, *, lost: int) -> None:
    """Stop the replica `number`, and damage its log so that it loses its last `lost` entries."""
    ensemble.stop(number)
    disk = ensemble.hosts[number].disk
    disk.damage(disk.last_index - lost + 1)
