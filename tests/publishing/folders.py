"""Writes and reads folders and subtrees, and runs `apply` and `fetch` on them."""

from coord.programs.publishing.applying import (
    plan_apply,
    require_publishable,
    with_acls,
    with_parents,
)
from coord.programs.publishing.drafts import drafted
from coord.programs.publishing.fetching import plan_fetch
from coord.programs.publishing.folder import read_folder
from coord.programs.publishing.subtree import read_subtree
from coord.programs.publishing.transactions import Headway, Transactions


def write(folder, files):
    for name, data in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(data)


def files_in(folder):
    return {str(p.relative_to(folder)): p.read_bytes() for p in folder.rglob("*") if p.is_file()}


async def data_below(zk, root):
    found = (await read_subtree(zk, root)).znodes
    return {path.removeprefix(root): each.data for path, each in found.items()}


async def planned(zk, folder, root="/app", deletes=False):
    local = read_folder(folder, root)
    plan = plan_apply(local, await read_subtree(zk, root), deletes=deletes)
    require_publishable(plan, local, checks_json=True)
    return await with_acls(zk, await with_parents(zk, plan, root), None)


async def apply(zk, folder, root="/app", deletes=False):
    plan = await planned(zk, folder, root, deletes)
    if plan.edits:
        await Transactions(root, plan.edits).write(zk, [], Headway(""))
    return plan


def carry_out(plan):
    with drafted(plan, {}) as put_in_place:
        put_in_place()


async def fetch(zk, folder, root="/app", deletes=False):
    local = read_folder(folder, root)
    plan = plan_fetch(folder, local, await read_subtree(zk, root), deletes=deletes)
    carry_out(plan)
    return plan
