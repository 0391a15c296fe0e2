"""The steps of `coord config diff` and `apply`: compare, show, write, and wait for the readers."""

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple, Self

import attrs
import trio

from coord.cli.connecting import client_config
from coord.cli.output import progress, warn
from coord.cli.znodes.reviewing import hidden_among, show, show_changes
from coord.client import OPEN_ACL, Acl, Client, ClientConfig, ConnectionLoss, NoAuth, NoNode
from coord.client._configuration.readers import RETRY_SECONDS
from coord.client.config import refuse_odd_path
from coord.client.releases import REPORTS
from coord.frozen import frozen
from coord.publishing.applying import (
    ApplyPlan,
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
    fitting,
    transactions_of,
)
from coord.publishing.folder import LocalZnode, dotfiles, ignored, read_layers
from coord.publishing.notes import Note, commit_with, room_for
from coord.publishing.permissions import access_mode
from coord.publishing.reader_reports import (
    ReaderRow,
    await_readers,
    read_readers,
    unreadable_reports,
    with_ignorers,
)
from coord.publishing.report_folder import Hearing, let_readers_report
from coord.publishing.subtree import Copies, LiveSubtree, read_subtree
from coord.publishing.syntax import FORMATS, syntax_warnings
from coord.state.genesis import CLOSED
from coord.text.difference import first_few, visible

FIRST_REPORTS_S: Final = 3.0
"""How long to wait for readers that could not report earlier. They retry after each release."""


class Review(NamedTuple):
    """A plan, with the details that the user sees before confirming it."""

    plan: ApplyPlan
    live: LiveSubtree
    transactions: int
    hidden: Collection[str]
    warnings: Sequence[str]


class Outcome(NamedTuple):
    """The result of `apply --wait`: which readers use the new release."""

    rows: Sequence[ReaderRow] = ()
    doubt: str = ""
    """Why some readers may be missing from `rows`; empty if the list is complete."""


