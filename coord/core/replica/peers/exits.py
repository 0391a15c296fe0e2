"""Why a replica must exit when a peer shows that its data folder is the wrong one."""

from coord.base.frozen import frozen


@frozen
class Witness:
    """The peer that has shown it."""

    replica: int
    address: str


class ForeignEnsembleError(Exception):
    """This data folder belongs to another ensemble than those of the other members."""


class ReplacedEnsembleError(ForeignEnsembleError):
    """A peer serves an ensemble that was restored or rescued after this folder's was founded."""

    def __init__(self, witness: Witness, ensemble: int) -> None:
        super().__init__(
            f"replica {witness.replica} at {witness.address} served an ensemble that was founded"
            " later than that of this data folder"
        )
        self.ensemble = ensemble
        """The later ensemble's number; 0 if the peer's release does not tell it."""


class OutdatedFolderError(Exception):
    """This data folder is an older copy: another member has seen it hold more."""

    def __init__(self, witness: Witness, reason: str) -> None:
        super().__init__(
            f"replica {witness.replica} at {witness.address} had seen this replica with newer data"
            f" ({reason})"
        )
