"""`--accept-loss`: an import or an export loses nothing without that option."""

from collections.abc import Sequence

from coord.cli.output import REFUSED, give_up


def refuse_losses(losses: Sequence[str], verb: str) -> None:
    """End the command if there are losses, and name them all. `verb` is the command's name."""
    if losses:
        give_up(
            f"nothing was {verb}ed, because of what would be lost: {'; '.join(losses)}. To {verb}"
            " all the same, add --accept-loss",
            REFUSED,
        )
