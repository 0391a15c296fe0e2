"""Commands on znodes and their ACLs: create, read, change, list, delete."""

from base64 import b64decode, b64encode
from collections.abc import Iterator
from typing import Final

from coord.base.text.difference import difference
from coord.base.text.duration import seconds_of
from coord.base.wire.numbers import letters_of
from coord.base.wire.records import acl_of_text
from coord.cli.holders.breaking import delete_with_locks
from coord.cli.shell import walks
from coord.cli.shell.shell import Shell
from coord.cli.shell.syntax import Arguments, UsageError, command
from coord.cli.znode_format import data_record, record, stat_record, stat_text
from coord.client import Acl, BadVersion, NodeExists, NoNode
from coord.client._base.znodes import parent_of
from coord.client._settings.typed import from_json

BATCH: Final = 1000
"""Deletes per transaction, as in zkCli.sh."""


@command(
    "create [-s] [-e] [-c] [-t TTL] [-p] [--json] [--dry-run] PATH [DATA] [ACL]",
    "s e c t: p -json -dry-run",
    words=(1, 3),
)
async def create(shell: Shell, given: Arguments) -> None:
    """Create a znode: -s sequential, -e ephemeral, -c container, -t in ms or as 30s, -p parents."""
    path, data, acl = (*given.words, "", "")[:3]
    flags = given.flags
    if "c" in flags and flags & {"e", "s"}:
        raise UsageError("a container cannot be sequential or ephemeral: use -c without -s and -e")
    if "t" in given.values and flags & {"c", "e"}:
        raise UsageError("a TTL znode cannot be ephemeral or a container: use -t without -e and -c")
    ttl = seconds_of(given.values["t"], "ms") if "t" in given.values else None
    content = _checked(data.encode(), given)
    acls = parse_acl(acl) if acl else None
    zk = await shell.zk()
    if "-dry-run" in flags:
        if "s" not in flags and await zk.exists(path):
            raise NodeExists(path)
        if "p" not in flags and not await zk.exists(parent_of(path)):
            raise NoNode(path)
        _show_difference(shell, path, None, content)
        return
    created = await zk.create(
        path,
        content,
        acls,
        ephemeral="e" in flags,
        sequence="s" in flags,
        container="c" in flags,
        ttl=ttl,
        makepath="p" in flags,
    )
    shell.output.show({"path": created}, [created])


def _checked(data: bytes, given: Arguments) -> bytes:
    if "-json" in given.flags:
        try:
            from_json(data)
        except (ValueError, RecursionError) as error:
            raise UsageError(
                f"the data is not JSON: {error}. Correct it, or leave out --json"
            ) from None
    return data


def _existing[Found](found: Found | None, path: str) -> Found:
    if found is None:
        raise NoNode(path)
    return found


def _show_difference(shell: Shell, path: str, before: bytes | None, after: bytes) -> None:
    lines = difference(before, after)
    shell.output.show({"path": path, "dry_run": True, "difference": lines}, lines)


@command("get [-s] [-w] [-b|-x] PATH", "s w b x")
async def get(shell: Shell, given: Arguments) -> None:
    """Show the data: -b as base64, -x as a hex dump, -s with the Stat; -w awaits a change."""
    path = given.path
    zk = await shell.zk()
    reading = shell.watches.read(zk, path) if "w" in given.flags else zk.get(path)
    found = _existing(await reading, path)
    text: list[str | bytes] = [found.data]
    if "b" in given.flags:
        text = [b64encode(found.data)]
    elif "x" in given.flags:
        text = [*dump(found.data)]
    shell.output.show_with_stat({"path": path, **data_record(found.data)}, text, found.stat, given)


def dump(data: bytes) -> Iterator[str]:
    """Return a hex dump with 16 bytes a line."""
    for at in range(0, len(data), 16):
        row = data[at : at + 16]
        text = "".join(chr(byte) if 32 <= byte < 127 else "." for byte in row)
        yield f"{at:08x}  {row.hex(' '):47}  {text}"


@command(
    "set [-s] [-b] [-v|--if-version VERSION] [--json] [--dry-run] PATH DATA [VERSION]",
    "s b v: -if-version: -json -dry-run",
    words=(2, 3),
)
async def set_data(shell: Shell, given: Arguments) -> None:
    """Replace the data, if at VERSION. With -b, DATA is base64; with --json it must be JSON."""
    path, data = given.words[:2]
    version = given.version(place=2)
    content = data.encode()
    if "b" in given.flags:
        try:
            content = b64decode(content, validate=True)
        except ValueError:
            raise UsageError(
                f"{data[:40]} is not base64: encode the data, or leave out -b"
            ) from None
    content = _checked(content, given)
    zk = await shell.zk()
    if "-dry-run" in given.flags:
        found = await zk.get(path)
        if version not in (-1, found.stat.version):
            raise BadVersion(path)
        _show_difference(shell, path, found.data, content)
        return
    shell.output.show_with_stat({"path": path}, [], await zk.set(path, content, version), given)


@command("stat [-w] PATH", "w")
async def stat(shell: Shell, given: Arguments) -> None:
    """Show the Stat; -w awaits a change, or the znode's creation."""
    path = given.path
    zk = await shell.zk()
    if "w" in given.flags:
        found = _existing(await shell.watches.read(zk, path, or_creation=True), path).stat
    else:
        found = _existing(await zk.exists(path), path)
    shell.output.show({"path": path, "stat": stat_record(found)}, stat_text(found))


