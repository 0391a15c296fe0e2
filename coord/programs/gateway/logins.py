"""A pool of coord clients, with one session for each login (user name and password).

1. Each client drops the identities of the gateway's IP address and certificate, and authenticates
   only as its caller. The servers verify every password and authorize every request.
2. The sessions own no znodes, so an idle session can be closed at any time. A full pool first
   evicts idle logins that never had a successful request. If no login is idle, it evicts from an IP
   address that has more than half of the pool.
3. Logins that await verification are limited per address and user name. A login that has succeeded
   before is exempt, so password guessing cannot lock it out.
4. While a login has requests, its client syncs twice a second to check for a quorum. If a sync
   hangs and no write commits, all requests of the login fail until a sync succeeds.
5. Servers with `require_auth` refuse a sync without a login. Anonymous health checks then use a
   client of their own, which sends only pings.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, ExitStack
from hashlib import sha256
from time import monotonic
from typing import Any, Final

import attrs

from coord.client import Auth, AuthFailed, Client, ClientConfig, ZooKeeperError
from coord.client._base.errors import AnonymousRefused
from coord.programs.gateway.client_internals import calls_of, ping, run_in_trio, trio_client
from coord.programs.gateway.limits import FairQuota, Limits
from coord.programs.gateway.logs import FailedLogins, log_bug
from coord.programs.gateway.problems import Problem
from coord.programs.gateway.takes import interrupt

Connect = Callable[[ClientConfig], AbstractAsyncContextManager[Any]]
"""Opens a client for asyncio, without waiting for a session."""

SYNC_EVERY_S: Final = 0.5
QUORUM_POLLS: Final = 10
UNVERIFIED_PER_USER: Final = 4
SERVED_KEPT: Final = 10_000
READS_AT_ONCE: Final = 16
"""The most concurrent reads per login. This bounds the memory for replies, whose size is unknown in
advance."""
TREES_AT_ONCE: Final = 4
"""The most concurrent subtree reads per login. They have a separate limit because they can be slow,
and must not block other reads."""
NO_QUORUM: Final = "the gateway reaches no replica with a quorum (see `coord status`)"
PINGING: Final = b"pinging"
"""The key of the client that sends only pings. All other keys are hashes."""


class Login:
    """The coord client that all requests with the same user name and password share."""

    def __init__(self, key: bytes, origin: tuple[str, bytes]) -> None:
        self.key = key
        self.origin = origin
        """The IP address that first used this login, and the user name."""
        self.probe = ping if key == PINGING else _sync
        """Returns once the servers have shown a quorum."""
        self.zk: Any = None
        self.verified = asyncio.Event()
        self.requests: set[asyncio.Timeout] = set()
        self.reading = asyncio.Semaphore(READS_AT_ONCE)
        self.reading_trees = asyncio.Semaphore(TREES_AT_ONCE)
        self.used_at = monotonic()
        self.failure = ""
        """The reason why this login's requests are being rejected; "" while it is healthy."""
        self.error: ZooKeeperError | None = None
        """The fatal error of this login's client, if any."""
        self.is_refused = False

    async def run[Result](
        self, work: Callable[..., Awaitable[Result]], *arguments: object
    ) -> Result:
        """Run `work(zk, *arguments)` in the Trio thread, with the client for Trio."""
        return await run_in_trio(self.zk, work, *arguments)

    def fail(self, failure: str) -> None:
        """Cancel this login's running requests, and reject new ones with the given reason."""
        self.failure = failure
        for each in self.requests:
            interrupt(each)


