"""Which settings of a Redis would break a promise, now or after its next start."""

import glob
from collections.abc import Iterator, Mapping
from contextlib import suppress
from itertools import chain
from pathlib import Path
from typing import Final, NamedTuple

from coord.programs.failover.redis.link import AnswerError, Command, Link
from coord.programs.failover.redis.position import KEY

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
_READ: Final = (*(each.name for each in DEMANDS), "requirepass", "masterauth", "tls-replication")
_NEEDED: Final = (
    ("REPLICAOF", "127.0.0.1", "none"),
    ("CLIENT", "KILL", "TYPE", "none"),
    ("GET", KEY),
    ("SET", KEY, "1", "NX", "XX"),
)
"""Redis checks the rights before the arguments. With these, a command changes nothing."""
_NEEDED_UNTRIED: Final = (("SCRIPT", "KILL"),)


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
    # An ACL can demand a login without `requirepass`.
    if running.get("masterauth") == running.get("requirepass") == "" and await link.needs_login():
        running["requirepass"] = "in the ACL"
    flaws = [*flaws_in(running, written, file or "redis.conf", uses_tls=link.uses_tls)]
    flaws += await _missing_rights(link, None if isinstance(user, AnswerError) else user)
    return Findings("; ".join(flaws), int(running.get("busy-reply-threshold", 5000)) / 1000)


def flaws_in(
    running: Mapping[str, str], written: Mapping[str, str] | None, file: str, *, uses_tls: bool
) -> Iterator[str]:
    """Yield each harm, with its cure. `written` has the lines of the file, if that is known."""
    for each in DEMANDS:
        cure = f"write `{each.name} {each.right}` in {file}"
        if running.get(each.name) == each.harmful:
            yield f"{each.harm}: {cure}, and apply it with CONFIG SET"
        elif written is not None and written.get(each.name, each.default) == each.harmful:
            yield f"{each.harm}: {cure}"
    lines = [_lines_to_follow(running, uses_tls=uses_tls)]
    if written:  # the command line may have set what the file does not mention at all
        defaults = {"tls-replication": "no"} if "tls-port" in written else {}
        lines.append(_lines_to_follow(defaults | dict(written), uses_tls=uses_tls))
    for line in dict.fromkeys(chain(*lines)):
        yield f"it could not follow: write `{line}` in {file}, and use CONFIG SET"
    if written is not None and written.get("replicaof", "").split()[1:] != [NOBODY[1]]:
        yield (
            f"it must start as a replica of nobody: write `replicaof {' '.join(NOBODY)}` as the"
            f" last line of {file}, also after each CONFIG REWRITE"
        )


def _lines_to_follow(found: Mapping[str, str], *, uses_tls: bool) -> Iterator[str]:
    """Yield the lines that a server lacks to replicate from one that is set up like itself."""
    if found.get("requirepass") and not found.get("masterauth"):
        yield "masterauth PASSWORD"
    right = "yes" if uses_tls else "no"  # a copy's name has one port, for sidecars and replicas
    if found.get("tls-replication", right) != right:
        yield f"tls-replication {right}"


async def _missing_rights(link: Link, user: str | None) -> list[str]:
    """Ask which commands the user may run. Try those about which Redis does not tell."""
    told: dict[Command, object] = {}
    if user is not None:
        asked = (*_NEEDED, *_NEEDED_UNTRIED)
        answers = await link.try_each(*(("ACL", "DRYRUN", user, *each) for each in asked))
        told = {each: said for each, said in zip(asked, answers, strict=True) if type(said) is str}
    flaws = [f"{said}: allow that in the user's ACL" for said in told.values() if said != "OK"]
    if tried := [each for each in _NEEDED if each not in told]:
        for (name, *_), answer in zip(tried, await link.try_each(*tried), strict=True):
            if isinstance(answer, AnswerError) and answer.code == "NOPERM":
                flaws.append(f"{answer}: allow that in the user's ACL")
            elif isinstance(answer, AnswerError) and "unknown command" in str(answer):
                flaws.append(f"the sidecar needs {name}: remove `rename-command {name}`")
    return flaws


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
