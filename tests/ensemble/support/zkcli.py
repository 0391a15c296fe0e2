"""Runs one script through Debian's zkCli.sh and through `coord shell`, for a comparison.

Each shell works below a parent znode of its own. Compared are the results, the watch events, the
errors, and the tree that is left.
"""

import json
import os
import re
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import attrs
import pytest
import trio

from coord.cli.shell.output import ProgressBar
from coord.cli.shell.walks import all_paths
from coord.client import blocking, connect
from tests.support.commands import run as run_command
from tests.support.servers import JVM_QUICK

SHELL = Path("/usr/share/zookeeper/bin/zkCli.sh")
needs_zkcli = pytest.mark.skipif(
    not SHELL.exists(), reason="no zkCli.sh: the Debian package zookeeper is not installed"
)
EVENT = re.compile(r"\nWatchedEvent state:\w+ type:(\w+) path:(\S+)\n")
SECONDS = 120

SCRIPT = """
create BASE/a one
create BASE/a one
create -s BASE/s- two
create -s -e BASE/s- three
create -c BASE/c
create -t 3600000 BASE/t x
create BASE/acl "two words" world:anyone:cdr,ip:127.0.0.1:cdrwa
get BASE/acl
get -w BASE/a
set BASE/a two
set -v 7 BASE/a three
set -v 1 BASE/a {"json":true}
get BASE/a
get BASE/none
stat -w BASE/later
create BASE/later
ls -w BASE/a
create BASE/a/b
create BASE/a/b/c/d
ls BASE/a
ls BASE/none
ls -R BASE
getAllChildrenNumber BASE
getEphemerals BASE
delete -v 3 BASE/later
delete BASE/a
delete BASE/later
addWatch BASE/w
create BASE/w
create BASE/w/x
set BASE/w/x y
deleteall BASE/w
removewatches BASE/w
create BASE/w
removewatches BASE/none
addWatch -m PERSISTENT BASE/p
create BASE/p
create BASE/p/q
removewatches BASE/p
setAcl -v 4 BASE/c world:anyone:r
setAcl -R BASE/a world:anyone:cdrwa,ip:127.0.0.1:r
addauth digest ann:secret
create BASE/own x auth:ann:secret:cdrwa
get BASE/own
create BASE/q
create BASE/q/r
setquota -n 5 BASE/q
setquota -N 50 BASE/q
setquota -b 100 BASE/q/r
listquota BASE/q
delquota -n BASE/q
create BASE/gone
setquota -B 7 BASE/gone
delquota BASE/gone
listquota BASE/gone
sync BASE
printwatches off
get -w BASE/a
set BASE/a last
reconfig -remove 99
nonsense
quit
"""
"""A script of shell commands that depend on the server, in valid and invalid uses."""

FAULTS = {
    "Node does not exist": "NoNode",
    "Node already exists": "NodeExists",
    "Node not empty": "NotEmpty",
    "version No is not valid": "BadVersion",
    "No such watcher": "NoWatcher",
    "Unimplemented": "Unimplemented",
    "Insufficient permission": "NoAuth",
    "which has a quota": "UsageError",
    "Command not found": "UsageError",
}
"""Maps a message of zkCli.sh to the name that `coord shell` gives the same error."""


@attrs.frozen
class Meaning:
    """The outcome of the script in one shell, with "BASE" in place of the parent znode's path."""

    created: list[str]
    results: list[str]
    """Lines of results, sorted: zkCli.sh lists a tree level by level, `coord shell` depth first."""
    events: list[tuple[str, str]]
    faults: list[str]


@attrs.frozen
class ShellOutput:
    lines: list[str]
    """The lines of standard output, without watch events, the shell's banner and empty lines."""
    messages: list[str]
    """The lines of standard error ("Created …" and errors), without the warnings of SLF4J."""
    events: list[tuple[str, str]]


def run(
    hosts: str, *commands: str, arguments: tuple[str, ...] = (), jvm: Sequence[str] = ()
) -> ShellOutput:
    process = subprocess.run(
        [SHELL, "-server", hosts, *arguments],
        env={**os.environ, "CLIENT_JVMFLAGS": " ".join([*JVM_QUICK, *jvm])},
        input="\n".join([*commands, "quit", ""]),
        capture_output=True,
        text=True,
        timeout=SECONDS,
    )
    # Another thread of zkCli.sh prints each event in two parts, perhaps amid a result's line.
    results = EVENT.sub("", process.stdout).replace("\nWATCHER::\n", "")
    events = EVENT.findall(process.stdout)
    messages = process.stderr.splitlines()
    return ShellOutput(
        [line for line in results.splitlines() if line][0 if arguments else 3 :],
        [line for line in messages if not line.startswith("SLF4J")],
        [(kind, path) for kind, path in events if kind != "None"],
    )


