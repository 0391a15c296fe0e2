"""The client's own errors, and the reasons that it adds to the servers' errors.

The servers' errors have one class for each code, and the failing call raises them:

    try:
        await zk.create("/jobs/7", b"new", ephemeral=True)
    except NodeExists:
        print("somebody was faster")
    except (NoNode, NoChildrenForEphemerals) as error:
        print("no parent, or one that cannot have children:", error)
    except (NoAuth, InvalidAcl, BadArguments, QuotaExceeded, NotReadOnly, SessionExpired) as error:
        print(error.code, type(error).__name__)

    try:
        await zk.delete("/jobs/7", version=3)
    except (NoNode, BadVersion, NotEmpty):
        print("not what it was")

    try:
        await zk.create("/job", ttl=60)
        await zk.remove_watches("/job")
    except Unimplemented:
        print("no time to live at these servers")
    except NoWatcher:
        print("nobody watches it on this connection")

    try:
        await zk.add_auth("digest", "ann:secret")
        await zk.reconfig(leaving="3")
    except AuthFailed:
        print("refused")
    except (ReconfigDisabled, ReconfigInProgress, NewConfigNoQuorum) as error:
        print("not now:", error)
    except ZooKeeperError as error:
        print("anything else that servers send:", error.code)

    try:
        await zk.create("/me", ephemeral=True)
    except (ThrottledOp, EphemeralOnLocalSession, SessionClosedRequireSaslAuth):
        print("a ZooKeeper whose settings demand it")
"""

# ruff: noqa: N818  (the classes bear the names of what happened)

import re
import unicodedata
from collections.abc import Callable, Mapping
from typing import Any, Final

import trio

from coord.base.text.env_file import advice
from coord.base.wire.errors import (
    AuthFailed,
    BadArguments,
    ConnectionLoss,
    InvalidAcl,
    NoAuth,
    NoNode,
    SessionClosedRequireSaslAuth,
    SessionExpired,
    Unimplemented,
    ZooKeeperError,
    error_for,
)
from coord.base.wire.requests import CreateRequest, CreateTtlRequest
from coord.client._base.diagnosis.error_context import ErrorContext, name_in
from coord.client._base.session import Session
from coord.client._base.znodes import parent_of


class ReplyLost(ConnectionLoss):
    """The connection broke between a request and its reply, so the outcome is unknown.

    Users never see it: operations turn it into a result or into `OutcomeUnknown`.
    """

    def __init__(self, zxid: int, session: Session | None) -> None:
        super().__init__(
            "the connection broke before the reply arrived, so the request may or may not have run:"
            " read the data before you repeat a write"
        )
        self.zxid = zxid
        """If the request ran, its zxid is greater than this one."""
        self.session = session


class MultiFailed(Exception):
    """Nothing was applied, because one of the writes failed. Users get that write's `error`."""

    def __init__(self, index: int, error: ZooKeeperError) -> None:
        super().__init__(
            f"operation {index + 1} of a transaction failed, so none was applied; remove the cause"
            f" and commit again: {error!r}"
        )
        self.index = index
        """Which write has failed, counted from 0."""
        self.error = error

    def raise_unless(self, *expected: type[ZooKeeperError]) -> None:
        """Raise the error of the failed write, unless the caller expects it."""
        if not isinstance(self.error, expected):
            raise self.error from None


class PicklableError(Exception):
    """An error whose attributes survive pickling, as in a process pool.

    By default Python rebuilds an error from its text alone. That fails, and the pool's caller may
    hang.
    """

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self).__new__, (type(self), *self.args), vars(self)


class OutcomeUnknown(PicklableError, ConnectionLoss):
    """The reply to a write was lost, and reading cannot tell whether the write was done.

    try:
        await zk.set("/a", b"1")
    except OutcomeUnknown as error:
        print(error.operation, error.path, await zk.get("/a"))
    """

    def __init__(self, operation: str, path: str) -> None:
        super().__init__(
            f"{operation} {path}".rstrip()
            + ": the reply was lost, so the write may or may not have been applied. Read the data"
            " to find out before you retry"
        )
        self.operation = operation
        """The method that was called, such as "set"."""
        self.path = path
        """The znode it was about, without the chroot; "" for a transaction."""

    @property
    def reason(self) -> str:  # type: ignore[override]
        """Why the reply was lost, where that is known; else ""."""
        return self.__cause__.reason if isinstance(self.__cause__, ReplyLost) else ""


class NotAllPut(PicklableError):
    """`put_many` failed for some znodes and wrote the others.

    try:
        await zk.put_many({"/rates/1": b"2.5", "/rates/2": bytes(2**21)})
    except NotAllPut as error:
        print(error, list(error.failures))
    """

    def __init__(self, failures: Mapping[str, Exception], total: int) -> None:
        path, first = next(iter(failures.items()))
        reason = f"the first failure is {path}: {type(first).__name__}: {first}"
        super().__init__(
            f"{len(failures)} of {total} znodes were not written (see error.failures, and put those"
            f" again); {reason}"
        )
        self.failures = failures
        """The error of each, by its path."""


