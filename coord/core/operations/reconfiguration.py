"""Turns the text of a `reconfig` request into the next configuration.

A server is `server.N=host:port:election port[:role][;[host:]client port]`, as in /zookeeper/config.
coord also accepts these lines, which ZooKeeper does not know:

    quorums=simple L=4 R=2      the quorum system
    server.N.disk=new           server N's current disk replaces the one that it lost
    ttl=true                    whether znodes may have a time to live
    super_digest=user:hash      the super user; empty: none
    digest_algorithm=SHA3-256   the hash algorithms for passwords, separated by commas
    access=closed               whether a request needs a grant: open, warn or closed
    server.N.site=fra           server N's site; empty: none
    leader_sites=fra,ams        the sites that the leader should be in, the most preferred first
    leader_by_links=false       whether a leader with slow links hands over

A new participant is a learner, which does not vote, until it has caught up: see
`coord.core.replica.peers.reconfiguration`. A member that has already caught up becomes a voter at
once.

Source: server/PrepRequestProcessor.java (reconfig), server/quorum/QuorumPeer.java (QuorumServer).
"""

import re
from collections.abc import Collection, Iterator, Mapping
from typing import Final

import attrs

from coord.base import jute
from coord.base.wire.address import Address
from coord.base.wire.requests import ASKS_FOR_SITES, AlterRequest, ReconfigRequest
from coord.core.consensus.configuration import Configuration, EnsembleMember, MemberRole
from coord.core.consensus.epochs import REPLICA_MAX
from coord.core.quorums import QuorumError, parse
from coord.core.state.genesis import (
    ACCESS_LEVEL,
    ACCESS_MODES,
    CLOSED,
    ELECTION_PORTS_LEVEL,
    HASH_ALGORITHMS_LEVEL,
    OPEN,
    SITES_LEVEL,
    Settings,
)
from coord.core.state.passwords import DEFAULT_ALGORITHMS, algorithms_in, guessed, hash_size
from coord.core.state.sites import (
    Sites,
    keeping_sites_of,
    preference_fault,
    site_name,
    sites_in,
    spelling_fault,
)

MEMBERS_MAX: Final = 100
"""More than any real ensemble has. A request could name thousands."""
NO_SITES_YET: Final = (
    "sites and the leader's preferences need a format level that not all members know yet. Upgrade"
    " every replica first, and start those that are down: `coord status` shows their releases"
)
_LEADER_SETTINGS: Final = ("leader_sites", "leader_by_links")
_SETTINGS: Final = ("ttl", "super_digest", "digest_algorithm", "access", *_LEADER_SETTINGS)
_KEYS: Final = re.compile(
    rf"[,\n]\s*(?=server\.|group\.|weight\.|(?:quorums|version|{'|'.join(_SETTINGS)})=)"
)
_SERVER: Final = re.compile(r"server\.(\d{1,3})\s*=\s*(\S+)")
_DISK: Final = re.compile(r"server\.(\d{1,3})\.disk\s*=\s*new")
_SITE_KEY: Final = re.compile(r"server\.(\d{1,3})\.site")
_ROLES: Final = {
    "": MemberRole.VOTER,
    "participant": MemberRole.VOTER,
    "observer": MemberRole.OBSERVER,
}


class WrongChangeError(Exception):
    """The change is impossible. The reason is logged, since `reconfig`'s reply cannot carry it."""


def next_configuration(
    now: Configuration,
    request: ReconfigRequest,
    disks: Mapping[int, int],
    *,
    forgives: bool = False,
) -> Configuration:
    """Return the configuration that a request asks for; raises WrongChangeError.

    `disks` maps each member that has caught up to its disk id, which changes when a disk is wiped.
    With `forgives`, a leaving member may be gone already, as in ZooKeeper: the client may be
    retrying after a lost reply.
    """
    is_whole = request.new_members is not None
    kept = {} if is_whole else {member.id: member for member in now.members}
    if not is_whole:
        for number in _numbers(request.leaving or ""):
            if kept.pop(number, None) is None and not forgives:
                raise WrongChangeError(
                    f"replica {number} is not a member, so it cannot be removed: check the id with"
                    " `coord status`"
                )
    changed = attrs.evolve(now.alone, members=tuple(kept.values()))
    for line in _wanted_lines(request):
        changed = _with_line(changed, line, now, disks)
    changed = _without_sites_of_removed(changed)
    if changed.settings != now.settings:
        _require_super_user(now, changed)
        _check_sites(now, changed)
    if len(changed.members) > MEMBERS_MAX:
        raise WrongChangeError(
            f"an ensemble may have at most {MEMBERS_MAX} members, not {len(changed.members)}:"
            " remove one before you add another"
        )
    if reason := fault(changed):
        raise WrongChangeError(reason)
    if place := _duplicate_address(changed, for_clients=is_whole):
        raise WrongChangeError(f"{place} is used twice as an address: give each replica its own")
    return changed


