"""One class for the body of each request and reply.

`coord.base.wire.opcodes` maps op codes to them. A request without a body has a class without
fields; a reply without a body has no class. Source: zookeeper.jute, module proto. A class names its
source only if the name there differs by more than `Response` for `Reply`.

Fields that recur:

- `version`: the version that the znode, or in a setACL its ACL, must have; -1 for any.
- `watch`: also set a one-shot watch. That of an exists reports the creation, too.
- `acl` in a request is neither null nor empty. `stat` in a reply is the Stat after the write.
- `children` and `paths` come in any order. The path of a sequential znode includes its number.
"""

from typing import Final

from coord.base.frozen import frozen, record
from coord.base.jute import Bool, Buffer, Bytes, Int, Items, Long, Name, Rest, Text, Vector
from coord.base.wire.records import Acl, ClientInfo, StatRecord

# Creating and deleting.


@record
class CreateRequest:
    """Make a znode, as a `CreateFlag` says; also the body of create2 and createContainer."""

    path: Name
    data: Buffer
    acl: Vector[Acl]
    flags: Int


@record
class CreateReply:
    """Answers create."""

    path: Name


@record
class Create2Reply:
    """Answers create2, createContainer and createTTL."""

    path: Name
    stat: StatRecord


@frozen
class CreateTtlRequest(CreateRequest):
    """Make a znode that is deleted when it is idle and childless."""

    ttl_ms: Long
    """How long it may be idle: from 1 to 2**40 - 1."""


@record
class DeleteRequest:
    """Remove a znode."""

    path: Name
    version: Int


# Data.


@record
class ExistsRequest:
    """Ask for a Stat."""

    path: Name
    watch: Bool


@frozen
class ExistsReply:
    """Answers exists."""

    stat: StatRecord


@frozen
class GetDataRequest:
    """Ask for data and Stat."""

    path: Name
    watch: Bool


@frozen
class GetDataReply:
    """Answers getData, and reconfig with the new configuration."""

    data: Buffer
    stat: StatRecord


@record
class SetDataRequest:
    """Replace data."""

    path: Name
    data: Buffer
    version: Int


@frozen
class SetDataReply:
    """Answers setData."""

    stat: StatRecord


@record
class CheckRequest:
    """In a multi only: demand a version. Source: CheckVersionRequest."""

    path: Name
    version: Int


@frozen
class SyncRequest:
    """Wait until this replica has all that was committed before. The path has no effect."""

    path: Text


@frozen
class SyncReply:
    """Answers sync."""

    path: Text


# Children.


@frozen
class GetChildrenRequest:
    """Ask for the names of children."""

    path: Name
    watch: Bool


@frozen
class GetChildrenReply:
    """Answers getChildren."""

    children: Items[Name]


@record
class GetChildren2Request:
    """Ask for the names of children and the Stat of the parent."""

    path: Name
    watch: Bool


@record
class GetChildren2Reply:
    """Answers getChildren2, with the parent's Stat."""

    children: Items[Name]
    stat: StatRecord


@frozen
class GetAllChildrenNumberRequest:
    """Ask how many descendants there are."""

    path: Name


@frozen
class GetAllChildrenNumberReply:
    """Answers getAllChildrenNumber."""

    total: Int


@frozen
class GetEphemeralsRequest:
    """Ask for the ephemeral znodes of this session."""

    prefix: Text
    """What their paths begin with; null, blank or "/" for all."""


@frozen
class GetEphemeralsReply:
    """Answers getEphemerals."""

    paths: Items[Name]


# Permissions and identities.


@frozen
class GetAclRequest:
    """Ask for an ACL."""

    path: Name


@frozen
class GetAclReply:
    """Answers getACL. Digests are masked from all but admins."""

    acl: Vector[Acl]
    stat: StatRecord


@frozen
class SetAclRequest:
    """Replace an ACL."""

    path: Name
    acl: Vector[Acl]
    version: Int


@frozen
class SetAclReply:
    """Answers setACL."""

    stat: StatRecord


@frozen
class AuthRequest:
    """Add an identity to the connection; its xid is `Xid.AUTH`. Source: AuthPacket."""

    auth_type: Int
    """0; of no effect."""
    scheme: Text
    auth: Buffer


@frozen
class SaslRequest:
    """One step of SASL. Source: GetSASLRequest."""

    token: Buffer


@frozen
class SaslReply:
    """Answers one step of SASL; with null if the server has no SASL. Source: SetSASLResponse."""

    token: Buffer


@frozen
class WhoAmIRequest:
    """Ask for the identities of the connection: no body."""


@frozen
class WhoAmIReply:
    """Answers whoAmI with the identities, that of the address included."""

    clients: Items[ClientInfo]


# Watches.


@frozen
class AddWatchRequest:
    """Set a watch of an `AddWatchMode`, even on a missing znode."""

    path: Name
    mode: Int


@frozen
class CheckWatchesRequest:
    """Ask whether this connection has a watch of a `WatcherType`."""

    path: Name
    watcher_type: Int


