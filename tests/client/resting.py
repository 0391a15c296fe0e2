"""Stands in for a hold that rests on a session."""

import attrs
import trio

from coord.client.session import Prove


@attrs.define(eq=False)
class Rest:
    prove: Prove
    lost_at: float | None = None

    def _lose(self, reason):
        self.lost_at = self.lost_at or trio.current_time()
