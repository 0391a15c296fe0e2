"""The reasons for which the switch is refused. Each one's text names its cure."""


class NotYet(Exception):  # noqa: N818 - says what it is
    """The switch was refused, and nothing has changed."""


class Bypassed(NotYet):
    """A client bypasses the relay."""

    def __init__(self, sentence: str, owner: int = 0) -> None:
        super().__init__(sentence)
        self.owner = owner
        """The client's session if it owns ephemeral znodes; 0 if it only writes."""
