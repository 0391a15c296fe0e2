"""Commands on quotas, which are znodes below /zookeeper/quota in zkCli.sh's format.

`/zookeeper/quota/PATH/zookeeper_limits` holds the limits, and `zookeeper_stats` beside it the
usage. Both read `count=N,bytes=N=;byteHardLimit=N;countHardLimit=N`, with -1 for no limit. Going
over a soft limit is logged; going over a hard one is refused. The count includes PATH itself.
Quotas cannot be nested.
"""

import re
from contextlib import suppress
from typing import Final

from coord.cli.shell.output import ProgressBar
from coord.cli.shell.shell import Shell
from coord.cli.shell.syntax import Arguments, UsageError, command, whole
from coord.cli.shell.walks import all_paths
from coord.client import Client, NodeExists, NoNode, NotEmpty

ROOT: Final = "/zookeeper/quota"
LIMITS: Final = "zookeeper_limits"
USED: Final = "zookeeper_stats"
FIELDS: Final = {"n": "count", "b": "bytes", "N": "countHardLimit", "B": "byteHardLimit"}
NO_LIMITS: Final = dict.fromkeys(FIELDS.values(), -1)


async def _read(zk: Client, path: str) -> dict[str, int]:
    found = dict(re.findall(r"(\w+)=(-?\d+)", (await zk.get(path)).data.decode()))
    return {name: int(found.get(name, -1)) for name in NO_LIMITS}


def _text(quota: dict[str, int]) -> str:
    soft = "count={count},bytes={bytes}"
    hard = "=;byteHardLimit={byteHardLimit};countHardLimit={countHardLimit}"
    has_hard = (quota["byteHardLimit"], quota["countHardLimit"]) != (-1, -1)
    return (soft + hard if has_hard else soft).format(**quota)


@command("setquota -n|-b|-N|-B LIMIT PATH", "n: b: N: B:")
async def set_quota(shell: Shell, given: Arguments) -> None:
    """Limit a subtree's znodes (-n) or bytes (-b); -N and -B refuse writes over the limit."""
    if len(given.values) != 1:
        raise UsageError("setquota needs exactly one limit; write: setquota -n|-b|-N|-B LIMIT PATH")
    ((option, text),) = given.values.items()
    limit = {FIELDS[option]: whole(text, "a limit")}
    path, zk = given.path, await shell.zk()
    if path == ROOT or path.startswith(f"{ROOT}/") or path == "/":
        raise UsageError(f"{path} cannot have a quota: name a path below / and outside {ROOT}")
    if await zk.exists(path) is None:
        raise NoNode(path)
    await _check_neighbours(zk, path, shell.output.bar)
    await zk.ensure_path(ROOT + path)
    name = f"{ROOT}{path}/{LIMITS}"
    try:
        quota = NO_LIMITS | limit
        await zk.create(name, _text(quota).encode())
        await zk.create(f"{ROOT}{path}/{USED}", b"count=0,bytes=0")
    except NodeExists:
        quota = await _read(zk, name) | limit
        await zk.set(name, _text(quota).encode())
    shell.output.show({"path": path, "quota": quota}, [])


@command("listquota PATH")
async def list_quota(shell: Shell, given: Arguments) -> None:
    """Show a quota's limits and usage."""
    path, zk = given.path, await shell.zk()
    if await zk.exists(path) is None:
        raise NoNode(path)
    try:
        limits, used = [await _read(zk, f"{ROOT}{path}/{name}") for name in (LIMITS, USED)]
    except NoNode:
        lines = [f"quota for {path} does not exist."]
        shell.output.show({"path": path, "quota": None, "used": None}, lines)
        return
    lines = [f"Output quota for {path} {_text(limits)}", f"Output stat for {path} {_text(used)}"]
    shell.output.show({"path": path, "quota": limits, "used": used}, lines)


@command("delquota [-n|-b|-N|-B] PATH", "n b N B")
async def delete_quota(shell: Shell, given: Arguments) -> None:
    """Remove one limit, or the whole quota."""
    path, zk = given.path, await shell.zk()
    name = f"{ROOT}{path}/{LIMITS}"
    if await zk.exists(name) is None:
        raise UsageError(f"quota for {path} does not exist, so nothing was removed: check the path")
    if given.flags:
        quota = await _read(zk, name) | {FIELDS[each]: -1 for each in given.flags}
        await zk.set(name, _text(quota).encode())
    else:
        await zk.delete(name)
        with suppress(NoNode):
            await zk.delete(f"{ROOT}{path}/{USED}")
        await _trim(zk, ROOT + path)
    shell.output.show({"path": path}, [])


async def _trim(zk: Client, path: str) -> None:
    """Delete a znode and its ancestors, as far as they are empty."""
    while path != ROOT:
        try:
            await zk.delete(path)
        except NotEmpty, NoNode:
            return
        path = path.rpartition("/")[0]


async def _check_neighbours(zk: Client, path: str, bar: ProgressBar) -> None:
    parts = path.split("/")
    above = ["/".join(parts[:end]) for end in range(2, len(parts))]
    for each in above:
        if await zk.exists(f"{ROOT}{each}/{LIMITS}") is not None:
            raise UsageError(
                f"{path} has a parent {each} which has a quota. Quotas cannot be nested: change"
                f" that one, or remove it with `delquota {each}`"
            )
    with suppress(NoNode):
        for each in await all_paths(zk, ROOT + path, bar):
            owner, _slash, name = each.rpartition("/")
            if name == LIMITS and owner != ROOT + path:
                child = owner[len(ROOT) :]
                raise UsageError(
                    f"{path} has a child {child} which has a quota. Quotas cannot be nested: change"
                    f" that one, or remove it with `delquota {child}`"
                )
