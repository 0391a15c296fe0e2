"""The numbers that have a meaning on the wire."""

import enum


class OpCode(enum.IntEnum):
    """What a request asks for. Source: org/apache/zookeeper/ZooDefs.java; from 1000 on, coord's."""

    NOTIFICATION = 0
    CREATE = 1
    DELETE = 2
    EXISTS = 3
    GET_DATA = 4
    SET_DATA = 5
    GET_ACL = 6
    SET_ACL = 7
    GET_CHILDREN = 8
    SYNC = 9
    PING = 11
    GET_CHILDREN2 = 12
    CHECK = 13
    MULTI = 14
    CREATE2 = 15
    RECONFIG = 16
    CHECK_WATCHES = 17
    REMOVE_WATCHES = 18
    CREATE_CONTAINER = 19
    DELETE_CONTAINER = 20
    CREATE_TTL = 21
    MULTI_READ = 22
    AUTH = 100
    SET_WATCHES = 101
    SASL = 102
    GET_EPHEMERALS = 103
    GET_ALL_CHILDREN_NUMBER = 104
    SET_WATCHES2 = 105
    ADD_WATCH = 106
    WHO_AM_I = 107
    ERROR = -1
    CREATE_SESSION = -10
    CLOSE_SESSION = -11

    BACKUP = 1000
    ALTER = 1001
    ENTRIES = 1002
    PLACE = 1003
    CHANGES = 1004
    HISTORY = 1005
    INTRODUCE = 1006
    WHEREABOUTS = 1007
    CHANGE_USER = 1008
    USERS = 1009
    FORGET = 1010
    RESERVE = 1011
    CHANGE_RESERVATION = 1012
    GET_RESERVATION = 1013
    TOP = 1014


ABILITIES_PATH = "/zookeeper/abilities/"
"""A replica answers a getData of this path with ABILITIES. No znode can have the path."""
ABILITIES = ("changes", "history", "top")
"""What a replica can do beyond ZooKeeper and the releases that answer NoNode there."""
NEWER_ABILITIES = ("whereabouts", "forget", "users")
"""Features that a replica advertises only once all members support them. It then also advertises
the access mode, as in "access=open"."""
ACCESS = "access="
REQUEST_LIMIT = "request_bytes_max="
"""The prefix of a replica's limit on a request, which it advertises only if that is raised."""
PERMISSIONS_VERSION = "permissions="
"""The prefix of a version that a replica advertises with its features. The version changes with any
ACL, user or grant, and whenever an ACL hides a create or a delete from the connection's watches.
Compare versions only within one connection."""
AS_WRITTEN = "//mzxid="
"""A check of `PATH//mzxid=N` also requires that the znode's mzxid is N. Since format level 12."""


class UserAction(enum.IntEnum):
    """What a `ChangeUserRequest` does."""

    ADD = 1
    REMOVE = 2
    GRANT = 3
    REVOKE = 4
    ADD_PASSWORD = 5
    DROP_OLD_PASSWORDS = 6


class Xid(enum.IntEnum):
    """The reserved xids. Source: ClientCnxn.java."""

    NOTIFICATION = -1
    PING = -2
    AUTH = -4
    SET_WATCHES = -8


class CreateFlag(enum.IntEnum):
    """The modes of a new znode. Source: org/apache/zookeeper/CreateMode.java."""

    PERSISTENT = 0
    EPHEMERAL = 1
    PERSISTENT_SEQUENTIAL = 2
    EPHEMERAL_SEQUENTIAL = 3
    CONTAINER = 4
    PERSISTENT_WITH_TTL = 5
    PERSISTENT_SEQUENTIAL_WITH_TTL = 6


class Permission(enum.IntFlag):
    """What an ACL grants."""

    READ = 1
    WRITE = 2
    CREATE = 4
    DELETE = 8
    ADMIN = 16
    ALL = 31


PERMISSION_OF = {str(each.name)[0].lower(): each for each in Permission}
"""Each permission by its initial, as zkCli.sh writes an ACL."""


def letters_of(permissions: int, order: str = "cdrwa") -> str:
    """Return the initials of some permissions."""
    return "".join(letter for letter in order if permissions & PERMISSION_OF[letter])


class EventType(enum.IntEnum):
    """The kind of a watch event."""

    NONE = -1
    NODE_CREATED = 1
    NODE_DELETED = 2
    NODE_DATA_CHANGED = 3
    NODE_CHILDREN_CHANGED = 4


class KeeperState(enum.IntEnum):
    """The state of a session; a server sends SYNC_CONNECTED only."""

    DISCONNECTED = 0
    SYNC_CONNECTED = 3
    AUTH_FAILED = 4
    CONNECTED_READ_ONLY = 5
    SASL_AUTHENTICATED = 6
    CLOSED = 7
    EXPIRED = -112


class WatcherType(enum.IntEnum):
    """Which watches to check or remove."""

    CHILDREN = 1
    DATA = 2
    ANY = 3
    PERSISTENT = 4
    PERSISTENT_RECURSIVE = 5


class AddWatchMode(enum.IntEnum):
    """Which watch addWatch sets. Source: org/apache/zookeeper/AddWatchMode.java."""

    PERSISTENT = 0
    PERSISTENT_RECURSIVE = 1
