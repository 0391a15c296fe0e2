"""One class per request and per reply: the fields of the body, which follows the header.

`coord.wire.opcodes` says which belongs to which op code; requests without a body are instances of
classes without fields, replies without a body have no class. Source: zookeeper.jute, module proto.
"""

from typing import Final

from coord.frozen import frozen
from coord.jute import Bool, Buffer, Bytes, Int, Items, Long, Name, Rest, Text, Vector
from coord.wire.records import Acl, ClientInfo, StatRecord

# Creating and deleting.


@frozen
class CreateRequest:
    """Make a znode; also the body of create2 and createContainer. Source: CreateRequest."""

    path: Name
    """Its path, or where its number is appended."""
    data: Buffer
    """Its data."""
    acl: Vector[Acl]
    """Who may do what with it; neither null nor empty."""
    flags: Int
    """A `CreateFlag`."""


@frozen
class CreateReply:
    """Answers create. Source: CreateResponse."""

    path: Name
    """The path it got, number included."""


@frozen
class Create2Reply:
    """Answers create2, createContainer and createTTL. Source: Create2Response."""

    path: Name
    """The path it got, number included."""
    stat: StatRecord
    """Its Stat."""


@frozen
class CreateTtlRequest(CreateRequest):
    """Make a znode that goes when it is idle and empty. Source: CreateTTLRequest."""

    ttl_ms: Long
    """How long it may be idle: from 1 to 2**40 - 1."""


@frozen
class DeleteRequest:
    """Remove a znode. Source: DeleteRequest."""

    path: Name
    """Its path."""
    version: Int
    """The version it must have; -1 for any."""


# Data.


@frozen
class ExistsRequest:
    """Ask for a Stat. Source: ExistsRequest."""

    path: Name
    """The znode, which may be missing."""
    watch: Bool
    """Whether to be told of its next change, creation included."""


@frozen
class ExistsReply:
    """Answers exists. Source: ExistsResponse."""

    stat: StatRecord
    """The znode's Stat."""


@frozen
class GetDataRequest:
    """Ask for data and Stat. Source: GetDataRequest."""

    path: Name
    """The znode."""
    watch: Bool
    """Whether to be told of its next change."""


@frozen
class GetDataReply:
    """Answers getData, and reconfig with the new configuration. Source: GetDataResponse."""

    data: Buffer
    """The znode's data."""
    stat: StatRecord
    """The znode's Stat."""


@frozen
class SetDataRequest:
    """Replace data. Source: SetDataRequest."""

    path: Name
    """The znode."""
    data: Buffer
    """The new data."""
    version: Int
    """The version it must have; -1 for any."""


@frozen
class SetDataReply:
    """Answers setData. Source: SetDataResponse."""

    stat: StatRecord
    """The znode's Stat after the change."""


@frozen
class CheckRequest:
    """In a multi only: demand a version. Source: CheckVersionRequest."""

    path: Name
    """The znode."""
    version: Int
    """The version it must have; -1 for any."""


@frozen
class SyncRequest:
    """Wait until this replica has all that was committed before. Source: SyncRequest."""

    path: Text
    """Of no effect; sent back as it came."""


@frozen
class SyncReply:
    """Answers sync. Source: SyncResponse."""

    path: Text
    """The path of the request."""


# Children.


@frozen
class GetChildrenRequest:
    """Ask for the names of children. Source: GetChildrenRequest."""

    path: Name
    """The znode."""
    watch: Bool
    """Whether to be told when a child comes or goes."""


@frozen
class GetChildrenReply:
    """Answers getChildren. Source: GetChildrenResponse."""

    children: Items[Name]
    """Their names, in any order."""


@frozen
class GetChildren2Request:
    """Ask for the names of children and the Stat of the parent. Source: GetChildren2Request."""

    path: Name
    """The parent."""
    watch: Bool
    """Whether to be told when a child comes or goes."""


@frozen
class GetChildren2Reply:
    """Answers getChildren2. Source: GetChildren2Response."""

    children: Items[Name]
    """Their names, in any order."""
    stat: StatRecord
    """The parent's Stat."""


@frozen
class GetAllChildrenNumberRequest:
    """Ask how many descendants there are. Source: GetAllChildrenNumberRequest."""

    path: Name
    """The znode they descend from."""


