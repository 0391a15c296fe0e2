"""Verifies passwords at the admin HTTP address, with the same throttling as at client ports.

`coord.core.replica.clients.logins` computes the delays, and counts the wrong passwords from both.
"""

import trio

from coord.base.wire.errors import AuthFailed
from coord.core.console.answers import NotShownError
from coord.core.console.grants import credential_in
from coord.core.replica.clients.connections import host_of
from coord.core.replica.clients.logins import HASH_EVERY_MS
from coord.core.replica.replica import Replica
from coord.core.state.passwords import proof_of
from coord.core.status.admin_pages import AdminRequest


class ConsoleLogins:
    """The logins at one replica's admin address."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._turn = trio.Lock()
        self._next_hash_at = 0.0

    async def verify(self, request: AdminRequest) -> None:
        """Verify the request's password after any backoff. Raises NotShownError if rejected."""
        replica = self._replica
        credential = credential_in(request.authorization)
        if credential is None or not replica.machine.access.is_used:
            return
        host = host_of(request.peer)
        waited_ms = 0
        while True:
            # Correct passwords queue too. Otherwise an attacker would know that a slow response
            # means a wrong guess, and could disconnect before the guess is counted.
            async with self._turn:
                await trio.sleep_until(self._next_hash_at)
                wait_ms = replica.clients.logins.wait_ms(credential, host, replica.machine)
                if wait_ms <= waited_ms:
                    self._verify_now(credential, host)
                    return
            await trio.sleep((wait_ms - waited_ms) / 1000)
            waited_ms = wait_ms

    def _verify_now(self, credential: bytes, host: str) -> None:
        machine = self._replica.machine
        proof = proof_of(credential)
        is_slow = proof.name in machine.access.passwords and not machine.access.recognise(proof)
        try:
            self._replica.clients.logins.identities_of(credential, host, machine)
        except AuthFailed:
            raise NotShownError(
                401,
                f"the password for {proof.name} is wrong: sign in again, or ask a super user for a"
                " new one from `coord user passwd`",
            ) from None
        finally:
            self._next_hash_at = trio.current_time() + is_slow * HASH_EVERY_MS / 1000
