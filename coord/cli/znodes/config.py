"""`coord config`: synchronizes a folder of files and a subtree of znodes, in either direction."""

import signal
import socket
import sys
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import attrs
import click
import trio

from coord.cli.connecting import client_config, hosts_option, say_if_guessed
from coord.cli.options import (
    EXISTING_FOLDER,
    FOLDER,
    combined,
    duration_option,
    flag,
    json_option,
    option,
)
from coord.cli.output import REFUSED, UNAVAILABLE, WRONG, Ends, explained, give_up, progress, warn
from coord.cli.shell.nodes import parse_acl
from coord.cli.shell.syntax import UsageError
from coord.cli.znodes.readers import print_json, print_readers, require_taken, summary
from coord.cli.znodes.reviewing import HIDDEN, confirm, error_text, in_session, review_options, show
from coord.client import (
    OPEN_ACL,
    Acl,
    Away,
    Client,
    ClientConfig,
    ConnectionLoss,
    NoAuth,
    NoNode,
    ZooKeeperError,
    connect,
)
from coord.client.config import refuse_odd_path
from coord.host import unix
from coord.publishing.applying import (
    ApplyPlan,
    closed_among,
    plan_apply,
    require_applied,
    require_as_compared,
    require_publishable,
    with_acls,
    with_parents,
)
from coord.publishing.edits import (
    ChangedMeanwhile,
    PublishError,
    ZnodeEdit,
    commit,
    fitting,
    transactions_of,
)
from coord.publishing.fetching import FetchPlan, carry_out, plan_fetch
from coord.publishing.folder import LocalZnode, ignored, read_folder, uncommitted
from coord.publishing.following import FolderFollower
from coord.publishing.reader_reports import ReaderRow, await_readers, read_readers
from coord.publishing.release_folder import SwitchedFolder
from coord.publishing.subtree import LiveSubtree, read_subtree
from coord.text.difference import difference, first_few, visible

DIFFERS: Final = 1
"""The exit status of `diff`, as in diff(1)."""
TIMEOUT_S: Final = 60.0
_ERASES: Final = (
    "{}, so this would erase {}; nothing was written. If you want that, add --allow-empty"
)
ENDS: Final[Ends] = {
    ChangedMeanwhile: (REFUSED, lambda error: visible(f"{error}; nothing was written")),
    (PublishError, UsageError, ValueError, OSError): (WRONG, error_text),
}


@click.group()
def config() -> None:
    """Keep the znodes below a path as files in a folder, for example in git.

    A file is a znode. A directory is a znode with children; its data is in its file @data.
    Dotfiles, ephemeral znodes and /zookeeper are left alone.
    """


_path = combined(click.argument("path"), hosts_option)
_values = combined(
    flag("--hide-values", help="Show only the paths in the diff, and no values."),
    flag("--show-values", help="Also show the data of znodes that not everybody may read."),
)
_allow_empty = flag("--allow-empty", help="Let an empty folder or subtree erase the other side.")
_comparison = combined(
    click.argument("folder", type=EXISTING_FOLDER),
    _path,
    flag("--delete", help="Delete the znodes that FOLDER lacks."),
    flag("--no-check", help="Accept *.json files that are not valid JSON."),
    _values,
)


@config.command()
@_comparison
def diff(folder: Path, path: str, hosts: str, **flags: bool) -> None:
    """Show what `coord config apply` would change at and below PATH.

    Exit status: 0 no difference; 1 a difference; 2 FOLDER or the znodes cannot be used; 69 no
    server answers.
    """
    with explained(ENDS):
        plan = _shown_plan(_read_folder(folder, path), path, hosts, WRONG, None, **flags)
        sys.stdout.flush()  # a failure must not look like a difference
    sys.exit(DIFFERS if plan.edits else 0)