@command("ls [-s] [-w] [-R] [PATH]", "s w R", words=(0, 1))
async def ls(shell: Shell, given: Arguments) -> None:
    """List the children, with -R all descendants; -s adds the Stat, -w awaits a change."""
    path = given.path
    zk = await shell.zk()
    output = shell.output
    if "R" in given.flags:
        await walks.show_paths(zk, path, output)
        return
    if "w" in given.flags:
        names = _existing(await shell.watches.read_children(zk, path), path)
    else:
        names = sorted(await zk.get_children(path))
    if "s" in given.flags:
        found = _existing(await zk.exists(path), path)
        output.show_with_stat({"path": path, "children": names}, names, found, given)
    else:
        output.show(names, names)


@command("delete [-v VERSION] [-r] PATH [VERSION]", "v: r", words=(1, 2))
async def delete(shell: Shell, given: Arguments) -> None:
    """Delete a znode, with -r its descendants too."""
    version = given.version(place=1)
    zk = await shell.zk()
    if "r" in given.flags:
        if not await delete_with_locks(zk, given.path, version):
            await walks.delete_recursively(zk, given.path, version, shell.output.bar)
    else:
        await zk.delete(given.path, version)
    shell.output.show({"deleted": given.path}, [])


@command("deleteall PATH [-b BATCH]", "b:")
async def delete_all(shell: Shell, given: Arguments) -> None:
    """Delete a znode and its descendants, BATCH per transaction."""
    if (batch := given.number("b", BATCH)) < 1:
        raise UsageError(
            f"-b, the number of deletes per transaction, must be at least 1, not {batch}"
        )
    await walks.delete_all(await shell.zk(), given.path, batch, shell.output.bar)
    shell.output.show({"deleted": given.path}, [])


@command("getAllChildrenNumber PATH")
async def get_all_children_number(shell: Shell, given: Arguments) -> None:
    """Count the descendants of PATH."""
    count = await (await shell.zk()).get_all_children_number(given.path)
    shell.output.show(count, [str(count)])


@command("getEphemerals [PATH]", words=(0, 1))
async def get_ephemerals(shell: Shell, given: Arguments) -> None:
    """List the ephemeral znodes of this session."""
    paths = await (await shell.zk()).get_ephemerals(given.path)
    shell.output.show(paths, paths)


@command("sync [PATH]", words=(0, 1))
async def sync(shell: Shell, given: Arguments) -> None:
    """Wait until the server has applied all earlier writes."""
    path = await (await shell.zk()).sync(given.path)
    shell.output.show({"synced": path}, ["Sync is OK"])


@command("watch PATH")
async def watch(shell: Shell, given: Arguments) -> None:
    """Show the data now and after each change."""
    async for state in (await shell.zk()).watch(given.path):
        text = b"(no such znode)" if state is None else state.data
        shell.output.show(record(given.path, state), [text])


def parse_acl(text: str) -> tuple[Acl, ...]:
    """Parse an ACL. Raises UsageError."""
    try:
        return acl_of_text(text)
    except ValueError:
        raise UsageError(
            f"an ACL must be written scheme:id:cdrwa,…, such as world:anyone:r, not {text!r}"
        ) from None


@command("getAcl [-s] PATH", "s")
async def get_acl(shell: Shell, given: Arguments) -> None:
    """Show the ACL; -s adds the Stat."""
    path = given.path
    acl, stat = await (await shell.zk()).get_acls(path)
    rows = [(each.id.scheme or "", each.id.id or "", letters_of(each.perms)) for each in acl]
    records = [dict(zip(("scheme", "id", "permissions"), row, strict=True)) for row in rows]
    shell.output.show_with_stat({"path": path, "acl": records}, [*map(":".join, rows)], stat, given)


@command("setAcl [-s] [-v VERSION] [-R] PATH ACL", "s v: R", words=(2, 2))
async def set_acl(shell: Shell, given: Arguments) -> None:
    """Replace the ACL (scheme:id:cdrwa,…), with -R of all descendants too."""
    path, text = given.words
    acl = parse_acl(text)
    version = given.number("v", -1)
    zk = await shell.zk()
    if "R" in given.flags:
        paths = await walks.set_all_acls(zk, path, acl, version, shell.output.bar)
        shell.output.show({"paths": paths}, [])
        return
    shell.output.show_with_stat({"path": path}, [], await zk.set_acls(path, acl, version), given)


@command("addauth SCHEME CREDENTIAL", words=(1, 2))
async def add_auth(shell: Shell, given: Arguments) -> None:
    """Add an identity to the session: digest USER:PASSWORD."""
    scheme, credential = (*given.words, "")[:2]
    await (await shell.zk()).add_auth(scheme, credential)
    shell.output.show({"added": scheme}, [])


@command("whoami", words=(0, 0))
async def who_am_i(shell: Shell, _given: Arguments) -> None:
    """List the session's identities."""
    found = await (await shell.zk()).who_am_i()
    lines = ["Auth scheme: User", *(f"{scheme}: {name}" for scheme, name in found)]
    shell.output.show([{"scheme": scheme, "user": name} for scheme, name in found], lines)
