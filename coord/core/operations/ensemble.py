"""Requests about the ensemble (sync, ping, reconfig, backups), and /zookeeper/config's text."""

from contextlib import suppress
from typing import Final

from coord.base import jute
from coord.base.wire.errors import BadArguments, BadVersion, NoAuth, NoNode, Unimplemented
from coord.base.wire.numbers import Permission
from coord.base.wire.records import Id
from coord.base.wire.requests import (
    AlterRequest,
    BackupReply,
    BackupRequest,
    EntriesRequest,
    HistoryRequest,
    ReconfigRequest,
    SyncRequest,
    TopRequest,
)
from coord.core.consensus.configuration import Configuration, EnsembleMember, MemberRole
from coord.core.operations.context import Caller, ReadView
from coord.core.operations.grant_checks import require_grant, rights_of
from coord.core.operations.queries import readable
from coord.core.operations.reconfiguration import is_readable, sets_any, usual_election_port
from coord.core.operations.request_fields import BODY_AT, RequestLayout, decoded
from coord.core.state.access import TO_WRITE, AccessTable
from coord.core.state.genesis import (
    CONFIG_PATH,
    ELECTION_PORTS_LEVEL,
    Settings,
    configuration_version,
)
from coord.core.state.permissions import SUPER, masked_acl, permits
from coord.core.state.record import acl_of

_SYNC: Final = RequestLayout(SyncRequest)

WILDCARDS: Final = frozenset({"0.0.0.0", "[::]", "*", ""})
"""Hosts that a server can listen on but a client cannot dial."""


def sync(_view: ReadView, _caller: Caller, _needs: int, frame: bytes) -> bytes:
    """Echo the path. The replica has already applied all that was committed before the request."""
    path: bytes = _SYNC.fields(frame, BODY_AT)[0]
    return path


def top(_view: ReadView, _caller: Caller, _needs: int, frame: bytes) -> bytes:
    """Validate a `coord top` request. `coord.core.replica.load_survey` builds the actual reply."""
    decoded(TopRequest, frame)
    return b""


def ping(_view: ReadView, _caller: Caller, _needs: int, _frame: bytes) -> bytes:
    """Answer with no body. The replica decides whether a ping is answered at all."""
    return b""


def reconfig(view: ReadView, caller: Caller, needs: int, frame: bytes) -> bytes:
    """Check the caller's permission, and return the request for the leader.

    As in ZooKeeper, a wrong version or bad arguments are reported before NoAuth.
    """
    request = decoded(ReconfigRequest, frame)
    try:
        _require_right_to_change(view, caller, needs, request)
    except NoAuth:
        if request.config_id not in (-1, configuration_version(view.tree)):
            raise BadVersion from None
        if not is_readable(request):
            raise BadArguments from None
        raise
    return frame[BODY_AT:]


def alter(view: ReadView, caller: Caller, needs: int, frame: bytes) -> bytes:
    """Check and return coord's own form of reconfig. A dry run needs no permission."""
    request = decoded(AlterRequest, frame)
    if not request.is_trial:
        _require_right_to_change(view, caller, needs, request.wanted)
    return frame[BODY_AT:]


def _require_right_to_change(
    view: ReadView, caller: Caller, needs: int, wanted: ReconfigRequest
) -> None:
    require_grant(view, caller, CONFIG_PATH, TO_WRITE)  # counts a refusal, or a warning
    record = readable(view, caller, needs, CONFIG_PATH)
    if not may_change(view.access_table, record, caller.identities, wanted):
        raise NoAuth


def may_change(
    access: AccessTable, record: bytes, identities: tuple[Id, ...], wanted: ReconfigRequest
) -> bool:
    """Tell whether a client may make a change. `record` is that of /zookeeper/config."""
    needs_super = ("access", "super_digest") if access.is_used else ("access",)
    return (
        access.serves(access.rights_of(identities), CONFIG_PATH, TO_WRITE)
        and permits(acl_of(record), identities, int(Permission.WRITE))
        and (SUPER in identities or not sets_any(wanted, needs_super))
    )


