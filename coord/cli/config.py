"""`coord config`: synchronizes a folder of files and a subtree of znodes, in either direction."""

import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import click

from coord.cli.console import REFUSED, WRONG, Ends, explained, give_up, progress
from coord.cli.options import EXISTING_FOLDER, FOLDER, combined, flag, option
from coord.cli.reviewing import confirm, error_text, in_session, review_options, show
from coord.cli.servers import client_config, hosts_option
from coord.cli.shell.nodes import parse_acl
from coord.cli.shell.syntax import UsageError
from coord.client import Acl, Client, ClientConfig, ConnectionLoss, NoAuth, NoNode
from coord.client.config import refuse_odd_path
from coord.difference import difference, first_few, visible
from coord.publishing.applying import (
    ApplyPlan,
    plan_apply,
    require_publishable,
    with_acls,
    with_parents,
)
from coord.publishing.edits import (
    ChangedMeanwhile,
    PublishError,
    ZnodeEdit,
    commit,
    require_unchanged,
    transactions_of,
)
from coord.publishing.fetching import carry_out, plan_fetch
from coord.publishing.folder import ignored, read_folder, uncommitted
from coord.publishing.subtree import LiveSubtree, read_subtree

DIFFERS: Final = 1
"""The exit status of `diff`, as in diff(1)."""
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
_comparison = combined(
    click.argument("folder", type=EXISTING_FOLDER),
    _path,
    flag("--delete", help="Delete the znodes that FOLDER lacks."),
    flag("--no-check", help="Accept *.json files that are not valid JSON."),
)


@config.command()
@_comparison
def diff(folder: Path, path: str, hosts: str, **flags: bool) -> None:
    """Show what `coord config apply` would change at and below PATH.

    Exit status: 0 no difference; 1 a difference; 2 FOLDER or the znodes cannot be used; 69 no
    server answers.
    """
    with explained(ENDS):
        plan = _shown_plan(folder, path, hosts, WRONG, None, **flags)
    sys.exit(DIFFERS if plan.edits else 0)


@config.command()
@_comparison
@option("--plan", "approved", help="Write without asking, if `diff` still prints this plan.")
@option("--acl", help="The ACL of new znodes: scheme:id:cdrwa,...  [default: the parent's]")
@review_options
def apply(
    folder: Path, path: str, hosts: str, approved: str | None, acl: str | None, **flags: bool
) -> None:
    """Write the files of FOLDER to the znodes at and below PATH, after showing the diff and asking.

    Exit status: 0 PATH matches FOLDER; 1 you or the servers refuse, or a znode has changed
    meanwhile; 2 FOLDER or PATH cannot be used; 69 no server answers.
    """
    with explained(ENDS):
        named: Sequence[Acl] | None = parse_acl(acl) if acl else None
        plan = _shown_plan(folder, path, hosts, REFUSED, named, **flags)
    if not plan.edits or flags["dry_run"]:
        return
    if approved not in (None, plan.fingerprint):
        give_up(f"files or znodes have changed since plan {approved}; nothing was written", REFUSED)
    if approved is None and not flags["yes"]:
        confirm("Apply?")
    settings = client_config(hosts)
    in_session(hosts, settings, lambda zk: _write(zk, plan, named, settings))
    print("applied")


@config.command()
@click.argument("folder", type=FOLDER)
@_path
@flag("--delete", help="Delete the files whose znodes do not exist.")
@flag("--force", help="Overwrite changes that are not committed to git.")
@review_options
def fetch(folder: Path, path: str, hosts: str, **flags: bool) -> None:
    """Write the znodes at and below PATH to the files of FOLDER, after showing the diff and asking.

    Exit status: 0 FOLDER matches PATH; 1 you refuse, or uncommitted changes would be lost; 2 FOLDER
    or PATH cannot be used; 69 no server answers.
    """
    with explained(ENDS):
        refuse_odd_path(path)
        settings = client_config(hosts)
        local = read_folder(folder, path) if folder.exists() else {}
        live = in_session(hosts, settings, lambda zk: _read(zk, path, settings))
        plan = plan_fetch(folder, local, live, deletes=flags["delete"])
        _show([(str(e.file), e.before, e.after) for e in plan.edits], plan.kept, live.left_alone)
        if not plan.edits or flags["dry_run"]:
            return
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


def _shown_plan(
    folder: Path, path: str, hosts: str, refused: int, acl: Sequence[Acl] | None, **flags: bool
) -> ApplyPlan:
    refuse_odd_path(path)
    settings, local = client_config(hosts), read_folder(folder, path)

    async def compare(zk: Client) -> tuple[ApplyPlan, LiveSubtree, int]:
        live = await _read(zk, path, settings)
        plan = plan_apply(local, live, deletes=flags["delete"])
        plan = sent = plan if live.znodes else await with_parents(zk, plan, path)
        # ACLs take room too. If one cannot be read, count without them: the write will say why.
        with suppress(PublishError, NoAuth, NoNode):
            sent = await with_acls(zk, plan, acl)
        return plan, live, len(_transactions(sent.edits, settings))

    plan, live, count = in_session(hosts, settings, compare, refused)
    require_publishable(plan, local, checks_json=not flags["no_check"])
    _show([(e.path, e.before, e.after) for e in plan.edits], plan.kept, live.left_alone)
    files = [local[edit.path].file for edit in plan.edits if edit.path in local]
    if strays := ignored(folder, files):
        show(f"to be written, although git ignores it: {first_few([*map(str, strays)])}")
    if plan.edits:
        print(f"plan {plan.fingerprint}")
    if count > 1:
        print(f"this takes {count} transactions: clients may see the states between them")
    return plan


def _show(
    changes: Sequence[tuple[str, Any, Any]], kept: Sequence[str], left_alone: Mapping[str, str]
) -> None:
    """Print each (name, before, after). A side is None, bytes, or an object with `data`."""
    counts = dict.fromkeys(("create", "change", "delete"), 0)
    for name, before, after in changes:
        verb = "create" if before is None else "delete" if after is None else "change"
        counts[verb] += 1
        old, new = (getattr(side, "data", side) for side in (before, after))
        show(f"{verb} {name}", difference(old, new))
    if kept:
        show(f"kept, though the other side lacks it: {first_few(kept)}")
    for reason in dict.fromkeys(left_alone.values()):
        paths = [path for path, its in left_alone.items() if its == reason]
        show(f"left alone, {reason}: {first_few(paths)}")
    summary = ", ".join(f"{count} to {verb}" for verb, count in counts.items() if count)
    print(summary or "nothing to change")


def _transactions(edits: Sequence[ZnodeEdit], settings: ClientConfig) -> list[Sequence[ZnodeEdit]]:
    """Cut edits into transactions. The client puts the chroot before each path."""
    return [*transactions_of(edits, len(settings.hosts.chroot.encode()))]


async def _write(
    zk: Client, plan: ApplyPlan, acl: Sequence[Acl] | None, settings: ClientConfig
) -> None:
    edits = (await with_acls(zk, plan, acl)).edits
    transactions, done = _transactions(edits, settings), 0
    try:
        if len(transactions) > 1:
            await require_unchanged(zk, edits)
        with progress("apply") as advance:
            for some in transactions:
                await commit(zk, some)
                done += len(some)
                advance(done, len(edits))
    except Exception as error:
        if isinstance(error, ConnectionLoss):
            error.add_note("`coord config diff` shows what is left to write")
        elif done:
            error.add_note(f"the first {done:,} of {len(edits):,} changes were written")
        elif isinstance(error, ChangedMeanwhile):
            error.add_note("nothing was written")
        raise