def _with_line(
    draft: Configuration, line: str, now: Configuration, disks: Mapping[int, int]
) -> Configuration:
    key, _, value = line.partition("=")
    key = key.strip()
    value = value.strip()
    if key == "quorums":
        return attrs.evolve(draft, quorums=value)
    if key in _LEADER_SETTINGS or _SITE_KEY.fullmatch(key):
        try:
            return attrs.evolve(draft, settings=jute.encode(_with_site_line(draft, key, value)))
        except ValueError as error:
            raise WrongChangeError(f"{key}: {error}") from None
    if key in _SETTINGS:
        return attrs.evolve(draft, settings=_settings(draft.settings, key, value))
    if not line or key == "version":
        return draft
    if found := _DISK.fullmatch(line):
        number = int(found[1])
        known = draft.member(number)
        if known is None or number not in disks:
            raise WrongChangeError(
                f"replica {number} does not follow the leader, or is behind: start it, and let it"
                " catch up"
            )
        member = attrs.evolve(known, disk_id=disks[number])
    else:
        member, election_port = _member(line, now, disks)
        settings = _with_election_port(draft.settings, member, election_port)
        draft = attrs.evolve(draft, settings=settings)
    return _with_member(draft, member)


def _with_member(draft: Configuration, member: EnsembleMember) -> Configuration:
    others = [each for each in draft.members if each.id != member.id]
    return attrs.evolve(draft, members=tuple(sorted([*others, member], key=lambda each: each.id)))


def promoted(now: Configuration, disks: Mapping[int, int]) -> Configuration | None:
    """Return a configuration in which one learner that has caught up votes, or None.

    A learner stays one while the quorum system has no room for another voter.
    """
    for learner in now.members:
        if learner.role == MemberRole.LEARNER and learner.id in disks:
            voter = attrs.evolve(learner, role=MemberRole.VOTER, disk_id=disks[learner.id])
            if not fault(changed := _with_member(now.alone, voter)):
                return changed
    return None


def readmitted(now: Configuration, disks: Mapping[int, int]) -> Configuration | None:
    """Return a configuration with the new disk of one voter that lost its disk, or None."""
    for voter in now.members:
        disk_id = disks.get(voter.id, voter.disk_id)
        if voter.role == MemberRole.VOTER and disk_id != voter.disk_id:
            return _with_member(now.alone, attrs.evolve(voter, disk_id=disk_id))
    return None


def moved(now: Configuration, places: Mapping[int, tuple[str, str]]) -> Configuration | None:
    """Give members new (peer, client) addresses; return None if two of them would be equal."""
    members = []
    for member in now.members:
        peer, client = places.get(member.id, (member.peer_address, member.client_address))
        client = client or member.client_address
        members.append(attrs.evolve(member, peer_address=peer, client_address=client))
    changed = attrs.evolve(now.alone, members=tuple(members))
    return None if _duplicate_address(changed) else changed


def fault(configuration: Configuration) -> str:
    """Say what is wrong with a configuration; "" when nothing is."""
    if not configuration.voters():
        return (
            "no voter is left after this change: an ensemble needs at least one, so keep or add a"
            " voter"
        )
    try:
        parse(configuration.quorums, configuration.voters())
    except QuorumError as error:
        return f"quorums = {configuration.quorums}: {error}"
    return ""