def through_zkcli(hosts: str, base: str) -> Meaning:
    output = run(hosts, *(line.replace("BASE", base) for line in SCRIPT.split("\n") if line))
    created, faults = [], []
    for line in output.messages:
        if line.startswith("Created "):
            created.append(line.removeprefix("Created ").replace(base, "BASE"))
        faults += [name for text, name in FAULTS.items() if text in line][:1]
    events = [
        (kind, path.replace(base, "BASE"))
        for kind, path in output.events
        if kind != "PersistentWatchRemoved"  # zkCli.sh generates this event itself
    ]
    results = sorted(line.replace(base, "BASE") for line in output.lines)
    return Meaning(created, results, events, faults)


def through_coord(hosts: str, base: str) -> Meaning:
    """Run the script in `coord shell --json`, and return its results, events and errors."""
    commands = [line.replace("BASE", base) for line in SCRIPT.split("\n") if line]
    shell = (sys.executable, "-m", "coord", "shell", "--json", "--keep-going", "--hosts", hosts)
    process = run_command(*shell, typed="\n".join(commands))
    assert process.stderr == ""
    values = [json.loads(line.replace(base, "BASE")) for line in process.stdout.splitlines()]
    events = [value for value in values if isinstance(value, dict) and "event" in value]
    answers = [value for value in values if value not in events]
    assert len(answers) == len(commands) - 1, "quit answers nothing"
    created, results, faults = [], [], []
    for command, answer in zip(commands, answers, strict=False):
        if isinstance(answer, dict) and "error" in answer:
            faults.append(answer["error"])
        elif command.startswith("create"):
            created.append(answer["path"])
        else:
            results += lines_of(command, answer)
    return Meaning(created, sorted(results), [(e["event"], e["path"]) for e in events], faults)


def lines_of(command: str, answer: Any) -> list[str]:
    match command.split()[0], answer:
        case "get", {"data": data}:
            return [data]
        case "ls", list() if "-R" in command:
            return answer
        case (("ls" | "getEphemerals"), list()):
            return [f"[{', '.join(answer)}]"]
        case "getAllChildrenNumber", int():
            return [str(answer)]
        case "sync", _:
            return ["Sync is OK"]
        case "listquota", {"quota": dict(limits), "used": dict(used)}:
            soft = "count={count},bytes={bytes}"
            hard = "=;byteHardLimit={byteHardLimit};countHardLimit={countHardLimit}"
            return [
                f"Output quota for {answer['path']} {(soft + hard).format(**limits)}",
                f"Output stat for {answer['path']} {soft.format(**used)}",
            ]
    return []


async def tree(hosts: str, base: str) -> dict[str, tuple[Any, ...]]:
    """Return the data, ACL and comparable stat fields of all znodes of `base` and its quotas."""
    found = {}
    async with connect(hosts, auth=[("digest", "ann:secret")]) as zk:
        for root in (base, f"/zookeeper/quota{base}"):
            for path in await all_paths(zk, root, ProgressBar(is_wanted=False)):
                data, stat = await zk.get(path)
                acl, _ = await zk.get_acls(path)
                owner = min(0, stat.ephemeral_owner)
                found[path.replace(base, "BASE")] = (
                    *(data, stat.version, stat.aversion, stat.num_children),
                    *(owner, tuple(acl)),
                )
    return found


def clear(hosts: str, base: str) -> None:
    with blocking.connect(hosts, auth=[("digest", "ann:secret")]) as zk:
        for root in (base, f"/zookeeper/quota{base}"):
            zk.delete(root, recursive=True)
        zk.create(base)


def compare(hosts: str) -> tuple[Meaning, Meaning, dict[str, Any], dict[str, Any]]:
    for base in ("/zkcli", "/shell"):
        clear(hosts, base)
    theirs, ours = through_zkcli(hosts, "/zkcli"), through_coord(hosts, "/shell")
    return theirs, ours, trio.run(tree, hosts, "/zkcli"), trio.run(tree, hosts, "/shell")
