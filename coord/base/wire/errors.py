"""ZooKeeper's errors: one class for each code.

A reply carries only the code. Add no code: old clients fail on codes that they do not know. Source:
org/apache/zookeeper/KeeperException.java.
"""

# ruff: noqa: N818  (the classes bear ZooKeeper's names)

from typing import ClassVar, Final


class ZooKeeperError(Exception):
    """A request failed. The subclass says why."""

    code: ClassVar[int]
    """The number on the wire."""
    reason = ""
    """What the client library knows about the cause, beyond the code."""

    def __str__(self) -> str:
        return ": ".join(filter(None, (super().__str__(), self.reason)))


class RuntimeInconsistency(ZooKeeperError):
    """An operation of a transaction did not run, because an earlier one failed."""

    code = -2


class SystemFault(ZooKeeperError):
    """Marks the start of ZooKeeper's range of system errors; never sent."""

    code = -1


class DataInconsistency(ZooKeeperError):
    """Never sent to clients."""

    code = -3


class ConnectionLoss(ZooKeeperError):
    """The connection is lost. The client raises the subclasses `Away` and `OutcomeUnknown`."""

    code = -4


class MarshallingError(ZooKeeperError):
    """The server cannot decode the request. The connection stays open."""

    code = -5


class Unimplemented(ZooKeeperError):
    """The server has switched the operation off, or lacks it and closes the connection."""

    code = -6


class OperationTimeout(ZooKeeperError):
    """A timeout in ZooKeeper's own client; never sent."""

    code = -7


class BadArguments(ZooKeeperError):
    """The request has an invalid path, flag or time to live."""

    code = -8


class UnknownSession(ZooKeeperError):
    """Never sent to clients: they get `SessionExpired`."""

    code = -12


class NewConfigNoQuorum(ZooKeeperError):
    """A reconfiguration is refused, because no quorum of the new members has caught up."""

    code = -13


class ReconfigInProgress(ZooKeeperError):
    """Another reconfiguration is still running."""

    code = -14


class ApiError(ZooKeeperError):
    """Marks the start of ZooKeeper's range of API errors; never sent."""

    code = -100


class NoNode(ZooKeeperError):
    """The znode, or the parent of a new znode, does not exist."""

    code = -101


class NoAuth(ZooKeeperError):
    """The znode's ACL does not allow this client the operation, or its user lacks a grant."""

    code = -102
    lacks_login = False
    """True if the client library knows that it has shown neither a password nor a certificate."""
    lacks_grant = False
    """True if the client library knows that the ensemble demands grants, so one may be missing."""


class BadVersion(ZooKeeperError):
    """The znode does not have the expected version. The client's message names the present one."""

    code = -103


class NoChildrenForEphemerals(ZooKeeperError):
    """An ephemeral znode cannot be a parent."""

    code = -108


class NodeExists(ZooKeeperError):
    """The znode exists already."""

    code = -110


class NotEmpty(ZooKeeperError):
    """The znode has children, so it cannot be deleted."""

    code = -111


class SessionExpired(ZooKeeperError):
    """The session is closed, expired or unknown."""

    code = -112


class InvalidCallback(ZooKeeperError):
    """An error in ZooKeeper's own client; never sent."""

    code = -113


class InvalidAcl(ZooKeeperError):
    """The ACL is empty, or has an invalid scheme or id."""

    code = -114


class AuthFailed(ZooKeeperError):
    """The server has refused a login, and closes the connection."""

    code = -115


class SessionMoved(ZooKeeperError):
    """The session has moved to another connection. Usually the server just closes the old one."""

    code = -118


class NotReadOnly(ZooKeeperError):
    """A read-only server has refused a write."""

    code = -119


class EphemeralOnLocalSession(ZooKeeperError):
    """A local session cannot own ephemeral znodes."""

    code = -120


class NoWatcher(ZooKeeperError):
    """The connection has no such watch."""

    code = -121


class RequestTimeout(ZooKeeperError):
    """A timeout in ZooKeeper's own client; never sent."""

    code = -122


class ReconfigDisabled(ZooKeeperError):
    """Reconfiguration is switched off."""

    code = -123


class SessionClosedRequireSaslAuth(ZooKeeperError):
    """The client did not authenticate as the server requires; the connection is closed."""

    code = -124
    reason = (
        "the server requires a kind of login that this client has not shown (require_auth): set"
        " COORD_AUTH=digest:USER:PASSWORD or COORD_AUTH=sasl:USER:PASSWORD, or use a client"
        " certificate, whichever the server accepts"
    )


class QuotaExceeded(ZooKeeperError):
    """A hard quota, or the disk, is full."""

    code = -125


DISK_FULL_ZXID: Final = 0
"""The zxid in a QuotaExceeded reply that means "the disk is full". Other clients ignore it.

A body cannot carry the cause: ClickHouse ends its session if a body follows an error.
"""


class ThrottledOp(ZooKeeperError):
    """A busy server has dropped the request without running it."""

    code = -127


ERRORS: dict[int, type[ZooKeeperError]] = {cls.code: cls for cls in ZooKeeperError.__subclasses__()}


def error_for(code: int, *details: object) -> ZooKeeperError:
    """Return the error for a code, even for an unknown one."""
    cls = ERRORS.get(code)
    if cls is not None:
        return cls(*details)
    error = ZooKeeperError(
        f"the server answered with the unknown error code {code}: look the code up in the server's"
        " documentation, or upgrade this client",
        *details,
    )
    vars(error)["code"] = code
    return error
