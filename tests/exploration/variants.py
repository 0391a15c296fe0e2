"""Bugs that can be patched into the consensus code, to show that the state search finds them."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest

from coord.core.consensus import checks
from tests.simulation.bank import quorums
from tests.simulation.bank.disks import ack_before_the_sync
from tests.simulation.disk import SimulatedDisk
from tests.simulation.invariants import Invariants


def reads_confirmed_by_the_leader_alone(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(checks, "read_confirmation_reaches", lambda _, answered: max(answered.values()))


VARIANTS: dict[str, Callable[[pytest.MonkeyPatch], None]] = {
    variant.__name__: variant
    for variant in (
        ack_before_the_sync,
        quorums.election_quorum_one_short,
        quorums.old_entries_committed_by_counting,
        reads_confirmed_by_the_leader_alone,
        quorums.replication_quorum_one_short,
    )
}


@contextmanager
def with_variant(name: str) -> Iterator[None]:
    """Patch in the bug `name`, and turn off the checks of each sent message and each disk write.

    The search must then find the bug by its consequences.
    """
    with pytest.MonkeyPatch.context() as patch:
        VARIANTS[name](patch)
        patch.setattr(Invariants, "said", lambda invariants, disk, frame: None)
        patch.setattr(SimulatedDisk, "_check", lambda disk: None)
        yield