@frozen
class RemoveWatchesRequest:
    """Remove this connection's watches of a `WatcherType`."""

    path: Name
    watcher_type: Int


@frozen
class SetWatchesRequest:
    """Set watches again after a reconnect; its xid is `Xid.SET_WATCHES`. Source: SetWatches."""

    relative_zxid: Long
    """The last zxid that the client saw. The server delivers later changes at once."""
    data_watches: Vector[Name]
    exist_watches: Vector[Name]
    """Paths whose creation was watched."""
    child_watches: Vector[Name]


@frozen
class SetWatches2Request(SetWatchesRequest):
    """Also restores persistent watches, without their missed events. Source: SetWatches2."""

    persistent_watches: Vector[Name]
    recursive_watches: Vector[Name]


ALL_OF_ZXID: Final = 2**31 - 1
"""As the `number` of a change: after the last change of its zxid."""
BELL: Final = "@"


def bell_of(path: str, *, is_recursive: bool) -> str:
    """Return the path of the event that tells a reader of changes to ask again."""
    return BELL if path == "/" and is_recursive else BELL + path


@frozen
class ChangesRequest:
    """Ask a replica of coord for the changes after the `number`th one of `zxid`."""

    path: Name
    is_recursive: Bool
    zxid: Long
    number: Int
    watch: Bool
    """If the reply reaches the present, send one event for `bell_of` at the next change."""


@frozen
class ChangeTold:
    """A change in a `ChangesReply`."""

    zxid: Long
    event: Int
    path: Name
    body: Bytes
    """Data and Stat, as getData answers; empty after a delete."""


@frozen
class ChangesReply:
    """Answers `ChangesRequest` with all changes up to the `number`th one of `zxid`."""

    lost_zxid: Long
    """The replica has the changes after this zxid, and answers an earlier start with none."""
    zxid: Long
    """Below that of the request if the replica has not come so far."""
    number: Int
    is_bell_set: Bool
    changes: Items[ChangeTold]


# Sessions and the ensemble.


@frozen
class PingRequest:
    """Show that the client lives: no body; its xid is `Xid.PING`."""


@frozen
class CloseSessionRequest:
    """End the session: no body. The server closes the connection after its reply."""


@frozen
class IntroduceRequest:
    """Report the host name and pid of this session's client to the ensemble."""

    host: Name
    pid: Long


@frozen
class WhereaboutsRequest:
    """Ask a replica of coord where the owner of an ephemeral znode runs."""

    path: Name


@frozen
class WhereaboutsReply:
    """Answers `WhereaboutsRequest`. What is not known is empty, or 0."""

    address: Name
    """The host:port from which the session has connected last."""
    host: Name
    pid: Long
    """The client reports `host` and `pid` itself, and nothing verifies them."""


@frozen
class ChangeUserRequest:
    """Change a user, or the grants of a user, an `x509:` or `sasl:` identity, or `anyone`."""

    action: Int
    """A `UserAction`."""
    name: Name
    hashed: Bytes
    """A new password, as `coord.core.state.passwords.salted` returns it."""
    reads: Name
    writes: Name
    """`reads` and `writes` list the paths to grant or revoke, separated by newlines."""


@frozen
class ChangeUserReply:
    """Answers `ChangeUserRequest`."""

    refusal: Name
    """Why the change was refused; "" if it was not."""


@frozen
class UsersRequest:
    """Ask for all users and grants: no body."""


@frozen
class GranteeTold:
    """A user, an identity or `anyone` in a `UsersReply`."""

    name: Name
    passwords: Int
    """The number of valid passwords; 0 if this grantee is not a user."""
    reads: Items[Name]
    writes: Items[Name]
    salt: Bytes = b""
    """The salt to use for the user's next password, so that a replica can detect a duplicate."""


@frozen
class LoginUse:
    """The sessions that have logged in with one password of a user, or as another grantee."""

    name: Name
    sessions: Int
    addresses: Items[Name]
    """The client addresses (host:port) of a few of these sessions."""


@frozen
class LoginUses:
    """The session counts at the end of a `UsersReply`. Each user's passwords come oldest first."""

    uses: Items[LoginUse]


@frozen
class UsersReply:
    """Answers `UsersRequest`."""

    access: Name
    """"open", "warn" or "closed"."""
    grantees: Items[GranteeTold]
    login_uses: Rest = b""
    """An encoded `LoginUses`, or empty."""


@frozen
class ReconfigRequest:
    """Change the members of the ensemble; answered with `GetDataReply`."""

    joining: Text
    """Servers to add: "server.N=…" with commas between; or null."""
    leaving: Text
    """Ids to remove, with commas between; or null."""
    new_members: Text
    """The complete list of servers; or null."""
    config_id: Long
    """The version of the configuration it is meant for; -1 for any."""


BACKUP_PIECES: Final = 8
"""How many `BackupRequest`s a client may have in flight, to hide the network's latency."""


@frozen
class BackupRequest:
    """Ask a replica of coord for one piece of a backup."""

    number: Long
    """Counts from 0. The last BACKUP_PIECES may be asked for again."""