@frozen
class GetAllChildrenNumberReply:
    """Answers getAllChildrenNumber. Source: GetAllChildrenNumberResponse."""

    total: Int
    """Number of descendants."""


@frozen
class GetEphemeralsRequest:
    """Ask for the ephemeral znodes of this session. Source: GetEphemeralsRequest."""

    prefix: Text
    """What their paths begin with; null, blank or "/" for all."""


@frozen
class GetEphemeralsReply:
    """Answers getEphemerals. Source: GetEphemeralsResponse."""

    paths: Items[Name]
    """Their paths, in any order."""


# Permissions and identities.


@frozen
class GetAclRequest:
    """Ask for an ACL. Source: GetACLRequest."""

    path: Name
    """The znode."""


@frozen
class GetAclReply:
    """Answers getACL. Source: GetACLResponse."""

    acl: Vector[Acl]
    """The ACL; digests are masked from all but admins."""
    stat: StatRecord
    """The znode's Stat."""


@frozen
class SetAclRequest:
    """Replace an ACL. Source: SetACLRequest."""

    path: Name
    """The znode."""
    acl: Vector[Acl]
    """The new ACL; neither null nor empty."""
    version: Int
    """The ACL version it must have; -1 for any."""


@frozen
class SetAclReply:
    """Answers setACL. Source: SetACLResponse."""

    stat: StatRecord
    """The znode's Stat after the change."""


@frozen
class AuthRequest:
    """Add an identity to the connection; its xid is `Xid.AUTH`. Source: AuthPacket."""

    auth_type: Int
    """0; of no effect."""
    scheme: Text
    """The scheme of authentication."""
    auth: Buffer
    """The credential, in the terms of the scheme."""


@frozen
class SaslRequest:
    """One step of SASL. Source: GetSASLRequest."""

    token: Buffer
    """What the mechanism says."""


@frozen
class SaslReply:
    """Answers one step of SASL. Source: SetSASLResponse."""

    token: Buffer
    """What the mechanism says; null where there is no SASL."""


@frozen
class WhoAmIRequest:
    """Ask for the identities of the connection: no body."""


@frozen
class WhoAmIReply:
    """Answers whoAmI. Source: WhoAmIResponse."""

    clients: Items[ClientInfo]
    """The identities, that of the address included."""


# Watches.


@frozen
class AddWatchRequest:
    """Set a watch that stays. Source: AddWatchRequest."""

    path: Name
    """The znode, which may be missing."""
    mode: Int
    """An `AddWatchMode`."""


@frozen
class CheckWatchesRequest:
    """Ask whether this connection watches. Source: CheckWatchesRequest."""

    path: Name
    """The znode."""
    watcher_type: Int
    """A `WatcherType`."""


@frozen
class RemoveWatchesRequest:
    """Remove watches of this connection. Source: RemoveWatchesRequest."""

    path: Name
    """The znode."""
    watcher_type: Int
    """A `WatcherType`."""


@frozen
class SetWatchesRequest:
    """Set watches again after a reconnect; its xid is `Xid.SET_WATCHES`. Source: SetWatches."""

    relative_zxid: Long
    """The last zxid the client saw: what changed since is told at once."""
    data_watches: Vector[Name]
    """Paths whose data was watched."""
    exist_watches: Vector[Name]
    """Paths whose creation was watched."""
    child_watches: Vector[Name]
    """Paths whose children were watched."""


@frozen
class SetWatches2Request(SetWatchesRequest):
    """Set again watches that stay, too. Source: SetWatches2."""

    persistent_watches: Vector[Name]
    """Paths with a persistent watch; never caught up."""
    recursive_watches: Vector[Name]
    """Paths with a persistent recursive watch; never caught up."""


# Sessions and the ensemble.


@frozen
class PingRequest:
    """Show that the client lives: no body; its xid is `Xid.PING`."""


@frozen
class CloseSessionRequest:
    """End the session: no body. The server closes the connection after its reply."""


