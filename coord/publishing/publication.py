"""Plans a release of local files, splits it into transactions, and commits them."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

import attrs
import trio

from coord.client import Acl, Client, ConnectionLoss, NoAuth, NoNode
from coord.frozen import frozen
from coord.publishing.applying import (
    ApplyPlan,
    plan_apply,
    require_applied,
    require_as_compared,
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
from coord.publishing.folder import LocalZnode
from coord.publishing.notes import Note, commit_with, room_for
from coord.publishing.subtree import LiveSubtree, SubtreeCache, read_subtree
from coord.publishing.syntax import FORMATS, syntax_warnings


class Preview(NamedTuple):
    """What publishing the files would do to the subtree `live`."""

    plan: ApplyPlan
    live: LiveSubtree
    transactions: int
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
    chroot_bytes: int = 0
    """The length of the chroot. The client prefixes each path with it, which enlarges requests."""

    def _transactions(self, edits: Sequence[ZnodeEdit]) -> list[Sequence[ZnodeEdit]]:
        plain = [*transactions_of(edits, self.chroot_bytes)]
        if len(plain) == 1 and not self.message:
            return plain
        return [
            *transactions_of(edits, self.chroot_bytes, room_for(self.message) + self.chroot_bytes)
        ]

    async def _compare(
        self, zk: Client, subtrees: SubtreeCache | None
    ) -> tuple[ApplyPlan, LiveSubtree]:
        live = await read_subtree(
            zk, self.path, has_chroot=bool(self.chroot_bytes), subtrees=subtrees
        )
        return plan_apply(self.local, live, deletes=self.deletes), live

    async def preview(self, zk: Client, subtrees: SubtreeCache | None = None) -> Preview:
        """Compare the files with the znodes."""
        plan, live = await self._compare(zk, subtrees)
        plan = sent = plan if live.znodes else await with_parents(zk, plan, self.path)
        # ACLs add to a request's size, and so to the number of transactions. If an ACL cannot be
        # read, estimate without ACLs. The write will report the error.
        with suppress(PublishError, NoAuth, NoNode):
            sent = await with_acls(zk, plan, self.acl)
        acls = {edit.path: edit.acl for edit in sent.edits}
        return Preview(plan, live, len(self._transactions(sent.edits)), acls)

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
        advance: Callable[[int, int], None],
    ) -> None:
        """Commit the planned changes. Raise ChangedMeanwhile if another client interferes.

        After each transaction, `advance` gets the number of edits done and their total.
        """
        edits = (await with_acls(zk, plan, self.acl)).edits
        transactions = self._transactions(edits)
        done = 0
        reserve = room_for(self.message) + self.chroot_bytes if self.message else 0
        guards = fitting(plan.guards, transactions[0], self.chroot_bytes, reserve)
        try:
            require_as_compared(plan, (await self._compare(zk, subtrees))[0])
            for number, some in enumerate(transactions, 1):
                noted = self.path, Note(self.message, number), self.chroot_bytes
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
                require_applied(plan, (await self._compare(zk, subtrees))[0])
        except Exception as error:
            if isinstance(error, ConnectionLoss):
                error.add_note("`coord config diff` shows what is left to write")
            elif done:
                error.add_note(f"the first {done:,} of {len(edits):,} changes were written")
            elif isinstance(error, ChangedMeanwhile):
                error.add_note("nothing was written")
            raise
