"""Which settings of a Redis would break a promise, now or after its next start."""

import glob
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from coord.failover.redis.link import AnswerError, Link
from coord.failover.redis.position import KEY

NOBODY: Final = ("127.0.0.1", "1")
"""The primary of a demoted copy: no server listens there."""
_INCLUDES_MAX: Final = 10
_OLD_NAMES: Final = {
    "slaveof": "replicaof",
    "slave-read-only": "replica-read-only",
    "slave-serve-stale-data": "replica-serve-stale-data",
    "primaryauth": "masterauth",
}


class Demand(NamedTuple):
    """A setting that a fail-over relies on."""

    name: str
    default: str
    harmful: str
    right: str
    harm: str


DEMANDS: Final = (
    Demand("appendonly", "no", "no", "yes", "a restart would lose data"),
    Demand("appendfsync", "everysec", "no", "everysec", "a power cut would leave no copy fit"),
    Demand("replica-read-only", "yes", "no", "yes", "a demoted copy would take writes"),
    Demand("replica-serve-stale-data", "yes", "no", "yes", "a restart would hide the position"),
    Demand("cluster-enabled", "no", "yes", "no", "Redis Cluster has its own fail-over"),
)
_READ: Final = (*(each.name for each in DEMANDS), "requirepass", "masterauth")
_NEEDED: Final = (
    ("REPLICAOF", *NOBODY),
    ("CLIENT", "KILL", "TYPE", "normal"),
    ("SCRIPT", "KILL"),
    ("GET", KEY),
    ("SET", KEY, "1"),
)


class Findings(NamedTuple):
    """What a server's settings mean for its sidecar."""

    flaws: str = ""
    busy_after_s: float = 5
    """For how long a slow script keeps Redis from answering at all."""


async def examine(link: Link, info: Mapping[str, str]) -> Findings:
    """Read a server's settings and its file. What the sidecar may not read is not judged."""
    pairs, user = await link.try_each(
        ("CONFIG", "GET", *_READ, "busy-reply-threshold"), ("ACL", "WHOAMI")
    )
    running = {"appendonly": "yes" if info["aof_enabled"] == "1" else "no"}
    if not isinstance(pairs, AnswerError):
        running |= dict(zip(pairs[::2], pairs[1::2], strict=True))
    file, written = info["config_file"], None
    with suppress(OSError):
        written = dict(_lines_of(file)) if file else None
    flaws = [*flaws_in(running, written, file or "redis.conf")]
    if not isinstance(user, AnswerError):
        flaws += await _missing_rights(link, user)
    return Findings("; ".join(flaws), int(running.get("busy-reply-threshold", 5000)) / 1000)


def flaws_in(
    running: Mapping[str, str], written: Mapping[str, str] | None, file: str
) -> Iterator[str]:
    """Yield each harm, with its cure. `written` has the lines of the file, if that is known."""
    for each in DEMANDS:
        cure = f"write `{each.name} {each.right}` in {file}"
        if running.get(each.name) == each.harmful:
            yield f"{each.harm}: {cure}, and apply it with CONFIG SET"
        elif written is not None and written.get(each.name, each.default) == each.harmful:
            yield f"{each.harm}: {cure}"
    if running.get("requirepass") and not running.get("masterauth"):
        yield f"it could not follow: write `masterauth PASSWORD` in {file}, and use CONFIG SET"
    if written is not None and written.get("replicaof", "").split()[1:] != [NOBODY[1]]:
        yield (
            f"it must start as a replica of nobody: write `replicaof {' '.join(NOBODY)}` as the"
            f" last line of {file}, also after each CONFIG REWRITE"
        )


async def _missing_rights(link: Link, user: str) -> list[str]:
    answers = await link.try_each(*(("ACL", "DRYRUN", user, *each) for each in _NEEDED))
    return [
        f"{answer}: allow that in the user's ACL"
        for answer in answers
        if isinstance(answer, str) and answer != "OK"
    ]


def _lines_of(file: str, depth: int = 0) -> Iterator[tuple[str, str]]:
    """Yield the settings of a redis.conf and of the files that it includes. Raises OSError."""
    for line in Path(file).read_text(encoding="utf-8", errors="replace").splitlines():
        name, *words = [each.strip("\"'") for each in line.split()] or [""]
        name, value = name.lower(), " ".join(words)
        if name != "include":
            yield _OLD_NAMES.get(name, name), value.lower()
        elif depth < _INCLUDES_MAX:
            pattern = str(Path(file).parent / value)
            for each in sorted(glob.glob(pattern)) or ([] if "*" in value else [pattern]):
                yield from _lines_of(each, depth + 1)