def _settings(encoded: bytes, key: str, value: str) -> bytes:
    settings = jute.decode_all(Settings, encoded)
    if key == "ttl":
        if value not in ("true", "false"):
            raise WrongChangeError(f"ttl must be true or false, not {value[:20]!r}")
        return jute.encode(attrs.evolve(settings, ttl_nodes=value == "true"))
    if key == "access":
        return jute.encode(_with_access(settings, value))
    if key == "digest_algorithm":
        try:
            algorithms = algorithms_in(value)
        except ValueError as error:
            raise WrongChangeError(f"digest_algorithm: {error}; correct that value") from None
        changed = settings.with_digest_algorithms(algorithms)
    elif value and not hash_size(value):
        raise WrongChangeError(
            "the value of super_digest is not user:hash, with the hash in base64: give it in"
            " that form, or set the password with --super-password"
        )
    else:
        algorithms = guessed([hash_size(value)]) or DEFAULT_ALGORITHMS
        changed = attrs.evolve(settings, super_digest=value or None)
    if algorithms != DEFAULT_ALGORITHMS and settings.format_level < HASH_ALGORITHMS_LEVEL:
        raise WrongChangeError(
            f"{key}: older releases know only SHA-1; upgrade every replica first"
        )
    return jute.encode(changed)


def _with_access(settings: Settings, mode: str) -> Settings:
    if mode not in ACCESS_MODES:
        raise WrongChangeError(f"access must be open, warn or closed, not {mode[:20]!r}")
    if mode != OPEN and settings.format_level < ACCESS_LEVEL:
        raise WrongChangeError(
            "access: older releases know no grants; upgrade every replica first, and start those"
            " that are down"
        )
    return settings.with_access(mode)


def _with_site_line(draft: Configuration, key: str, value: str) -> Settings:
    settings = jute.decode_all(Settings, draft.settings)
    if settings.format_level < SITES_LEVEL:
        raise WrongChangeError(NO_SITES_YET)
    if found := _SITE_KEY.fullmatch(key):
        replica = int(found[1])
        if draft.member(replica) is None:
            raise WrongChangeError(
                f"replica {replica} is not a member, so it cannot have a site: add it first"
            )
        return settings.with_site(replica, value and site_name(value))
    if key == "leader_sites":
        sites = sites_in(value)
        if len(sites) > MEMBERS_MAX:
            raise WrongChangeError(f"leader_sites may list at most {MEMBERS_MAX} sites")
        return settings.with_leader_sites(sites)
    if value not in ("true", "false"):
        raise WrongChangeError(f"leader_by_links must be true or false, not {value[:20]!r}")
    return settings.with_leader_by_links(is_on=value == "true")


def _without_sites_of_removed(draft: Configuration) -> Configuration:
    settings = jute.decode_all(Settings, draft.settings)
    kept = keeping_sites_of(settings, [member.id for member in draft.members])
    return attrs.evolve(draft, settings=jute.encode(kept))


def _check_sites(now: Configuration, changed: Configuration) -> None:
    """Reject likely typos: a preferred site without voters, or names that differ only in case.

    Only newly preferred sites need a voter. Otherwise an operator could not remove the replicas of
    a preferred site that was lost.
    """
    before = jute.decode_all(Settings, now.settings)
    after = jute.decode_all(Settings, changed.settings)
    added = sorted(set(after.leader_sites) - set(before.leader_sites))
    voters = [member.id for member in changed.members if member.role != MemberRole.OBSERVER]
    if reason := preference_fault(added, after.site_of, voters):
        raise WrongChangeError(reason)
    is_named = not after.site_of.items() <= before.site_of.items()
    if is_named and (reason := spelling_fault(after.site_of.values())):
        raise WrongChangeError(reason)


def _require_super_user(now: Configuration, changed: Configuration) -> None:
    before, after = (jute.decode_all(Settings, each.settings) for each in (now, changed))
    if after.access == CLOSED and before.super_digest and not after.super_digest:
        raise WrongChangeError(
            "the super user cannot be removed while access is closed, because nobody else can"
            " change users and grants: set another password, or open access first"
        )


def reported_settings(configuration: Configuration, request: AlterRequest) -> bytes:
    """Encode the digest algorithms, and the sites if requested, for the end of an `AlterReply`."""
    settings = jute.decode_all(Settings, configuration.settings)
    lines = [",".join(settings.digest_algorithms).encode()]
    if ASKS_FOR_SITES in request.asks.split() and settings.format_level >= SITES_LEVEL:
        lines.append(Sites.of(settings).encode())
    return b"\n".join(lines)


def wanted_settings(request: ReconfigRequest) -> dict[str, str]:
    """Return the settings that a request names, with their unchecked values."""
    pairs = (line.partition("=") for line in _wanted_lines(request))
    return {key.strip(): value.strip() for key, _, value in pairs if key.strip() in _SETTINGS}


