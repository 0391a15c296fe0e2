"""Reads each replica's final tree, and the tree restored from the backup, for comparison.

The subtrees of the locks and /zookeeper are left out.
"""

import zlib
from contextlib import AbstractAsyncContextManager, suppress

import trio

from benchmarks.drill.clients import Clients
from benchmarks.drill.notes import Event, Notebook
from benchmarks.drill.plan import LOCKS, REPLICAS
from benchmarks.drill.programs.writers import publish
from benchmarks.drill.servers import Servers
from benchmarks.drill.verdict import Tree, Znode, idle_since
from coord.base.parallel import for_each
from coord.client import Client, ClientConfig, connect
from tests.support.processes import PATIENCE_S, wait_for
from tests.support.servers import CoordEnsemble

LEFT_OUT = {LOCKS, "/zookeeper"}
"""The subtrees that are not compared.

A restored ensemble has other members and no sessions, and the servers remove unused locks.
"""


def _connect(variables: dict[str, str]) -> AbstractAsyncContextManager[Client]:
    """Connect with the Trio client, to exactly the hosts in `variables`.

    Blocking clients share a thread, which would stay in the network namespace of the first row.
    """
    config = ClientConfig.from_env(variables)
    return connect(config, follow_members=False)


async def _read(variables: dict[str, str]) -> Tree:
    tree: dict[str, Znode] = {}

    async def visit(path: str) -> None:
        data, stat = await zk.get(path)
        acl, _stat = await zk.get_acls(path)
        tree[path] = Znode(zlib.crc32(data or b""), stat.version, stat.mzxid, acl)
        if stat.num_children:
            children = {f"{path.rstrip('/')}/{name}" for name in await zk.get_children(path)}
            await for_each(visit, sorted(children - LEFT_OUT))

    with trio.fail_after(PATIENCE_S):
        async with _connect(variables) as zk:
            await zk.sync("/")
            await visit("/")
    return tree


async def _publish(variables: dict[str, str], notebook: Notebook) -> None:
    with trio.fail_after(PATIENCE_S):
        async with _connect(variables) as zk:
            await publish(zk, notebook)


def final_trees(servers: Servers, clients: Clients) -> dict[int, Tree]:
    """Stop the writing clients, and return the tree of each replica that serves."""
    clients.stop_writers()
    variables = {
        replica: servers.super_variables | {"COORD_HOSTS": servers.hosts_of([replica])}
        for replica in filter(servers.serves, REPLICAS)
    }
    for each in variables.values():
        # This write queues behind the last ones that the killed programs have sent there.
        trio.run(_publish, each, clients.notebook)
    return {replica: trio.run(_read, each) for replica, each in variables.items()}


def restored_tree(servers: Servers, clients: Clients, lag_s: float) -> Tree:
    """Restore the drill's continuous backup into a new server, and return that server's tree.

    The backup first gets up to `lag_s` seconds to receive the last write.
    """
    notebook = clients.notebook
    last = max(note.since for note in notebook.read() if note.event is Event.PUBLICATION)
    with suppress(TimeoutError):  # the comparison of the trees will report it
        wait_for(
            lambda: not idle_since(notebook.read(), {("backup", Event.BACKUP)}, last),
            "the followed backup has the last write",
            seconds=lag_s,
        )
    clients.close()
    restored = CoordEnsemble(servers.folder / "restored", size=1)
    configuration = restored.processes[1].command[-1]
    restored.processes[1].command = [*servers.program, "serve", configuration]
    servers.coord("restore", "followed", configuration)
    variables = {"COORD_HOSTS": restored.hosts, "COORD_AUTH": servers.super_variables["COORD_AUTH"]}
    with restored:
        return trio.run(_read, variables)