@frozen
class ReconfigRequest:
    """Change the members of the ensemble; answered with `GetDataReply`. Source: ReconfigRequest."""

    joining: Text
    """Servers to add: "server.N=…" with commas between; or null."""
    leaving: Text
    """Ids to remove, with commas between; or null."""
    new_members: Text
    """All servers there shall be; or null."""
    config_id: Long
    """The version of the configuration it is meant for; -1 for any."""


BACKUP_PIECES: Final = 8
"""So many may be asked for without waiting for the first: a far client would wait for each."""


@frozen
class BackupRequest:
    """Ask a replica of coord for a piece of a backup: one after the other, from 0 on."""

    number: Long
    """Which one. The last BACKUP_PIECES may be asked for again."""


@frozen
class BackupReply:
    """Answers `BackupRequest`."""

    piece: Buffer
    """The next bytes of the file; null: not ready yet, ask again soon."""


@frozen
class EntriesRequest:
    """Ask a replica of coord for entries of its log."""

    after: Long
    """The index of the last one that is known."""
    rehearsed_s: Long = 0
    """When a restore of the asker's folder was last rehearsed, since 1970; 0: never.

    Older followers leave it out, and older replicas ignore it.
    """


@frozen
class EntriesReply:
    """Answers `EntriesRequest`."""

    ensemble: Long
    """The number of the ensemble; 0: not known yet."""
    entries: Items[Bytes]
    """The next ones that are applied, as `coord.consensus.log` has them; none: there are none."""


@frozen
class PlaceRequest:
    """Let a znode be as it is at other servers: for the super user, who moves an ensemble."""

    path: Name
    """The znode; it is created when it is not there, below a parent that is."""
    data: Buffer
    """Its data."""
    acl: Vector[Acl]
    """Its ACL."""
    stat: Bytes
    """Its Stat, of which only the number of children is not taken over."""
    creates: Long
    """How many children were ever created below it: the next sequence number."""
    zxid: Long
    """The newest operation of the other servers so far: those that follow here are newer."""


@frozen
class AlterRequest:
    """Ask an ensemble of coord to change. `reconfig` has no room for the reasons of a refusal."""

    wanted: ReconfigRequest
    """What shall be, in ZooKeeper's words and coord's: see `coord.operations.reconfiguration`."""
    is_trial: Bool
    """Only say what would be."""


@frozen
class MemberTold:
    """A member, as `AlterReply` tells of it."""

    id: Int
    """Its number."""
    role: Name
    """voter, observer, or learner: a voter to be."""
    peer_address: Name
    """host:port for the other replicas."""
    client_address: Name
    """host:port for clients."""
    is_whole: Bool
    """It is a voter and answers, and its disk is the one that votes."""
    is_level: Bool
    """It answers and has caught up."""


@frozen
class EnsembleTold:
    """An ensemble, as `AlterReply` tells of it."""

    members: Items[MemberTold]
    """By their numbers."""
    quorums: Name
    """The quorum system."""
    ttl: Bool
    """Whether znodes may have a time to live."""
    has_super: Bool
    """Whether there is a super user."""


@frozen
class AlterReply:
    """Answers `AlterRequest`, once a change is in force."""

    refusal: Name
    """Why nothing was changed; "": it was, or would be."""
    is_busy: Bool
    """It was refused for what passes by itself: ask again soon."""
    leader: Int
    """Who leads."""
    before: EnsembleTold
    """What was."""
    after: EnsembleTold
    """What is, or would be; what was, when it was refused."""
    digest_algorithm: Rest = b""
    """What passwords are hashed with in `after`, with commas; an older leader says nothing."""

    @property
    def digest_algorithms(self) -> tuple[str, ...]:
        """The same, one by one."""
        return tuple((self.digest_algorithm.decode() or "SHA-1").split(","))


@frozen
class ErrorReply:
    """Answers addWatch, and is the part of a multi's reply that failed. Source: ErrorResponse."""

    code: Int
    """addWatch: 0. In a multi: 0 before the operation that failed, its code, -2 after it."""


# What ZooKeeper's servers tell each other; refused when a client sends it.


@frozen
class DeleteContainerRequest:
    """Remove an empty container. Source: DeleteContainerRequest."""

    path: Buffer
    """Its path as bytes."""


@frozen
class CreateSessionRequest:
    """A new session. Source: txn.CreateSessionTxn."""

    timeout_ms: Int
    """The session timeout."""
