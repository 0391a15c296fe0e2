"""An ensemble of real replicas whose members, quorums and disks change."""

import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any

import trio

from coord import client
from coord.base.wire.requests import AlterReply, EnsembleTold, ReconfigRequest
from coord.core.state.passwords import digest_id
from coord.programs.admin_requests import alter
from tests.support.processes import PATIENCE_S, wait_for
from tests.support.servers import CoordEnsemble

SUPER = "super:secret"


class ChangingEnsemble(CoordEnsemble):
    def __init__(self, folder: Path, founders: int, size: int, **settings: Any) -> None:
        self.founders = range(1, founders + 1)
        self.strangers: dict[int, dict[str, str]] = {}
        """The replicas whose configuration lists only themselves, with their extra settings."""
        super().__init__(folder, size, **settings)

    def listed(self, replica: int) -> Iterable[int]:
        """Return the members in a replica's configuration file: the founders, and itself.

        The file of a replica in `strangers` lists only that replica.
        """
        return [replica] if replica in self.strangers else sorted({*self.founders, replica})

    def settings(self, replica: int) -> dict[str, object]:
        return {"super_digest": digest_id(SUPER.encode()), **self.strangers.get(replica, {})}

    def estrange(self, replica: int, **settings: str) -> None:
        """Rewrite a replica's configuration file to list no other member, and add `settings`."""
        self.strangers[replica] = settings
        self.command(replica)

    def start(self) -> None:
        for replica in self.founders:
            self.processes[replica].start()
        self.wait_until_serving(self.founders)

    def server(self, replica: int, role: str = "participant") -> str:
        ports = f"{self.peer(replica)}:{self.spare_ports[replica]}"
        return f"server.{replica}={ports}:{role};{self.hosts_of([replica])}"

    def ask_for(
        self, joining: str | None = None, leaving: str | None = None, *, is_trial: bool = False
    ) -> AlterReply:
        async def ask() -> AlterReply:
            with trio.fail_after(PATIENCE_S):
                async with client.connect(self.hosts, auth=[("digest", SUPER)]) as zk:
                    wanted = ReconfigRequest(joining, leaving, None, -1)
                    return await alter(zk, wanted, is_trial=is_trial)

        return trio.run(ask)

    def told(self) -> EnsembleTold:
        return self.ask_for(is_trial=True).after

    def voters(self) -> set[int]:
        return {m.id for m in self.told().members if m.role == "voter" and m.is_whole}

    def wait_for_voters(self, replicas: Iterable[int]) -> None:
        wanted = set(replicas)
        what = f"{wanted} vote"
        wait_for(lambda: self.voters() == wanted, what)

    def change(self, is_done: Callable[[], bool], **wanted: str) -> None:
        """Repeat a reconfiguration request until `is_done()`, even if the leader changes."""

        def looked() -> bool:
            with suppress(client.ConnectionLoss):
                if is_done():
                    return True
                self.ask_for(wanted.get("joining"), wanted.get("leaving"))
            return False

        wait_for(looked, str(wanted))

    def wipe(self, replica: int) -> None:
        """Simulate a lost disk: kill the replica, and move its data folder away."""
        self.kill(replica)
        data = self.folder / str(replica) / "data"
        data.rename(data.with_name(f"lost-{time.monotonic_ns()}"))