@config.command()
@_comparison
@option(
    "--plan",
    "approved",
    metavar="WORD",
    help="Write without asking, if nothing has changed since `diff` printed this plan id.",
)
@option(
    "--acl",
    help="The ACL of new znodes: scheme:id:cdrwa,...  [default: COORD_DEFAULT_ACL or the parent's]",
)
@_allow_empty
@flag(
    "--wait",
    help="After writing, wait until all programs that report as readers of PATH use the new data.",
)
@duration_option("--timeout", help="How long --wait waits.  [default: 60s]")
@option(
    "--readers",
    type=click.IntRange(0),
    help="With --wait, fail unless at least this many readers report.",
)
@review_options
def apply(
    folder: Path, path: str, hosts: str, approved: str | None, acl: str | None, **flags: Any
) -> None:
    """Write the files of FOLDER to the znodes at and below PATH, after showing the diff and asking.

    Exit status: 0 PATH matches FOLDER; 1 you or the servers refuse, or a znode has changed
    meanwhile; 2 FOLDER or PATH cannot be used; 3 PATH matches FOLDER, but with --wait a reader
    refuses it or stays behind; 69 no server answers.
    """
    _refuse_without("wait", flags, "timeout", "readers")
    with explained(ENDS):
        named: Sequence[Acl] | None = parse_acl(acl) if acl else None
        local = _read_folder(folder, path)
        plan = _shown_plan(local, path, hosts, REFUSED, named, **flags)
        trio.run(say_if_guessed)
    if flags["dry_run"] or not (plan.edits or flags["wait"]):
        return
    if plan.edits and approved not in (None, plan.fingerprint):
        give_up(
            f"files or znodes have changed since plan {approved}; nothing was written. Run `coord"
            " config diff` again, and review the new plan",
            REFUSED,
        )
    erases = any(edit.before and edit.after in (None, b"") for edit in plan.edits)
    if erases and all(each.data is None for each in local.values()) and not flags["allow_empty"]:
        give_up(_ERASES.format(f"{visible(str(folder))} has no files", visible(path)), REFUSED)
    if plan.edits and approved is None and not flags["yes"]:
        confirm("Apply?")
    settings, at_least = client_config(hosts), flags["readers"] or 0

    async def replan(zk: Client) -> ApplyPlan:
        return plan_apply(local, await _read(zk, path, settings), deletes=flags["delete"])

    async def publish(zk: Client) -> list[ReaderRow] | None:
        before = await read_readers(zk, path) if flags["wait"] else None
        if plan.edits:
            await _write(zk, plan, named, settings, replan)
            print("applied", flush=True)
        if before is None:
            return None
        return await await_readers(zk, path, before, at_least, flags["timeout"] or TIMEOUT_S)

    if (rows := in_session(hosts, settings, publish)) is not None:
        require_taken(rows, at_least)


@config.command()
@_path
@json_option(help="Print one JSON object for each reader.")
def status(path: str, hosts: str, *, as_json: bool) -> None:
    """List the programs that report as readers of PATH, and the release that each uses or refuses.

    Exit status: 0 listed; 1 the servers refuse; 2 PATH cannot be used; 69 no server answers.
    """
    with explained(ENDS):
        refuse_odd_path(path)
        rows = in_session(hosts, client_config(hosts), lambda zk: read_readers(zk, path))
    if as_json:
        print_json(rows)
    else:
        print_readers(rows)
        print(summary(rows))


@config.command()
@click.argument("folder", type=FOLDER)
@_path
@flag("--delete", help="Delete the files whose znodes do not exist.")
@flag("--force", help="Overwrite changes that are not committed to git.")
@_allow_empty
@_values
@review_options
@flag("--follow", help="Keep FOLDER current until stopped, without asking.")
@option(
    "--check",
    metavar="COMMAND",
    help="With --follow, test each release with this command; keep the old files if it fails.",
)
@option(
    "--reload",
    metavar="COMMAND",
    help="With --follow, run this command after the files have changed.",
)
@option(
    "--name",
    help="With --follow, this reader's name in `coord config status`.  [default: HOST:FOLDER]",
)
@duration_option("--timeout", help="How long --check and --reload may each run.  [default: 60s]")
def fetch(folder: Path, path: str, hosts: str, **flags: Any) -> None:
    """Write the znodes at and below PATH to the files of FOLDER, after showing the diff and asking.

    With --follow, FOLDER becomes a symbolic link that switches to each whole release at once. A
    failed check or a missing PATH leaves the old files. The shell runs each COMMAND inside the
    release's folder, which is also in COORD_CONFIG_FOLDER: --check 'haproxy -c -f haproxy.cfg'.

    Exit status: 0 FOLDER matches PATH, or a signal has ended --follow; 1 you refuse, or uncommitted
    changes would be lost; 2 FOLDER or PATH cannot be used; 69 no server answers.
    """
    _refuse_without("follow", flags, "check", "reload", "name", "timeout")
    if flags["follow"]:
        _follow(folder, path, hosts, **flags)
    else:
        _fetch_once(folder, path, hosts, **flags)


