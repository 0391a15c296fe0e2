"""A client's credentials, and when it tries them again after a refusal.

After a refused login the client leaves its session to expire. A close could pass a lock on while
its holder still works, and a resume would renew that lock for ever. From time to time the client
makes a *try*, in which it asks the servers in turn for a new session. `life` has the states.
"""

import math
import random
from collections.abc import Callable, Sequence

import trio

from coord.client._base.client_config import Auth
from coord.client._connection.connection import ANONYMOUS, SASL
from coord.client._connection.dials import Dials
from coord.client._session.life import Life

LOGIN_PAUSE_SECONDS = (5.0, 20.0)  # a wide range, because a whole fleet is refused at once
HURRY_SECONDS = 1.0
"""Callers cause at most one try in this time. They then wait for no further server of that try."""
RETRY_SECONDS = 5.0
"""The pause before background work is repeated that the servers have refused."""


def _user_of(login: Auth) -> tuple[str, bytes]:
    return login.scheme, bytes(login.credential or b"").partition(b":")[0]


class Credentials:
    """The logins that the client sends on every connection."""

    def __init__(self, configured: Sequence[Auth]) -> None:
        self._configured = configured
        self.all = list(configured)
        """In the order in which the program gave them. `ErrorContext` reads this very list."""
        self._last_added: dict[tuple[str, bytes], Auth] = {}  # by scheme and user

    def in_order(self) -> list[Auth]:
        """Return the logins in the order in which a new connection needs them."""
        return sorted(self.all, key=lambda each: (each.scheme != ANONYMOUS, each.scheme != SASL))

    def add(self, login: Auth) -> None:
        """Keep a login of `add_auth` that a server has accepted."""
        self.all.append(login)
        self._last_added[_user_of(login)] = login

    def is_replaced(self, login: Auth) -> bool:
        """Whether `add_auth` has since given the same scheme and user another password."""
        return self._last_added.get(_user_of(login), login) != login

    def forget_replaced(self, refused: Auth) -> None:
        """Forget a user's replaced passwords. Until one is refused, a digest ACL may need them."""
        self._forget(lambda each: _user_of(each) == _user_of(refused) and self.is_replaced(each))

    def forget_added(self, *, but: Auth) -> bool:
        """Forget the other logins of `add_auth`; return whether there were any."""
        return self._forget(lambda each: each != but and each not in self._configured)

    def _forget(self, is_outdated: Callable[[Auth], bool]) -> bool:
        before = len(self.all)
        self.all[:] = [each for each in self.all if not is_outdated(each)]
        return len(self.all) < before


class LoginTries:
    """The pauses of a refused client and of its background work."""

    def __init__(self, life: Life, wake_calls: Callable[[], None]) -> None:
        self._life = life
        self._wake_calls = wake_calls
        self._asked = 0
        """How many servers the current try has asked."""
        self._may_hurry_at = -math.inf
        self._hurried = trio.Event()
        self._accepted = trio.Event()

    def hurry(self) -> None:
        """Do `try_now` if the client is refused, but at most once in HURRY_SECONDS."""
        now = trio.current_time()
        if self._life.is_refused and not self._life.is_hurried and now >= self._may_hurry_at:
            self._may_hurry_at = now + HURRY_SECONDS
            self.try_now()

    def try_now(self) -> None:
        """End the pause before the next try. Calls wait for the answer."""
        self._life.hurry()
        self._hurried.set()

    def try_anew(self) -> None:
        """Do `try_now` with changed logins. Calls outlast a try that has sent the old ones."""
        self._asked = 0
        self.try_now()

    def begin_search(self) -> None:
        """Note that the client has lost its connection, so that no try is under way."""
        self._asked = 0

    async def before_next_server(self, server_count: int, dials: Dials) -> None:
        """Pause, unless a try is under way."""
        is_under_way = 0 < self._asked < server_count
        if self._asked and (not is_under_way or trio.current_time() >= self._may_hurry_at):
            self._life.end_hurry()  # the calls have waited long enough
            self._hurried = trio.Event()
            self._wake_calls()
        if is_under_way:
            self._asked += 1
            return
        dials.cancel()
        with trio.move_on_after(random.uniform(*LOGIN_PAUSE_SECONDS)):
            await self._hurried.wait()
        self._asked = 1

    def succeed(self) -> None:
        """Note that a server has accepted all logins."""
        self._life.accept_login()
        self._accepted.set()
        self._hurried = trio.Event()
        self._accepted = trio.Event()

    async def pause_after_refusal(self) -> None:
        """Wait before refused background work is repeated. An accepted login ends the pause."""
        with trio.move_on_after(RETRY_SECONDS):
            await self._accepted.wait()
