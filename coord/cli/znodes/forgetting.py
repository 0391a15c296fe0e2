"""`coord history forget`: removes the past values of a znode or a subtree from every replica."""

from typing import Any, Final

import click

from coord.cli.connecting import client_config, hosts_option
from coord.cli.options import flag
from coord.cli.output import REFUSED, WRONG, explained, give_up, warn
from coord.cli.znodes.reviewing import confirm, in_session, show
from coord.client import Client, NoAuth
from coord.client._ensemble.admin_requests import history_answers, set_forget_mark
from coord.history.changes import Action
from coord.operations.forgetting import PATH_BYTES_MAX
from coord.state.paths import is_path
from coord.text.difference import visible
from coord.wire.requests import HistoryRequest

COPIES: Final = (
    "Copies remain in the live znode, in backups, in each replica's log until it is trimmed, in"
    " unused pages of its tree, and with every client that has read the value. A value that is"
    " still live enters the history again when it is replaced: replace it, then forget again. A"
    " secret must be changed anyway."
)


@click.command()
@click.argument("path")
@hosts_option
@flag("--recursive", "-r", "is_recursive", help="Include the znodes below PATH.")
@flag("--yes", "-y", help="Forget without asking.")
def forget(path: str, hosts: str, *, is_recursive: bool, yes: bool) -> None:
    """Remove the past values of PATH from the history and the recent changes of every replica.

    Authors and times stay. It needs the ADMIN permission, or the super user.

    Exit status: 0 done; 1 you or the servers refuse, or values may remain; 2 PATH is wrong; 69 no
    server answers.
    """
    with explained({ValueError: (WRONG, str)}):
        settings = client_config(hosts)
    full = (settings.hosts.chroot + path).removesuffix("/") or "/"
    size = len(full.encode(errors="surrogateescape"))
    if not is_path(path.encode(errors="surrogateescape")) or size > PATH_BYTES_MAX:
        give_up(
            f"{path[:100]!r} is not a znode path of at most {PATH_BYTES_MAX} bytes: write it as"
            " /app/config",
            WRONG,
        )
    named = visible(path) + " and the znodes below it" * is_recursive
    if not yes:
        show(
            f"This removes all past values of {named}, for good. What a replica recorded before"
            " its upgrade to this release is dropped for all paths."
        )
        confirm("Forget?")

    async def work(zk: Client) -> tuple[int, list[Any], list[str]]:
        reply = await set_forget_mark(zk, full, is_recursive=is_recursive)
        if reply.refusal:
            return -1, [], [reply.refusal]
        request = HistoryRequest(full, is_recursive, -1, -1, -1, reply.zxid, 0)
        try:
            return reply.zxid, *await history_answers(zk, request, asks_all=True)
        except NoAuth:  # ADMIN does not include READ
            return reply.zxid, [{"is_refused": True}], []

    zxid, answers, silent = in_session(hosts, settings, work)
    if zxid < 0:
        give_up(silent[0], REFUSED)
    _report(f"the values of {named} up to zxid {zxid:#x}", answers, silent)


def _report(what: str, answers: list[Any], silent: list[str]) -> None:
    if any(map(_may_remain, answers)):
        give_up(
            f"of {what}, some may remain: their ACLs do not give you both READ and ADMIN. Run the"
            " command again as the super user",
            REFUSED,
        )
    show(f"forgotten: {what}")
    show(COPIES)
    if silent:
        warn(f"no answer from {', '.join(silent)}: a replica forgets when it is back")
    for answer in answers:
        if fault := answer.get("error") or answer.get("why_not_forgotten"):
            warn(f"a replica may still have the values in its files: {visible(fault)}")


def _may_remain(answer: Any) -> bool:
    """Tell whether a replica's answer shows a past value, or hides one."""
    changes = (
        each
        for each in answer.get("events", ())
        if each.get("action", Action.FOUND) != Action.FOUND
    )
    is_hidden = "is_refused" in answer or answer.get("unreadable_zxid", -1) >= 0
    return is_hidden or any(each["before"] or each["after"] for each in changes)