def _refuse_without(needed: str, flags: Mapping[str, Any], *names: str) -> None:
    for name in names:
        if flags[name] is not None and not flags[needed]:
            raise click.UsageError(
                f"--{name} needs --{needed}: add --{needed}, or leave out --{name}"
            )


def _follow(folder: Path, path: str, hosts: str, **flags: Any) -> None:
    if flags["dry_run"] or not unix.IS_HERE:
        raise click.UsageError(
            "--follow needs Linux, macOS or BSD, and cannot be used with --dry-run: leave out"
            " --dry-run, or fetch once without --follow"
        )

    async def follow() -> None:
        async with connect(client_config(hosts)) as zk:  # it waits for the servers without a limit
            await follower.run(zk)

    async def until_signalled() -> None:
        with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(follow)
                await anext(signals)
                nursery.cancel_scope.cancel()

    ends: Ends = {Away: (UNAVAILABLE, error_text), ZooKeeperError: (REFUSED, error_text), **ENDS}
    with explained(ends):
        refuse_odd_path(path)
        switched = SwitchedFolder(folder)
        follower = FolderFollower(
            folder=switched,
            path=path,
            name=flags["name"] or f"{socket.gethostname()}:{switched.link}",
            check=flags["check"],
            reload=flags["reload"],
            timeout_s=flags["timeout"] or TIMEOUT_S,
            deletes=flags["delete"],
            allows_empty=flags["allow_empty"],
            tell=lambda line: print(visible(line), flush=True),
            warn=lambda lines: warn("\n    ".join(map(visible, lines.splitlines()))),
        )
        with switched.locked():
            try:
                trio.run(until_signalled)
            except ExceptionGroup as group:
                raise group.exceptions[0] from None


def _fetch_once(folder: Path, path: str, hosts: str, **flags: bool) -> None:
    with explained(ENDS):
        refuse_odd_path(path)
        settings = client_config(hosts)
        local = read_folder(folder, path) if folder.exists() else {}

        async def compare(zk: Client) -> tuple[FetchPlan, LiveSubtree, Collection[str]]:
            live = await _read(zk, path, settings)
            plan = plan_fetch(folder, local, live, deletes=flags["delete"])
            return plan, live, await _hidden(zk, {edit.path: None for edit in plan.edits}, **flags)

        plan, live, hidden = in_session(hosts, settings, compare)
        changes = [(str(e.file), e.before, e.after, e.path in hidden) for e in plan.edits]
        _show(changes, plan.kept, live.left_alone)
        if not plan.edits or flags["dry_run"]:
            return
        if live.is_empty and any(e.after is None for e in plan.edits) and not flags["allow_empty"]:
            give_up(_ERASES.format(f"{visible(path)} is empty", visible(str(folder))), REFUSED)
        overwritten = [file for edit in plan.edits if (file := edit.overwritten)]
        if not flags["force"] and (unsaved := uncommitted(folder, overwritten)):
            give_up(
                f"uncommitted changes would be lost in {visible(first_few([*map(str, unsaved)]))}:"
                " commit them, or overwrite them with --force. Nothing was written",
                REFUSED,
            )
        if not flags["yes"]:
            confirm("Fetch?")
        carry_out(plan)
    print("fetched")


async def _read(zk: Client, path: str, settings: ClientConfig) -> LiveSubtree:
    return await read_subtree(zk, path, has_chroot=bool(settings.hosts.chroot))


def _default_acl(settings: ClientConfig) -> Sequence[Acl] | None:
    return None if settings.default_acl == OPEN_ACL else settings.default_acl


def _read_folder(folder: Path, path: str) -> dict[str, LocalZnode]:
    refuse_odd_path(path)
    return read_folder(folder, path)


async def _hidden(
    zk: Client, acls: Mapping[str, Sequence[Acl] | None], **flags: bool
) -> Collection[str]:
    """Return the paths whose data must not be printed."""
    if flags["hide_values"]:
        return acls
    return () if flags["show_values"] else await closed_among(zk, acls)


