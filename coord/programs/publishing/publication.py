"""Plans a release of local files, and commits it."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

import trio

from coord.base.frozen import frozen
from coord.client import Acl, Client, NoAuth, NoNode, ZooKeeperError
from coord.programs.publishing.applying import (
    ApplyPlan,
    plan_apply,
    require_applied,
    require_as_compared,
    with_acls,
    with_parents,
)
from coord.programs.publishing.edits import PublishError
from coord.programs.publishing.folder import LocalZnode
from coord.programs.publishing.groups import apart_from_groups
from coord.programs.publishing.notes import Note
from coord.programs.publishing.subtree import LiveSubtree, SubtreeCache, read_subtree
from coord.programs.publishing.syntax import FORMATS, syntax_warnings
from coord.programs.publishing.transactions import Headway, Transactions


class Preview(NamedTuple):
    """What publishing the files would do to the subtree `live`."""

    plan: ApplyPlan
    live: LiveSubtree
    transactions: Transactions
    acls: Mapping[str, Sequence[Acl] | None]
    """For each edited path, the ACL that the znode is created with, if it is new and known."""


@frozen
class Publication:
    """Local files that are to be published as one release of the subtree at `path`."""

    path: str
    local: Mapping[str, LocalZnode]
    acl: Sequence[Acl] | None = None
    """The ACL for new znodes. With None, each inherits its parent's ACL."""
    message: str = ""
    deletes: bool = False
    """Whether znodes that have no local file are deleted."""
    in_parts: bool = False
    """Whether the release may take several transactions."""
    chroot_bytes: int = 0
    """The length of the chroot. The client prefixes each path with it, which enlarges requests."""

    async def _transactions(self, zk: Client, plan: ApplyPlan) -> Transactions:
        planned = Transactions(
            self.path, plan.edits, Note(self.message), self.chroot_bytes, is_compared=True
        )
        return await planned.with_limit_of(zk)

    async def _compare(
        self, zk: Client, subtrees: SubtreeCache | None
    ) -> tuple[ApplyPlan, LiveSubtree]:
        live = await read_subtree(
            zk, self.path, has_chroot=bool(self.chroot_bytes), subtrees=subtrees
        )
        local, live = apart_from_groups(self.local, live)
        return plan_apply(local, live, deletes=self.deletes), live

    async def preview(self, zk: Client, subtrees: SubtreeCache | None = None) -> Preview:
        """Compare the files with the znodes."""
        plan, live = await self._compare(zk, subtrees)
        plan = sent = plan if live.znodes else await with_parents(zk, plan, self.path)
        # ACLs add to a request's size, and so to the number of transactions. If an ACL cannot be
        # read, estimate without ACLs. The write will report the error.
        with suppress(PublishError, NoAuth, NoNode):
            sent = await with_acls(zk, plan, self.acl)
        acls = {edit.path: edit.acl for edit in sent.edits}
        return Preview(plan, live, await self._transactions(zk, sent), acls)

    async def check_syntax(self, plan: ApplyPlan) -> list[str]:
        """Return a warning for each YAML or TOML file in the plan that does not parse."""
        written = (self.local[edit.path] for edit in plan.edits if edit.path in self.local)
        files = {e.file: e.data for e in written if e.data and e.file.suffix.lower() in FORMATS}
        if not files:
            return []
        # Parse in a thread: a large YAML file takes seconds, and the session must keep pinging.
        return await trio.to_thread.run_sync(syntax_warnings, files, abandon_on_cancel=True)

    async def write(
        self,
        zk: Client,
        subtrees: SubtreeCache,
        plan: ApplyPlan,
        headway: Headway,
        advance: Callable[[int, int], None] = lambda _done, _total: None,
    ) -> None:
        """Commit the planned changes. Raise ChangedMeanwhile if another client interferes.

        After each transaction, `advance` gets the number of edits done and their total.
        """
        transactions = await self._transactions(zk, await with_acls(zk, plan, self.acl))
        if not self.in_parts:
            transactions.require_one()  # this may be another replica than that of the preview
        await self._verify(zk, subtrees, require_as_compared, plan, headway)
        if not await transactions.write(zk, plan.guards, headway, advance):
            await self._verify(zk, subtrees, require_applied, plan, headway)

    async def _verify(
        self,
        zk: Client,
        subtrees: SubtreeCache,
        require: Callable[[ApplyPlan, ApplyPlan], None],
        plan: ApplyPlan,
        headway: Headway,
    ) -> None:
        try:
            require(plan, (await self._compare(zk, subtrees))[0])
        except (ZooKeeperError, PublishError) as error:
            error.add_note(str(headway))
            raise