class Away(ConnectionLoss):
    """There is no connection, and the client may not wait: see `when_away` and `connect`.

    Nothing was sent. The text gives the reason for each server that was tried.

        async with connect("host:2181", when_away="fail") as zk:
            try:
                data, _ = await zk.get("/settings")
            except Away:
                data = b"{}"
    """


class SessionChanged(SessionExpired):
    """The request's session has ended, and the request was not sent in the next one.

        async with zk.lock("/locks/nightly") as held:
            try:
                await held.client.set("/a", b"1")
            except SessionChanged:
                print("nothing was written")

    `held.client` raises it where a plain client would silently use the new session.
    """


class ClientClosed(Exception):
    """The client is closed, because the block of `connect` has ended, or an error has ended it.

    async with connect("host:2181") as zk:
        await zk.sync()
    try:
        await zk.sync()
    except ClientClosed:
        print("the block has ended")
    """


CLOSED = (
    "the client is closed, because the block of connect() has ended: use the client only inside"
    " that block"
)
"""The reason given when a client's close ends a request or a hold."""


FORKED = (
    "this client belongs to the parent process and cannot be used after a fork: connect again in"
    " the child. A shared() client and its configurations follow into the child by themselves; open"
    " its watches, caches and locks there again"
)


class ForeignUse(RuntimeError):
    """The client belongs to another process, as after a fork, or to another run of Trio.

    Inside `servers.intercept()`, a call that would reach real servers raises it too.

    try:
        await zk.sync()
    except ForeignUse:
        print("this process needs a client of its own")
    """


BLOCK_ENDED = "its block has ended"
"""The reason of `LockLost` when a task uses a hold after its normal release."""

DELETED = "the holder's znode was deleted"
"""The reason of `LockLost` when another client has removed the holder."""


class LockLost(PicklableError):
    """A hold, such as a lock or a leadership, was lost while its body ran.

        try:
            async with zk.lock("/locks/nightly") as held:
                await work(held.token)
        except LockLost as lost:
            print(lost.path, lost.token, lost.reason)

    An async body was cancelled; a thread's body may have run on after the loss. Its last writes may
    have overlapped with the next holder's: `held.token` and `held.guard()` protect against that. A
    task that uses a hold after its block has ended gets this error too.
    """

    def __init__(self, path: str, token: int, reason: str) -> None:
        super().__init__(
            f"{path} (token {token}) is no longer held, so the work that needs it must stop:"
            f" {reason}"
        )
        self.path = path
        """The lock."""
        self.token = token
        """The fencing token of the hold that was lost."""
        self.reason = reason
        """Why the hold has ended."""


class NothingToGuard(LockLost, NoNode):
    """`guard()` was called on a lock or other hold after its block had ended.

    It is also a NoNode, because a transaction fails with NoNode if its guard's hold has ended.
    """


class TimedOut(TimeoutError, trio.WouldBlock):
    """A recipe has given up waiting, because its `timeout` has passed. It holds nothing.

        async with AsyncExitStack() as stack:
            try:
                await stack.enter_async_context(zk.lock("/locks/nightly", timeout=3))
            except TimedOut as error:  # or TimeoutError
                print(error)
            else:
                ...  # the job, whose own timeouts are not caught

    The text says what the recipe waited for, and whether the servers answered. An outage raises it
    too: to skip a job that another client runs, catch `Taken`.
    """


class Taken(TimedOut):
    """The servers have shown that another holder or waiter is ahead. The caller holds nothing.

        async with AsyncExitStack() as stack:
            try:
                await stack.enter_async_context(zk.lock("/locks/nightly", timeout=0))
            except Taken:
                print("skipped")
            else:
                ...  # the job

    For a semaphore it means that no permit was free. In an outage or any other doubt, the error is
    a plain TimedOut.
    """


class WouldDeadlock(Exception):
    """A reader wants to upgrade its lock, but another contender already waits for this reader.

        async with zk.read_lock("/locks/table") as reading:
            try:
                async with reading.upgrade():
                    ...
            except WouldDeadlock:
                print("leave, and take zk.write_lock")

    Leave the read lock, and take a write lock.
    """


class StaleToken(PicklableError):
    """A fencing token is lower than one seen before: its holder has lost the lock.

    fence = Fence(highest=7)
    try:
        fence.admit(5)
    except StaleToken as error:
        print(error.token, "comes after", error.highest)
    """

    def __init__(self, token: int, highest: int) -> None:
        super().__init__(
            f"the fencing token {token} is stale, because {highest} has been seen: its holder has"
            " lost the lock and must stop"
        )
        self.token = token
        """The token that was refused."""
        self.highest = highest
        """The highest token seen."""


# The servers' errors. A reply has only a code, so the client works out the reason.