def _shown_plan(
    local: Mapping[str, LocalZnode],
    path: str,
    hosts: str,
    refused: int,
    acl: Sequence[Acl] | None,
    **flags: bool,
) -> ApplyPlan:
    settings = client_config(hosts)

    async def compare(zk: Client) -> tuple[ApplyPlan, LiveSubtree, int, Collection[str]]:
        live = await _read(zk, path, settings)
        plan = plan_apply(local, live, deletes=flags["delete"])
        plan = sent = plan if live.znodes else await with_parents(zk, plan, path)
        # ACLs take room too. If one cannot be read, count without them: the write will say why.
        with suppress(PublishError, NoAuth, NoNode):
            sent = await with_acls(zk, plan, acl or _default_acl(settings))
        hidden = await _hidden(zk, {edit.path: edit.acl for edit in sent.edits}, **flags)
        return plan, live, len(_transactions(sent.edits, settings)), hidden

    plan, live, count, hidden = in_session(hosts, settings, compare, refused)
    require_publishable(plan, local, checks_json=not flags["no_check"])
    changes = [(e.path, e.before, e.after, e.path in hidden) for e in plan.edits]
    _show(changes, plan.kept, live.left_alone)
    files = [local[edit.path].file for edit in plan.edits if edit.path in local]
    if strays := ignored(local[path].place, files):
        show(
            "these files will be written, although git ignores them:"
            f" {first_few([*map(str, strays)])}. Move them out of the folder if they do not belong"
            " there"
        )
    if plan.edits:
        print(f"plan {plan.fingerprint}")
    if count > 1:
        print(f"this takes {count} transactions: clients may see the states between them")
        print("the release is not atomic: a transaction holds at most 1,000 changes and 1 MiB")
    return plan


def _show(
    changes: Sequence[tuple[str, Any, Any, bool]],
    kept: Sequence[str],
    left_alone: Mapping[str, str],
) -> None:
    """Print each (name, before, after, is hidden). A side is None, bytes, or has `data`."""
    counts = dict.fromkeys(("create", "change", "delete"), 0)
    for name, before, after, is_hidden in changes:
        verb = "create" if before is None else "delete" if after is None else "change"
        counts[verb] += 1
        old, new = (getattr(side, "data", side) for side in (before, after))
        show(f"{verb} {name}", [HIDDEN] if is_hidden and (old or new) else difference(old, new))
    if kept:
        show(f"kept, though the other side lacks it: {first_few(kept)} (--delete removes it)")
    for reason in dict.fromkeys(left_alone.values()):
        paths = [path for path, its in left_alone.items() if its == reason]
        show(f"left alone, {reason}: {first_few(paths)}")
    told = ", ".join(f"{count} to {verb}" for verb, count in counts.items() if count)
    print(told or "nothing to change")


def _transactions(edits: Sequence[ZnodeEdit], settings: ClientConfig) -> list[Sequence[ZnodeEdit]]:
    """Cut edits into transactions. The client puts the chroot before each path."""
    return [*transactions_of(edits, len(settings.hosts.chroot.encode()))]


async def _write(
    zk: Client,
    plan: ApplyPlan,
    acl: Sequence[Acl] | None,
    settings: ClientConfig,
    replan: Callable[[Client], Awaitable[ApplyPlan]],
) -> None:
    """Carry a plan out, by the rules of `applying`."""
    edits = (await with_acls(zk, plan, acl or _default_acl(settings))).edits
    transactions, done = _transactions(edits, settings), 0
    guards = fitting(plan.guards, transactions[0], len(settings.hosts.chroot.encode()))
    try:
        require_as_compared(plan, await replan(zk))
        with progress("apply") as advance:
            for some in transactions:
                try:
                    await commit(zk, some if done else [*guards, *some])
                except NoAuth:
                    if done or all(each.only_checks for each in guards):
                        raise
                    guards = [attrs.evolve(each, only_checks=True) for each in guards]
                    await commit(zk, [*guards, *some])
                done += len(some)
                advance(done, len(edits))
        if len(transactions) > 1 or guards != plan.guards:
            require_applied(plan, await replan(zk))
    except Exception as error:
        if isinstance(error, ConnectionLoss):
            error.add_note("`coord config diff` shows what is left to write")
        elif done:
            error.add_note(f"the first {done:,} of {len(edits):,} changes were written")
        elif isinstance(error, ChangedMeanwhile):
            error.add_note("nothing was written")
        raise
