"""`coord history forget`: removes the past values of a znode or a subtree from every replica."""

from contextlib import suppress
from typing import Any, Final

import attrs
import click

from coord.base.frozen import define
from coord.base.text.difference import visible
from coord.base.wire.requests import HistoryRequest
from coord.cli.connecting import client_config, hosts_option
from coord.cli.options import flag
from coord.cli.output import REFUSED, WRONG, explained, give_up, warn
from coord.cli.znodes.reviewing import confirm, in_session, show
from coord.client import Client, NoAuth, NoNode
from coord.client._base.znodes import child_of, is_mark
from coord.client._settings.releases import is_report
from coord.core.operations.forgetting import PATH_BYTES_MAX
from coord.core.state.paths import is_path
from coord.programs.admin_requests import history_answers, set_forget_mark
from coord.server.history.changes import Action

COPIES: Final = (
    "Copies remain in the live znode, in backups, in each replica's log until it is trimmed, in"
    " unused pages of its tree, and with every client that has read the value. A value that is"
    " still live enters the history again when it is replaced: replace it, then forget again. A"
    " secret must be changed anyway."
)
OLDER: Final = (
    "If a replica still has a history that coord 0.4 recorded, and that history may contain the"
    " path, it is dropped for all paths."
)


@define
class _Outcome:
    """The replicas' replies to a history query, sent after the request to forget was committed."""

    zxid: int
    answers: list[Any]
    silent: list[str]
    exists: bool = False
    omits_children: bool = False

    @property
    def has_dropped_older(self) -> bool:
        return any(each.get("older_dropped_zxid", -1) >= self.zxid for each in self.answers)

    @property
    def is_found(self) -> bool:
        return self.exists or self.has_dropped_older or bool(_paths_in(self.answers))


@click.command()
@click.argument("path")
@hosts_option
@flag("--recursive", "-r", "is_recursive", help="Include the znodes below PATH.")
@flag("--yes", "-y", help="Forget without asking.")
def forget(path: str, hosts: str, *, is_recursive: bool, yes: bool) -> None:
    """Remove the past values of PATH from the history and the recent changes of every replica.

    Authors and times stay. It needs the ADMIN permission, or the super user.

    Exit status: 0 done, even if nothing was found; 1 you or the servers refuse, or values may
    remain; 2 PATH is not a valid path; 69 no server answers.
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
        show(f"This removes all past values of {named}, for good. {OLDER}")
        confirm("Forget?")
    outcome = in_session(
        hosts, settings, lambda zk: _forget(zk, path, full, is_recursive=is_recursive), writes=True
    )
    if isinstance(outcome, str):
        give_up(outcome, REFUSED)
    _report_older(outcome)
    _report(named, outcome)


async def _forget(zk: Client, path: str, full: str, *, is_recursive: bool) -> _Outcome | str:
    """Ask the ensemble to forget a path's past values, then query each replica to verify it.

    Return the replies, or the reason why the request was rejected. `full` includes the chroot.
    """
    reply = await set_forget_mark(zk, full, is_recursive=is_recursive)
    if reply.refusal:
        return reply.refusal
    request = HistoryRequest(full, is_recursive, -1, -1, -1, reply.zxid, 0)
    given_up: set[str] = set()
    try:
        outcome = _Outcome(reply.zxid, *await history_answers(zk, request, given_up, asks_all=True))
    except NoAuth:  # the ADMIN permission allows forgetting, but verifying needs READ
        return _Outcome(reply.zxid, [{"is_refused": True}], [])
    try:
        outcome.exists = await zk.exists(path) is not None
    except NoAuth:
        outcome.exists = True
    if not is_recursive:
        outcome.omits_children = await _is_folder(zk, path, request, given_up)
    return outcome


async def _is_folder(zk: Client, path: str, request: HistoryRequest, given_up: set[str]) -> bool:
    """Return whether a path has descendants, now or in the history."""
    with suppress(NoAuth, NoNode):
        if any(_is_user_data(child_of(path, name)) for name in await zk.get_children(path)):
            return True
    try:
        answers, _silent = await history_answers(
            zk, attrs.evolve(request, is_recursive=True), given_up
        )
    except NoAuth:
        return False
    return any(map(_is_user_data, _paths_in(answers) - {request.path}))


def _is_user_data(path: str) -> bool:
    """Return whether a znode is user data, and not a marker or report of the client library."""
    return not is_mark(path) and not is_report(path)


def _paths_in(answers: list[Any]) -> set[str]:
    events = (each for answer in answers for each in answer.get("events", ()))
    return {each["path"] for each in events if "path" in each}


def _report_older(outcome: _Outcome) -> None:
    """Tell the user if the history that coord 0.4 recorded was dropped, or may be."""
    finished = [e for e in outcome.answers if "events" in e and not e.get("why_not_forgotten")]
    if outcome.has_dropped_older:
        warn(
            "the history that coord 0.4 recorded before the upgrade may have contained this path,"
            " so it was dropped for all paths"
        )
    elif outcome.silent or len(finished) < len(outcome.answers):
        show(OLDER)


def _report(named: str, outcome: _Outcome) -> None:
    what = f"the values of {named} up to zxid {outcome.zxid:#x}"
    if any(map(_may_remain, outcome.answers)):
        give_up(
            f"of {what}, some may remain: their ACLs do not give you both READ and ADMIN. Run the"
            " command again as the super user",
            REFUSED,
        )
    if outcome.is_found:
        show(f"forgotten: {what}")
        show(COPIES)
    else:
        show(
            f"no znode or past value was found for {named}: check the path. The order to forget is"
            f" recorded anyway, up to zxid {outcome.zxid:#x}"
        )
    if outcome.omits_children:
        warn(
            f"{named} is a folder, and the znodes below it keep their past values: to remove those"
            " too, add --recursive"
        )
    if outcome.silent:
        warn(f"no answer from {', '.join(outcome.silent)}: a replica forgets when it is back")
    for answer in outcome.answers:
        if fault := answer.get("error") or answer.get("why_not_forgotten"):
            warn(f"a replica may still have the values in its files: {visible(fault)}")


def _may_remain(answer: Any) -> bool:
    """Whether a replica's reply still has a past value, or omits one that we may not read."""
    changes = (
        each
        for each in answer.get("events", ())
        if each.get("action", Action.FOUND) != Action.FOUND
    )
    is_hidden = "is_refused" in answer or answer.get("unreadable_zxid", -1) >= 0
    return is_hidden or any(each["before"] or each["after"] for each in changes)
