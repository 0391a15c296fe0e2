"""A stand-in for a hold that depends on a session. It records when it was lost."""

import attrs
import trio

from coord.client.session import Prove


@attrs.define(eq=False)
class StubHold:
    prove: Prove
    lost_at: float | None = None

    def _lose(self, reason):
        self.lost_at = self.lost_at or trio.current_time()