class Logins:
    """The gateway's pool of coord clients, one for each user name and password."""

    def __init__(self, config: ClientConfig, connect: Connect, limits: Limits) -> None:
        self._config = attrs.evolve(
            config, when_away="wait", read_only=False, connect_timeout=None, release_on_crash=False
        )
        self._connect = connect
        self._limits = limits
        self._open: dict[bytes, Login] = {}
        self._tasks: dict[Login, asyncio.Task[None]] = {}
        self._served: dict[bytes, None] = {}
        self._unverified = FairQuota(limits.logins // 2, "new logins from this address")
        self.wrong_passwords = FailedLogins(
            "wrong password, or malformed Authorization. Correct that program's login"
        )
        self.without_rights = FailedLogins(
            "no such user, or no right to this request. Check its name, password and grants"
        )

    @property
    def count(self) -> int:
        """How many logins are in use."""
        return len(self._open)

    def get(self, credential: bytes, address: str, *, only_pings: bool = False) -> Login:
        """Return the pooled login for a credential, or start one in the background.

        Raises Problem if a limit on logins is reached.
        """
        key = PINGING if only_pings else sha256(credential).digest()
        if (login := self._open.get(key)) is not None:
            return login
        login = Login(key, (address, credential.partition(b":")[0]))
        with ExitStack() as refused:
            if credential and key not in self._served:
                unverified = [each.origin for each in self._tasks if not each.verified.is_set()]
                if unverified.count(login.origin) >= UNVERIFIED_PER_USER:
                    raise Problem("busy", "other passwords of this user are being tried: retry")
                refused.enter_context(self._unverified.taken(address))
            if len(self._open) >= self._limits.logins:
                self._evict_one(address)
            trial = refused.pop_all()
        self._open[key] = login
        task = self._tasks[login] = asyncio.create_task(self._run_client(login, credential, trial))
        task.add_done_callback(lambda _task: self._tasks.pop(login))
        task.add_done_callback(lambda _task: trial.close())
        return login

    def note_served(self, login: Login) -> None:
        """Remember that the servers have permitted a request of this login."""
        self._served.pop(login.key, None)
        self._served[login.key] = None
        if len(self._served) > SERVED_KEPT:
            del self._served[next(iter(self._served))]

    async def close(self) -> None:
        """Fail all requests, and close the sessions."""
        for login in [*self._open.values()]:
            self._drop(login, "the gateway is stopping")
        await asyncio.gather(*self._tasks.values(), return_exceptions=True)

    def _evict_one(self, address: str) -> None:
        idle = [each for each in self._open.values() if not each.requests]
        counts = Counter(each.origin[0] for each in self._open.values())
        [(greediest, most)] = counts.most_common(1)
        if not idle and greediest != address and most > len(self._open) // 2:
            idle = [each for each in self._open.values() if each.origin[0] == greediest]
        if not idle:
            raise Problem("busy", f"{len(self._open)} logins are in use: use another gateway")
        self._drop(min(idle, key=lambda each: (each.key in self._served, each.used_at)))

    def _drop(self, login: Login, why: str = "the gateway's session has ended") -> None:
        if self._open.get(login.key) is login:
            del self._open[login.key]
            login.fail(why)
            if self._tasks[login] is not asyncio.current_task():
                self._tasks[login].cancel()

    async def _run_client(self, login: Login, credential: bytes, trial: ExitStack) -> None:
        auth = [Auth("anonymous", b""), *([Auth("digest", credential)] if credential else [])]
        try:
            async with self._connect(attrs.evolve(self._config, auth=auth)) as login.zk:
                await self._reach_quorum(login)
                login.verified.set()
                trial.close()
                while login.requests or monotonic() < login.used_at + self._limits.idle_s:
                    await asyncio.sleep(SYNC_EVERY_S)
                    if login.requests:
                        await self._reach_quorum(login)
                self._drop(login)
        except ZooKeeperError as error:
            self.note_failure(login, error)
        except Exception as error:  # noqa: BLE001  (a bug must fail only this login)
            log_bug("a client of the gateway", error)
        finally:
            self._drop(login)

    def note_failure(self, login: Login, error: ZooKeeperError) -> None:
        """Remove a login from the pool after a fatal error. The next request reconnects."""
        login.error = error
        login.is_refused = isinstance(error, AuthFailed) and not isinstance(error, AnonymousRefused)
        if login.is_refused:
            # Log the wrong password here, because the caller may have disconnected before the
            # servers rejected it.
            if not login.verified.is_set():
                self.wrong_passwords.note(login.origin[0])
            self._served.pop(login.key, None)
        self._drop(login, error.reason or str(error))

    async def _reach_quorum(self, login: Login) -> None:
        timer = asyncio.create_task(self._fail_without_quorum(login))
        try:
            await login.run(login.probe)
        finally:
            timer.cancel()
        login.failure = ""

    async def _fail_without_quorum(self, login: Login) -> None:
        """Fail the login's requests if the zxid does not advance for `quorum_s`.

        This counts polls instead of elapsed time, so that a stall of the gateway is not mistaken
        for a lost quorum.
        """
        loop = calls_of(trio_client(login.zk)).loop
        silent = 0
        while silent < QUORUM_POLLS:
            zxid = loop.zxid
            await asyncio.sleep(self._limits.quorum_s / QUORUM_POLLS)
            silent = silent + 1 if loop.zxid == zxid else 0
        login.fail(NO_QUORUM)


async def _sync(zk: Client) -> None:
    await calls_of(zk).sync()
