"""Runs commands in this process, against replicas in memory and on a virtual clock."""

import pytest
import trio
import trio.testing
from click.testing import CliRunner

from coord.cli.ensemble import member
from coord.cli.ensemble.reconfiguration import ReconfigClient
from coord.client import testing
from tests.status.rows import report

SUPER = [("digest", "super:secret")]


class KitCommands:
    """Runs `coord` commands in memory, with a new ensemble each time that a command connects.

    The ensembles have a fixed seed, so a preparation without random ids gives the same znodes.
    """

    def __init__(self, monkeypatch, replicas=1, auth=()):
        self.replicas, self.auth = replicas, auth
        self.preparations = []
        """Async functions of a client that set up the ensemble before a command's session.

        Each session uses the next one, and the last one is repeated.
        """
        self.inspect = None
        """An optional async function that gets the client after a command's work on the ensemble.

        Its result is stored in `found`.
        """
        self.found = None
        for module in ("ensemble.reconfiguration", "znodes.reviewing"):
            monkeypatch.setattr(f"coord.cli.{module}.run_connected", self._run_connected)

    def run(self, command, words, typed=""):
        """Run a command; return its exit status, and its lines of stdout and then of stderr.

        Lines that end in the prompt "[y/N] " are left out.
        """
        done = CliRunner().invoke(command, words, typed, catch_exceptions=False)
        lines = (done.stdout + done.stderr).splitlines()
        return done.exit_code, [line for line in lines if not line.endswith("[y/N] ")]

    def _run_connected(self, _config, work):
        clock = trio.testing.MockClock(autojump_threshold=0)
        result, error = trio.run(self._session, work, clock=clock)
        if error is not None:
            raise error
        return result

    async def _session(self, work):
        async with (
            testing.ensemble(self.replicas) as self.servers,
            self.servers.connect(auth=self.auth) as zk,
        ):
            if self.preparations:
                await self.preparations[0](zk)
                self.preparations = self.preparations[1:] or self.preparations
            try:
                outcome = await work(zk), None
            except Exception as error:  # noqa: BLE001  (the caller raises it)
                outcome = None, error
            if self.inspect:
                self.found = await self.inspect(zk)
        return outcome


@pytest.fixture
def kit(monkeypatch, with_super_user):
    """Runs commands against three voters in memory.

    A fake replica 4 answers the status queries of `coord member`, but never joins.
    """

    async def asked(_place, _tls):
        return report({"coord_replica": "4"})

    async def members(zk):
        told = (await ReconfigClient(zk).current()).after
        return f"{', '.join(f'{each.id} {each.role}' for each in told.members)}: {told.quorums}"

    monkeypatch.setattr(member, "_asked", asked)
    monkeypatch.setattr(member, "SILENCE_S", 1)
    made = KitCommands(monkeypatch, 3, SUPER)
    made.inspect = members
    return made