def sets_any(request: ReconfigRequest, keys: Collection[str]) -> bool:
    """Tell whether a request names one of these settings."""
    return any(line.partition("=")[0].strip() in keys for line in _wanted_lines(request))


def usual_election_port(peer_port: int) -> int:
    """Return ZooKeeper's customary election port: 3888 for the peer port 2888."""
    above = peer_port + 1000
    return above if above < 1 << 16 else peer_port - 1000


def _with_election_port(encoded: bytes, member: EnsembleMember, port: int) -> bytes:
    settings = jute.decode_all(Settings, encoded)
    peer_port = int(member.peer_address.rpartition(":")[2])
    is_told = port not in (peer_port, usual_election_port(peer_port)) and 0 < port < 1 << 16
    is_kept = is_told and settings.format_level >= ELECTION_PORTS_LEVEL
    return jute.encode(settings.with_election_port(member.id, port if is_kept else None))


def _duplicate_address(configuration: Configuration, *, for_clients: bool = False) -> str:
    """Return an address that occurs twice, or "".

    With `for_clients`, members may share a client address, as ZooKeeper allows in a complete list.
    """
    clients = [member.client_address for member in configuration.members]
    places = [member.peer_address for member in configuration.members]
    places += set(clients) if for_clients else clients
    return next((place for place in places if place and places.count(place) > 1), "")


def _wanted_lines(request: ReconfigRequest) -> Iterator[str]:
    """Split `joining` into lines, or else `new_members` if that is not null, even if empty."""
    text = request.joining if request.new_members is None else request.new_members
    for line in _KEYS.split((text or "").strip()):
        yield line.strip().rstrip(",")


def _numbers(text: str) -> Iterator[int]:
    for word in re.findall(r"[^,\s]+", text):
        if not word.isascii() or not word.isdecimal() or len(word) > len(str(REPLICA_MAX)):
            raise WrongChangeError(
                f"a replica id must be a number from 1 to {REPLICA_MAX}, not {word[:20]!r}"
            )
        yield int(word)


def is_readable(request: ReconfigRequest) -> bool:
    """Tell whether a request's syntax is valid, whatever the current members are."""
    try:
        list(_numbers(request.leaving or ""))
        for line in filter(None, _wanted_lines(request)):
            if found := _SERVER.fullmatch(line):
                _addresses(found[2])
            elif "=" not in line or not _KEYS.match(f",{line}"):
                return False
    except WrongChangeError:
        return False
    return True


def _member(line: str, now: Configuration, disks: Mapping[int, int]) -> tuple[EnsembleMember, int]:
    found = _SERVER.fullmatch(line)
    if found is None:
        raise WrongChangeError(
            'a member must be written as "server.N=host:port:port:role;client port", not as'
            f" {line[:80]!r}"
        )
    number = int(found[1])
    if not 1 <= number <= REPLICA_MAX:
        raise WrongChangeError(
            f"a replica id must be a number from 1 to {REPLICA_MAX}, not {number}"
        )
    peer, role, client, election_port = _addresses(found[2])
    known = now.member(number)
    disk_id = 0
    if role is MemberRole.VOTER:
        if known is not None and known.role == MemberRole.VOTER:
            disk_id = known.disk_id
        elif number in disks:
            disk_id = disks[number]
        else:
            role = MemberRole.LEARNER
    if not client:
        if known is None:
            raise WrongChangeError(f'{line[:80]!r} names no client port: end it with ";2181"')
        client = known.client_address
    return EnsembleMember(number, disk_id, role, peer, client), election_port


def _addresses(text: str) -> tuple[str, MemberRole, str, int]:
    server, _, client = text.partition(";")
    parts = re.fullmatch(r"(\[[^\]]+\]|[^:\[\]]+):(\d+):(\d+)(?::(\w+))?", server)
    role = _ROLES.get((parts[4] or "").lower()) if parts else None
    if parts is None or role is None:
        raise WrongChangeError(
            'the addresses of a member must be written as "host:port:port:role;client port", not'
            f" as {text[:80]!r}"
        )
    host = parts[1]
    client = client.partition(";")[0]
    try:
        peer = str(Address.parse(f"{host}:{parts[2]}"))
        if client:
            place = client if ":" in client else f"{host}:{client}"
            client = str(Address.parse(place))
    except ValueError as error:
        raise WrongChangeError(str(error)) from None
    return peer, role, client, int(parts[3])