def backup(view: ReadView, caller: Caller, _needs: int, frame: bytes) -> bytes:
    """Answer with the next piece of a backup.

    If the ensemble has a super user, or access is closed, only a super user may ask. Otherwise, any
    client may that can read every znode and every ACL in full.
    """
    request = decoded(BackupRequest, frame)
    if view.access.backups is None:
        raise Unimplemented
    is_super = SUPER in caller.identities
    access = view.access_table
    if not (is_super or access.is_open):
        view.refusals.needs_super(access, rights_of(access, caller), "take a backup")
    if not is_super and (view.settings.super_digest or access.is_closed):
        raise NoAuth
    piece = view.access.backups.piece(caller, request.number, is_super=is_super)
    return jute.encode(BackupReply(piece))


def entries(view: ReadView, caller: Caller, _needs: int, frame: bytes) -> bytes:
    """Answer with entries of the log. They show all writes, so only the super user may ask."""
    request = decoded(EntriesRequest, frame + bytes(16))  # older clients omit the last two fields
    if view.access.backups is None:
        raise Unimplemented
    if SUPER not in caller.identities:
        raise NoAuth
    reply = view.access.backups.entries(request.after, request.rehearsed_s, request.uncopied_s)
    return jute.encode(reply)


def history(view: ReadView, caller: Caller, needs: int, frame: bytes) -> bytes:
    """Answer with the next piece of a znode's history, if this replica keeps one."""
    request = decoded(HistoryRequest, frame)
    if view.access.backups is None:
        raise Unimplemented
    with suppress(NoNode):
        readable(view, caller, needs, request.path.encode())
    return jute.encode(BackupReply(view.access.backups.history(caller, request)))


def is_shown(acl: bytes, identities: tuple[Id, ...]) -> bool:
    """Tell whether a client may read a znode with this ACL, and the whole ACL."""
    if not permits(acl, identities, int(Permission.READ)):
        return False
    return permits(acl, identities, int(Permission.ADMIN)) or masked_acl(acl) == acl


def configuration_text(configuration: Configuration, version: int, settings: Settings) -> bytes:
    """Return the contents of /zookeeper/config.

    Curator parses it with ZooKeeper's classes at each connection: see
    `QuorumServer.initializeWithAddressString` in server/quorum/QuorumPeer.java.
    """
    text = ""
    ports = settings.election_port_of
    for member in configuration.members:
        if settings.format_level >= ELECTION_PORTS_LEVEL:
            line = server_line(member, ports.get(member.id, 0))
        else:
            port = member.peer_address.rpartition(":")[2]
            line = f"{member.peer_address}:{port}:{_role(member)};{member.client_address}"
        text += f"server.{member.id}={line}\n"
    return f"{text}version={version:x}".encode()


def server_line(member: EnsembleMember, election_port: int) -> str:
    """Return "host:port:election port:role;host:client port".

    coord needs one port for peers, but ZooKeeper's parser throws unless the two ports differ. A
    wildcard for clients is replaced by the peer host, or a client would connect to its own host. An
    unknown client address is left out.
    """
    host, _, port = member.peer_address.rpartition(":")
    if election_port in (0, int(port)):
        election_port = usual_election_port(int(port))
    line = f"{host}:{port}:{election_port}:{_role(member)}"
    if not member.client_address:
        return line
    client_host, _, client_port = member.client_address.rpartition(":")
    reached = host if is_for_listening(member.client_address) else client_host
    return f"{line};{reached}:{client_port}"


def is_for_listening(address: str) -> bool:
    """Tell whether an address has a wildcard as its host."""
    return bool(address) and address.rpartition(":")[0] in WILDCARDS


def _role(member: EnsembleMember) -> str:
    return "observer" if member.role == MemberRole.OBSERVER else "participant"