_FORBIDDEN: Final = {
    r"[\0-\x1f\x7f-\x9f]": "is a control character",
    r"[\ud800-\udfff]": "is a surrogate, which stands for a byte that is not UTF-8",
    r"[\ue000-\uf8ff]": "is a private-use character",
    r"[\ufff0-\uffff]": "is in Unicode's Specials block",
    r"[\U00010000-\U0010ffff]": "is beyond U+FFFF, as most emoji are",
}
"""The characters that ZooKeeper allows in no path, and coord neither."""
_SCHEMES: Final = ("digest", "ip", "sasl", "x509")
"""The schemes that every server has. ZooKeeper's plugins may add more."""


def server_error(code: int, *details: object) -> ZooKeeperError:
    """Return the error for a code, with advice that suits this process."""
    error = error_for(code, *details)
    if isinstance(error, SessionClosedRequireSaslAuth):
        error.reason = advice(
            error.reason,
            with_file="the server requires a kind of login that this client has not shown"
            " (require_auth): give the file of COORD_ENV_FILE a digest login, a sasl login or a"
            " client certificate, whichever the server accepts",
        )
    return error


def refusal(code: int, request: object, own: Callable[[str], str]) -> ZooKeeperError:
    """Return a request's error, with a reason or a hint if there is one. `own` drops the chroot."""
    full = getattr(request, "path", None)
    if full is None:
        return server_error(code)
    if code == NoAuth.code and isinstance(own, ErrorContext):
        return own.refusal(full, request)
    path = own(full)
    error = server_error(code, path)
    if code in (BadArguments.code, NoNode.code):
        error.reason = fault_of_path(full)
    makes = isinstance(request, CreateRequest | CreateTtlRequest)
    needed = parent_of(path) if makes else path
    if code == NoNode.code and needed == "/" and path != full:
        chroot = full if path == "/" else full.removesuffix(path)
        error.add_note(
            f"the chroot {chroot} does not exist: create it with makepath=True (in the shell:"
            " create -p)"
        )
    elif code == NoNode.code and makes and not error.reason:
        error.reason = (
            f"its parent {needed} does not exist: create the parent first, or pass makepath=True to"
            " zk.create (in the shell: create -p)"
        )
    if code == Unimplemented.code and isinstance(request, CreateTtlRequest):
        error.add_note(
            "the servers do not allow a time to live: as the super user, run `coord settings"
            " --ttl`. A new local ensemble needs `coord dev --ttl`, and ZooKeeper needs"
            " extendedTypesEnabled=true"
        )
    if code == InvalidAcl.code:
        error.add_note(
            'the ACL is empty, has an invalid id, or uses the scheme "auth" although this client'
            f" has not logged in: correct it, or log in first (auth, {_login_variable()} or"
            " add_auth)"
        )
    return error


def _login_variable() -> str:
    return advice("COORD_AUTH", with_file="COORD_ENV_FILE")


def fault_of_path(path: str) -> str:
    """Return why a path is invalid, apart from its slashes; "" if it is valid."""
    for forbidden, why in _FORBIDDEN.items():
        if found := re.search(forbidden, path):
            name = f"U+{ord(found[0]):04X} {unicodedata.name(found[0], '')}".rstrip()
            way = "escape the name, as with urllib.parse.quote"
            return f"a path must not contain {found[0]!r} ({name}), which {why}: {way}"
    for name in path.split("/"):
        if name in (".", ".."):
            return f"a path must not contain the name {name!r}: write the full path from the root"
    return ""


class AnonymousRefused(AuthFailed):
    """The server has refused the scheme "anonymous". No password is at fault."""


def refused_identity(scheme: str, credential: bytes = b"") -> AuthFailed:
    """Return the error for an identity that a server has refused.

    An unknown scheme is not shown: if the user left the scheme out, that text is part of the
    secret.
    """
    kind = AnonymousRefused if scheme == "anonymous" else AuthFailed
    error = kind("the server refused a login of this client")
    places = f"{_login_variable()}, auth or add_auth"
    example = advice("COORD_AUTH=digest:USER:PASSWORD", with_file="digest:USER:PASSWORD")
    error.reason = (
        f"check the {scheme} credential in {places}"
        if scheme in _SCHEMES
        else f"an identity in {places} has an unknown scheme. For a password the scheme is"
        f' "digest", as in {example}'
    )
    if scheme == "anonymous":
        error.reason = (
            'the server does not know the scheme "anonymous": connect to replicas of coord, since'
            " ZooKeeper lacks it"
        )
    if scheme == "digest" and (name := name_in(scheme, credential)):
        error.reason = f"the password of {name} is wrong, or was dropped or removed: {error.reason}"
    return error


class Ended(Exception):
    """The body had to end although no hold was lost, as after `term.resign()`.

    with zk.lead("/service") as term:
        term.resign()
        term.check()  # raises it, as requests do, and the block ends without an error
    """
