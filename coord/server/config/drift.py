"""Finds where a replica's configuration file differs from the ensemble's configuration.

Once an ensemble has first started, the configuration in its replicated log overrides the file. An
operator who edits or copies a file may not expect that.
"""

import json
from collections.abc import Collection, Iterator
from typing import Final

from coord.base import jute
from coord.core.consensus.configuration import Configuration, EnsembleMember, MemberRole
from coord.core.operations.ensemble import is_for_listening
from coord.core.state.genesis import CLOSED, OPEN, Settings
from coord.server.config.config import Config

_ANOTHER_SUPER: Final = (
    'the ensemble has another super password than the file (if its password is lost, see "A'
    ' forgotten super password" in docs/operating/access.md)'
)


def drift(config: Config, in_force: Configuration) -> Iterator[str]:
    """Describe each difference: the key, its value in the file, and its value in the ensemble."""
    yield from _compared("quorums", config.quorums, in_force.quorums)
    ours, theirs = ({member.id: member for member in each.members} for each in (config, in_force))
    for replica in sorted(ours.keys() | theirs.keys()):
        if replica not in ours:
            yield f"replica {replica} is a member, but is not listed in the file"
        elif replica not in theirs:
            yield f"replica {replica} is listed in the file, but is not a member"
        else:
            yield from _member(ours[replica], theirs[replica])
    if in_force.settings:
        settings = jute.decode_all(Settings, in_force.settings)
        yield from _settings(config, settings)
        yield from _sites(config, settings, theirs)


def is_open_against(config: Config, settings: Settings) -> bool:
    """Whether the ensemble is founded and open, although the file says closed."""
    return bool(settings.password_key) and (config.access, settings.access) == (CLOSED, OPEN)


def is_of_another_open_ensemble(config: Config, settings: Settings) -> bool:
    """Whether the file is of a closed ensemble, and the settings are of another, open one.

    The file's own ensemble began closed, and with the file's super password.
    """
    has_other_password = config.super_digest not in ("", settings.super_digest)
    return is_open_against(config, settings) and has_other_password and not settings.was_opened


def _member(own: EnsembleMember, other: EnsembleMember) -> Iterator[str]:
    place = f"replica {own.id}:"
    # A wildcard address only says where to listen, so it is not compared with the published one.
    if not is_for_listening(own.peer_address):
        yield from _compared(f"{place} peer", own.peer_address, other.peer_address)
    if not is_for_listening(own.client_address):
        yield from _compared(f"{place} client", own.client_address, other.client_address)
    yield from _compared(f"{place} role", _role(own), _role(other))


def _role(member: EnsembleMember) -> str:
    """Return the role as a file writes it. A learner, which is to become a voter, counts as one."""
    return "observer" if member.role == MemberRole.OBSERVER else "voter"


def _settings(config: Config, settings: Settings) -> Iterator[str]:
    if config.file.is_zoo_cfg and config.ttl and not settings.ttl_nodes:
        yield (
            "extendedTypesEnabled is true in the file or among Java's flags, but ttl is false in"
            " the ensemble (to turn it on, run `coord settings --ttl`)"
        )
    else:
        yield from _compared("ttl", config.ttl, settings.ttl_nodes)
    if config.access not in (None, OPEN):  # closing an open ensemble needs no new files
        yield from _compared("access", config.access, settings.access)
    if config.digest_algorithms:
        named = config.digest_algorithms
        used = settings.digest_algorithms
        yield from _compared("digest_algorithm", ",".join(named), ",".join(used))
    # The file may omit `super_digest`. It is a password's hash, so the message omits its value.
    if config.super_digest not in ("", settings.super_digest):
        in_force = (
            _ANOTHER_SUPER
            if settings.super_digest
            else ("the ensemble has no super user; set one with `coord settings --super-password`")
        )
        yield f"super_digest: {in_force}"


def _sites(config: Config, settings: Settings, members: Collection[int]) -> Iterator[str]:
    """Yield the site settings that differ between the file and the ensemble.

    Settings that the file omits are skipped, because operators often set them later with commands.
    """
    for replica, site in config.sites.site_of.items():
        if replica in members:
            in_force = settings.site_of.get(replica, "")
            yield from _compared(f"replica {replica}: site", site, in_force)
    if config.leader_sites:
        yield from _compared("leader_sites", config.leader_sites, settings.leader_sites)
    if config.leader_by_links is not None:
        yield from _compared("leader_by_links", config.leader_by_links, settings.leader_by_links)


def _compared(key: str, here: object, in_force: object) -> Iterator[str]:
    if here != in_force:
        own, other = (json.dumps(value, ensure_ascii=False) for value in (here, in_force))
        yield f"{key} = {own} in the file, {other} in the ensemble"