@frozen
class ApplyJob:
    """One run of `coord config diff` or `apply`, with its local files and options."""

    folders: Sequence[Path]
    path: str
    local: Mapping[str, LocalZnode]
    settings: ClientConfig
    acl: Sequence[Acl] | None
    """The ACL for new znodes. With None, each inherits its parent's ACL."""
    flags: Mapping[str, Any]

    @classmethod
    def of(
        cls,
        folders: Sequence[Path],
        path: str,
        hosts: str,
        acl: Sequence[Acl] | None,
        flags: Mapping[str, Any],
    ) -> Self:
        """Create a job from the files in the folders, and warn of skipped dotfiles."""
        refuse_odd_path(path)
        local = read_layers(folders, path)
        settings = client_config(hosts)
        if skipped := dotfiles(folders):
            named = visible(first_few([*map(str, skipped)]))
            warn(
                f"left out, because a name begins with a dot: {named}. To publish such a file,"
                " write %2E for its dot"
            )
        usual = None if settings.default_acl == OPEN_ACL else settings.default_acl
        return cls(folders, path, local, settings, acl or usual, flags)

    @property
    def _spare(self) -> int:
        """The extra bytes in each operation, because the client prefixes paths with the chroot."""
        return len(self.settings.hosts.chroot.encode())

    def _transactions(self, edits: Sequence[ZnodeEdit]) -> list[Sequence[ZnodeEdit]]:
        message = self.flags.get("message", "")
        plain = [*transactions_of(edits, self._spare)]
        if len(plain) == 1 and not message:
            return plain
        return [*transactions_of(edits, self._spare, room_for(message) + self._spare)]

    async def _compare(self, zk: Client, copies: Copies | None) -> tuple[ApplyPlan, LiveSubtree]:
        live = await read_subtree(zk, self.path, has_chroot=bool(self._spare), copies=copies)
        return plan_apply(self.local, live, deletes=self.flags["delete"]), live

    async def review(self, zk: Client, copies: Copies | None = None) -> Review:
        """Compare the files with the znodes."""
        plan, live = await self._compare(zk, copies)
        plan = sent = plan if live.znodes else await with_parents(zk, plan, self.path)
        # ACLs add to a request's size, and so to the number of transactions. If an ACL cannot be
        # read, estimate without ACLs. The write will report the error.
        with suppress(PublishError, NoAuth, NoNode):
            sent = await with_acls(zk, plan, self.acl)
        hidden = await hidden_among(zk, {edit.path: edit.acl for edit in sent.edits}, self.flags)
        warnings = await self._check_syntax(plan)
        return Review(plan, live, len(self._transactions(sent.edits)), hidden, warnings)

    async def _check_syntax(self, plan: ApplyPlan) -> list[str]:
        written = (self.local[edit.path] for edit in plan.edits if edit.path in self.local)
        files = {e.file: e.data for e in written if e.data and e.file.suffix.lower() in FORMATS}
        if not files or self.flags["no_check"]:
            return []
        # Parse in a thread: a large YAML file takes seconds, and the session must keep pinging.
        return await trio.to_thread.run_sync(syntax_warnings, files, abandon_on_cancel=True)

    def show(self, review: Review) -> ApplyPlan:
        """Print the diff, and return its plan; raises PublishError for a file that is unusable."""
        plan, live, count, hidden, warnings = review
        require_publishable(plan, self.local, checks_json=not self.flags["no_check"])
        changes = [(e.path, e.before, e.after, e.path in hidden) for e in plan.edits]
        show_changes(changes, plan.kept, live.left_alone)
        for warning in warnings:
            warn(visible(warning))
        files = [self.local[edit.path].file for edit in plan.edits if edit.path in self.local]
        if strays := [each for folder in self.folders for each in ignored(folder, files)]:
            show(
                "these files will be written, although git ignores them:"
                f" {first_few([*map(str, strays)])}. Move them out of the folder if they do not"
                " belong there"
            )
        if plan.edits:
            print(f"plan {plan.fingerprint}")
        if count > 1:
            print(f"this takes {count} transactions: clients may see the states between them")
            print("the release is not atomic: a transaction holds at most 1,000 changes and 1 MiB")
        return plan

    async def publish(self, zk: Client, copies: Copies, plan: ApplyPlan) -> Outcome:
        """Write the planned changes. With --wait, wait for the readers to accept or reject them."""
        path = self.path
        waits = self.flags["wait"]
        is_new = any(edit.path == path and edit.before is None for edit in plan.edits)
        before = await read_readers(zk, path, copies) if waits else []
        hearing = await self._let_report(zk) if waits and not is_new else Hearing()
        if plan.edits:
            await self.write(zk, copies, plan)
            print("applied", flush=True)
        if not waits:
            return Outcome()
        timeout_s = self.flags["timeout"]
        if is_new:
            hearing = await self._let_report(zk)
            if await access_mode(zk) == CLOSED:
                # Readers could not report while the path did not exist. A reader that is still
                # loading the release appears only at its next retry, so wait that long. With
                # --readers, `await_readers` waits for it anyway.
                retry_s = RETRY_SECONDS if self.flags["readers"] is None else 0
                await trio.sleep(min(timeout_s, FIRST_REPORTS_S + retry_s))
        elif hearing.was_opened:
            await trio.sleep(min(timeout_s, FIRST_REPORTS_S + RETRY_SECONDS * (not plan.edits)))
        at_least = self.flags["readers"] or 0
        rows = await await_readers(zk, path, before, at_least, timeout_s, copies=copies)
        rows = with_ignorers(rows, [at for at, each in self.local.items() if each.data])
        if closed := await unreadable_reports(zk, path, rows):
            return Outcome(rows, f"you may not read the reports {first_few(closed)}")
        # Readers that share the writer's login can report. That is a common setup, so only warn.
        if rows and hearing.hears_writers:
            warn(f"{hearing.doubt}, so those with another login, or none, were not checked")
            return Outcome(rows)
        return Outcome(rows, hearing.doubt)

    async def _let_report(self, zk: Client) -> Hearing:
        hearing = await let_readers_report(zk, self.path)
        if hearing.was_opened:
            show(f"all who may read {self.path} may now report below {self.path}{REPORTS}")
        return hearing

    async def write(self, zk: Client, copies: Copies, plan: ApplyPlan) -> None:
        """Commit the planned changes. Raise ChangedMeanwhile if another client interferes."""
        edits = (await with_acls(zk, plan, self.acl)).edits
        message = self.flags["message"]
        transactions = self._transactions(edits)
        done = 0
        reserve = room_for(message) + self._spare if message else 0
        guards = fitting(plan.guards, transactions[0], self._spare, reserve)
        try:
            require_as_compared(plan, (await self._compare(zk, copies))[0])
            with progress("apply") as advance:
                for number, some in enumerate(transactions, 1):
                    noted = self.path, Note(message, number), self._spare
                    try:
                        await commit_with(zk, some if done else [*guards, *some], *noted)
                    except NoAuth:
                        if done or all(each.only_checks for each in guards):
                            raise
                        guards = [attrs.evolve(each, only_checks=True) for each in guards]
                        await commit_with(zk, [*guards, *some], *noted)
                    done += len(some)
                    advance(done, len(edits))
            if len(transactions) > 1 or guards != plan.guards:
                require_applied(plan, (await self._compare(zk, copies))[0])
        except Exception as error:
            if isinstance(error, ConnectionLoss):
                error.add_note("`coord config diff` shows what is left to write")
            elif done:
                error.add_note(f"the first {done:,} of {len(edits):,} changes were written")
            elif isinstance(error, ChangedMeanwhile):
                error.add_note("nothing was written")
            raise
