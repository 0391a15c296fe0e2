"""Judges the password of a request to the admin address, no faster than that of a client.

`coord.replica.clients.logins` has the rules, and remembers the wrong passwords of both.
"""

import trio

from coord.console.answers import NotShownError
from coord.console.grants import credential_in
from coord.replica.clients.connections import host_of
from coord.replica.clients.logins import HASH_EVERY_MS
from coord.replica.replica import Replica
from coord.state.passwords import proof_of
from coord.status.admin_pages import AdminRequest
from coord.wire.errors import AuthFailed


class ConsoleLogins:
    """The logins at one replica's admin address."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._turn = trio.Lock()
        self._rests_until = 0.0

    async def judge(self, request: AdminRequest) -> None:
        """Wait as long as a login must, and judge it; raises NotShownError if it is refused."""
        replica, credential = self._replica, credential_in(request.authorization)
        if credential is None or not replica.machine.access.is_used:
            return
        host, waited_ms = host_of(request.peer), 0
        while True:
            # A right password queues too. Else a quick answer would tell a guesser, who could then
            # leave before its wrong guesses are judged.
            async with self._turn:
                await trio.sleep_until(self._rests_until)
                wait_ms = replica.clients.logins.wait_ms(credential, host, replica.machine)
                if wait_ms <= waited_ms:
                    self._judge_now(credential, host)
                    return
            await trio.sleep((wait_ms - waited_ms) / 1000)
            waited_ms = wait_ms

    def _judge_now(self, credential: bytes, host: str) -> None:
        machine, proof = self._replica.machine, proof_of(credential)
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
            self._rests_until = trio.current_time() + is_slow * HASH_EVERY_MS / 1000
