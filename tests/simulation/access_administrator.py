"""A super user who changes users, grants and the access mode while the ensemble serves."""

from coord.base.wire.numbers import OpCode, UserAction
from coord.base.wire.requests import ReconfigRequest
from tests.simulation.access import READ, STEADY, WRITE, change_of
from tests.simulation.administrator import CREDENTIAL
from tests.simulation.client import SimulatedClient
from tests.simulation.clock import MS

TEAMS = ("shop", "mail")
PATHS = ("/", "/a", "/a", "/b", "/b", "/c", "/k", "/a/0", "/c/1")
MODES = ("closed", "closed", "closed", "warn", "open")


class AccessAdministrator(SimulatedClient):
    def __init__(self, world) -> None:
        self._serial = 0
        super().__init__(world, 0, (CREDENTIAL,))

    def _work(self) -> None:
        """If idle, add missing users and make a random access change. Schedule the next call."""
        if self.is_dead:
            return
        world = self._world
        rules = self._world.history.access.now
        missing = [name for name in (STEADY, *TEAMS) if not rules.passwords_of(name)]
        if self.is_idle:
            for name in missing:
                path = "/" if name == STEADY else world.random.choice(PATHS)
                self._change(UserAction.ADD, name, write=path)
            self._draw(rules)
        mean_us = (world.plan.faults.access if rules.zxid else 20) * MS
        world.timeline.after(int(world.random.expovariate(1 / mean_us)), self._work)

    def _draw(self, rules) -> None:
        rng = self._world.random
        name = rng.choice(TEAMS)
        revocable = sorted(g for g in rules.grants if g[0] != STEADY)
        match rng.randrange(10 if rules.mode == "closed" else 20):
            case 0:
                self._change(UserAction.REMOVE, self._starve() or name)
            case 1:
                self._change(UserAction.ADD_PASSWORD, name)
            case 2:
                self._change(UserAction.ADD_PASSWORD, name)
                self._change(UserAction.DROP_OLD_PASSWORDS, name)
            case 3 | 4 | 5 if revocable:
                grantee, path, _right = rng.choice(revocable)
                self._change(UserAction.REVOKE, grantee, **{rng.choice((READ, WRITE)): path})
            case 6 | 7 | 8:
                grant = {rng.choice((READ, WRITE, WRITE)): rng.choice(PATHS)}
                self._change(UserAction.GRANT, rng.choice((*TEAMS, "anyone")), **grant)
            case _:
                wanted = ReconfigRequest(f"access={rng.choice(MODES)}", None, None, -1)
                self._send(OpCode.RECONFIG, wanted)

    def _starve(self) -> str:
        """Make a client's replica lag for over two session timeouts, while the client only pings.

        Return the client's user name, or "" if no client is suitable.
        """
        world = self._world
        spared = (None, world.leader, self.replica)
        victims = [it for it in world.clients if it.team in TEAMS and it.replica not in spared]
        if not victims:
            return ""
        world.counts["fault starved replica"] += 1
        victim = world.random.choice(victims)
        victim.rests_until = world.timeline.now + (2 * victim.timeout_ms + 1000) * MS
        world.network.starved_until[victim.replica] = victim.rests_until
        return victim.team

    def _change(self, action: UserAction, name: str, **paths: str) -> None:
        self._serial += 1
        serial = self._serial * (action in (UserAction.ADD, UserAction.ADD_PASSWORD))
        self._world.trace("asks to", action.name, name, paths)
        self._send(OpCode.CHANGE_USER, change_of(action, name, serial, **paths))
