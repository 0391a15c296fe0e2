"""Configuration drift: where a replica's file says something else than what rules in its ensemble.

The ensemble's configuration is in its log since the founding; a file counts no more for what stands
there. Somebody who has changed a file, or copied one, believes that it does.
"""

import json
from collections.abc import Iterator
from typing import Final

from coord import jute
from coord.config import Config
from coord.consensus.configuration import Configuration, EnsembleMember, MemberRole
from coord.operations.ensemble import is_for_listening
from coord.state.genesis import Settings

_ANOTHER_SUPER: Final = (
    'another one rules (if its password is lost, see "A forgotten super password" in operations.md)'
)


def drift(config: Config, ruling: Configuration) -> tuple[str, ...]:
    """Return a few words for each difference: the key, its value here, and the one that rules."""
    return (
        *_compared("quorums", config.quorums, ruling.quorums),
        *_members(config, ruling),
        *(_settings(config, ruling.settings) if ruling.settings else ()),
    )


def _members(config: Config, ruling: Configuration) -> Iterator[str]:
    ours, theirs = ({member.id: member for member in each.members} for each in (config, ruling))
    for replica in sorted(ours.keys() | theirs.keys()):
        own, other = ours.get(replica), theirs.get(replica)
        if own is None:
            yield f"replica {replica} is a member, and is not listed here"
        elif other is None:
            yield f"replica {replica} is listed here, and is no member"
        else:
            yield from _member(own, other)


def _member(own: EnsembleMember, other: EnsembleMember) -> Iterator[str]:
    place = f"replica {own.id}:"
    # Where a replica only says that it listens, the files of the others tell where that is.
    if not is_for_listening(own.peer_address):
        yield from _compared(f"{place} peer", own.peer_address, other.peer_address)
    if not is_for_listening(own.client_address):
        yield from _compared(f"{place} client", own.client_address, other.client_address)
    yield from _compared(f"{place} role", _role(own), _role(other))


def _role(member: EnsembleMember) -> str:
    """Return the role as a file has it: who is to vote when it has caught up is a voter there."""
    return "observer" if member.role == MemberRole.OBSERVER else "voter"


def _settings(config: Config, encoded: bytes) -> Iterator[str]:
    settings = jute.decode_all(Settings, encoded)
    yield from _compared("ttl", config.ttl, settings.ttl_nodes)
    if config.digest_algorithms:
        named, used = config.digest_algorithms, settings.digest_algorithms
        yield from _compared("digest_algorithm", ",".join(named), ",".join(used))
    # A file need not hold it. The hash of a password is no text for a log.
    if config.super_digest not in ("", settings.super_digest):
        ruling = _ANOTHER_SUPER if settings.super_digest else "the ensemble has none"
        yield f"super_digest: {ruling}"


def _compared(key: str, here: object, ruling: object) -> Iterator[str]:
    if here != ruling:
        own, other = (json.dumps(value, ensure_ascii=False) for value in (here, ruling))
        yield f"{key} = {own} here, {other} rules"