@frozen
class BackupReply:
    """Answers `BackupRequest`."""

    piece: Buffer
    """The next bytes of the file; null: not ready yet, ask again soon."""


@frozen
class EntriesRequest:
    """Ask a replica of coord for entries of its log; sent by `coord backup --follow`."""

    after: Long
    """The index of the last entry that the sender has."""
    rehearsed_s: Long = 0
    """When the sender last tested a restore from its backups, in Unix time; 0: never.

    Older senders leave it out, and older replicas ignore it.
    """
    uncopied_s: Long = 0
    """How long the sender's --hook or full backups have failed. Older releases ignore it too."""


@frozen
class EntriesReply:
    """Answers `EntriesRequest`."""

    ensemble: Long
    """The id of the ensemble; 0: not known yet."""
    entries: Items[Bytes]
    """The next applied entries, encoded as in `coord.core.consensus.log`."""


@frozen
class HistoryRequest:
    """Ask a replica for a piece of a znode's history, as `coord.server.history.queries` has it.

    It is answered with `BackupReply`, whose piece is empty at the end. A bound of -1 is none.
    """

    path: Name
    is_recursive: Bool
    since_ms: Long
    since_zxid: Long
    until_ms: Long
    until_zxid: Long
    offset: Long


@frozen
class TopRequest:
    """Ask a replica of coord for the busiest users, hosts and subtrees of the ensemble."""

    survey: Long
    """0 starts a new measurement. To poll for its result, send the `survey` of the last reply."""


@frozen
class TopReply:
    """Answers `TopRequest`."""

    survey: Long
    tables: Buffer
    """The JSON that `coord top --json` prints; null: not ready yet, ask again soon."""


@frozen
class ForgetRequest:
    """Remove the past values of a znode or a subtree from all replicas."""

    path: Name
    is_recursive: Bool


@frozen
class ForgetReply:
    """The zxid up to which past values are erased. If rejected, -1 and the reason."""

    zxid: Long
    refusal: Name


@frozen
class PlaceRequest:
    """Copy a znode from another ensemble. Only for the super user, in a migration."""

    path: Name
    """A missing znode is created. Its parent must exist."""
    data: Buffer
    acl: Vector[Acl]
    stat: Bytes
    """An encoded Stat. All its fields are copied except numChildren."""
    creates: Long
    """How many children were ever created below it: the next sequence number."""
    zxid: Long
    """The other ensemble's newest zxid. Later writes here get higher ones."""


@frozen
class AlterRequest:
    """Change the members, quorums or settings. Unlike `reconfig`, a refusal comes with a reason."""

    wanted: ReconfigRequest
    """The change, in the syntax of `coord.core.operations.reconfiguration`."""
    is_trial: Bool
    """A dry run."""
    asks: Rest = b""
    """`ASKS_FOR_SITES` to get the sites in the reply, or empty. An older leader ignores it."""


ASKS_FOR_SITES = b"sites"


@frozen
class MemberTold:
    """A member in an `AlterReply`. Its addresses are host:port."""

    id: Int
    role: Name
    """"voter", "observer" or "learner"."""
    peer_address: Name
    client_address: Name
    is_whole: Bool
    """It is a voter, it answers, and it still has the data folder with which it was admitted."""
    is_level: Bool
    """It answers and has caught up."""


@frozen
class EnsembleTold:
    """An ensemble in an `AlterReply`: its members by id, its quorum system and its settings."""

    members: Items[MemberTold]
    quorums: Name
    ttl: Bool
    """Whether znodes may have a time to live."""
    has_super: Bool


@frozen
class AlterReply:
    """Answers `AlterRequest`, once a change is in force."""

    refusal: Name
    """Why the change was refused; "" if it was not."""
    is_busy: Bool
    """The cause of the refusal is temporary: retry soon."""
    leader: Int
    before: EnsembleTold
    after: EnsembleTold
    """Equals `before` after a refusal."""
    digest_algorithm: Rest = b""
    """The hash algorithms of `after`, separated by commas. Empty from an older leader.

    The sites of `after` follow in a second line, but only if the request asks for them: older
    clients would take that line for an algorithm.
    """

    @property
    def sites(self) -> bytes:
        """An encoded `coord.core.state.sites.Sites`; empty until all members know sites."""
        return self.digest_algorithm.partition(b"\n")[2]

    @property
    def digest_algorithms(self) -> tuple[str, ...]:
        """`digest_algorithm` as a tuple."""
        return tuple((self.digest_algorithm.decode().partition("\n")[0] or "SHA-1").split(","))


@frozen
class ErrorReply:
    """Answers addWatch, and is the part of a multi's reply that failed."""

    code: Int
    """addWatch: 0. In a multi: the error of the failed operation; 0 before it, -2 after it."""


# What ZooKeeper's servers tell each other; refused when a client sends it.


@frozen
class DeleteContainerRequest:
    """Remove an empty container."""

    path: Buffer


@frozen
class CreateSessionRequest:
    """A new session. Source: txn.CreateSessionTxn."""

    timeout_ms: Int
