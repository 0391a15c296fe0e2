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
    """In a multi: not done, because an operation before it failed."""

    code = -2


class SystemFault(ZooKeeperError):
    """Marks the start of ZooKeeper's range of system errors; never sent."""

    code = -1


class DataInconsistency(ZooKeeperError):
    """Never sent to clients."""

    code = -3


class ConnectionLoss(ZooKeeperError):
    """At the client: the connection broke before the reply came; the outcome is unknown."""

    code = -4


class MarshallingError(ZooKeeperError):
    """The body of the request cannot be read; the connection stays open."""

    code = -5


class Unimplemented(ZooKeeperError):
    """There is no such operation (then the connection is closed), or it is switched off."""

    code = -6


class OperationTimeout(ZooKeeperError):
    """At the client: no reply in time."""

    code = -7


class BadArguments(ZooKeeperError):
    """An invalid path, flag or time to live."""

    code = -8


class UnknownSession(ZooKeeperError):
    """Between servers; clients get `SessionExpired`."""

    code = -12


class NewConfigNoQuorum(ZooKeeperError):
    """Reconfiguration: no quorum of the new configuration has caught up."""

    code = -13


class ReconfigInProgress(ZooKeeperError):
    """Reconfiguration: another one is not finished."""

    code = -14


class ApiError(ZooKeeperError):
    """Marks the start of ZooKeeper's range of API errors; never sent."""

    code = -100


class NoNode(ZooKeeperError):
    """There is no such znode, or none to be its parent."""

    code = -101


class NoAuth(ZooKeeperError):
    """The ACL does not permit it to any identity of the connection."""

    code = -102


class BadVersion(ZooKeeperError):
    """The znode's version is not the expected one."""

    code = -103


class NoChildrenForEphemerals(ZooKeeperError):
    """An ephemeral znode cannot be a parent."""

    code = -108


class NodeExists(ZooKeeperError):
    """There is such a znode already."""

    code = -110


class NotEmpty(ZooKeeperError):
    """The znode has children, so it cannot be deleted."""

    code = -111


class SessionExpired(ZooKeeperError):
    """The session is closed, expired or unknown."""

    code = -112


class InvalidCallback(ZooKeeperError):
    """At the client only."""

    code = -113


class InvalidAcl(ZooKeeperError):
    """The ACL is empty, or has an invalid scheme or id."""

    code = -114


class AuthFailed(ZooKeeperError):
    """The credential was refused; then the connection is closed."""

    code = -115


class SessionMoved(ZooKeeperError):
    """The session has moved to another connection. Usually the server just closes the old one."""

    code = -118


class NotReadOnly(ZooKeeperError):
    """A write, to a replica that only reads."""

    code = -119


class EphemeralOnLocalSession(ZooKeeperError):
    """A local session cannot own ephemeral znodes."""

    code = -120


class NoWatcher(ZooKeeperError):
    """The connection has no such watch."""

    code = -121


class RequestTimeout(ZooKeeperError):
    """At the client: no reply in time."""

    code = -122


class ReconfigDisabled(ZooKeeperError):
    """Reconfiguration is switched off."""

    code = -123


class SessionClosedRequireSaslAuth(ZooKeeperError):
    """The client did not authenticate as the server requires; the connection is closed."""

    code = -124


class QuotaExceeded(ZooKeeperError):
    """A hard quota, or the disk, is full."""

    code = -125


DISK_FULL_ZXID: Final = 0
"""The zxid in a QuotaExceeded reply that means "the disk is full". Other clients ignore it.

A body cannot carry the cause: ClickHouse ends its session if a body follows an error.
"""


class ThrottledOp(ZooKeeperError):
    """The request waited too long and was not done."""

    code = -127


ERRORS: dict[int, type[ZooKeeperError]] = {cls.code: cls for cls in ZooKeeperError.__subclasses__()}


def error_for(code: int, *details: object) -> ZooKeeperError:
    """Return the error for a code, even for an unknown one."""
    cls = ERRORS.get(code)
    if cls is not None:
        return cls(*details)
    error = ZooKeeperError(f"error {code}", *details)
    vars(error)["code"] = code
    return error
