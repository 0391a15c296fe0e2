"""Damages the end of a simulated replica's log."""

from tests.simulation.ensemble import SimulatedEnsemble


def damage(ensemble: SimulatedEnsemble, number: int, *, lost: int) -> None:
    """Stop a replica, and let the last entries of its log be unreadable."""
    ensemble.stop(number)
    disk = ensemble.hosts[number].disk
    disk.damage(disk.last_index - lost + 1)
