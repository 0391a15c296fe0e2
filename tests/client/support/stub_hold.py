"""A stand-in for a lock, or another recipe that needs a live session. It records its loss."""

import attrs
import trio

from coord.client._base.session import Prove


@attrs.define(eq=False)
class StubHold:
    prove: Prove
    lost_at: float | None = None

    def _lose(self, reason):
        self.lost_at = self.lost_at or trio.current_time()
