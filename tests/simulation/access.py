"""An independent model of users, grants and the access mode at every zxid.

The servers evict a session that has lost its access by *barring* it: the session can neither write
nor be resumed, but keeps its ephemeral znodes until it expires. The simulation checks that:

42. A write, and each part of a multi, is authorized by the grants at its position in the log. A
    read, a setWatches and a watch event are authorized by the state that their replica has applied.
43. A client is authenticated by the password that it has sent, unless that password was removed.
44. A barred session cannot reconnect or write, and a replica that has applied the bar answers none
    of its pings. The session expires no earlier than one session timeout after the bar,
    less 1% for the drift of clocks.
45. No session of the user `STEADY` is barred. At the end of a run, no live session has a removed
    password, or an ephemeral znode without a grant.
"""

from bisect import bisect_right
from collections import Counter
from functools import partial

import attrs

from coord.base.wire.numbers import CreateFlag, OpCode, UserAction
from coord.base.wire.records import Id
from coord.base.wire.requests import ChangeUserRequest, CreateRequest
from coord.core.state.passwords import proof_of, salted
from tests.simulation.invariant_table import exercised
from tests.simulation.invariants import require
from tests.simulation.model import (
    NO_AUTH,
    NODE_EXISTS,
    OPEN,
    SEQUENTIAL_FLAGS,
    Model,
    ModelError,
    parent_of,
)

EXIST = "exist"
READ = "read"
WRITE = "write"
STEADY = "ops"
"""A user who may write everywhere, and whose password and grants the simulation never changes."""

Login = tuple[str, int]
"""A user name, and the zxid that set the password with which the client authenticated."""
NOBODY: Login = ("", 0)


def change_of(action: UserAction, name: str, serial: int = 0, **paths: str) -> ChangeUserRequest:
    """Build a request to change a user.

    `serial` numbers the password. It is also the salt, so the model can identify the password.
    """
    hashed = salted(proof_of(credential_of(name, serial)), serial.to_bytes(16)) if serial else b""
    return ChangeUserRequest(action, name, hashed, paths.get(READ, ""), paths.get(WRITE, ""))


def credential_of(name: str, serial: int) -> bytes:
    return f"{name}:password-{serial}".encode()


def logins_among(identities: tuple[Id, ...]) -> list[Login]:
    parts = [each.id.partition(":#") for each in identities if each.scheme == "digest"]
    return [(name, int(zxid)) for name, mark, zxid in parts if mark]


def _is_within(path: str, top: str) -> bool:
    return f"{path}/".startswith(f"{top.rstrip('/')}/")


@attrs.frozen
class Rules:
    """The access mode, passwords and grants that are in force from `zxid` on.

    Grants are enforced only in the mode "closed", not in "open" or "warn".
    """

    zxid: int = 0
    mode: str = "open"
    passwords: frozenset[Login] = frozenset()
    grants: frozenset[tuple[str, str, str]] = frozenset()
    """Each grant as (grantee, path, READ or WRITE)."""

    def passwords_of(self, name: str) -> list[Login]:
        return sorted(each for each in self.passwords if each[0] == name)

    def is_stale(self, login: Login) -> bool:
        return login != NOBODY and login not in self.passwords

    def serves(self, login: Login, path: str, right: str) -> bool:
        if self.is_stale(login) or self.mode != "closed":
            return not self.is_stale(login)
        return any(
            (_is_within(path, top) and (right != WRITE or granted == WRITE))
            or (right == EXIST and _is_within(top, path))
            for grantee, top, granted in self.grants
            if grantee in (login[0], "anyone")
        )


class AccessHistory:
    """The current access rules, and those at every earlier zxid."""

    def __init__(self, model: Model, counts: Counter[str]) -> None:
        self.credentials: dict[Login, bytes] = {}
        """Every password that was ever set."""
        self._model = model
        self._counts = counts
        self._pasts = [Rules()]

    @property
    def now(self) -> Rules:
        return self._pasts[-1]

    def at(self, zxid: int) -> Rules:
        return self._pasts[bisect_right(self._pasts, zxid, key=lambda rules: rules.zxid) - 1]

    def serves(self, login: Login, path: str, right: str, zxid: int, what: str) -> bool:
        """Return whether the rules at `zxid` allow a request or watch event."""
        rules = self.at(zxid)
        is_served = rules.serves(login, path, right)
        if rules.zxid:
            verdict = "served" if is_served else "refused"
            self._counts[f"access: {what} {verdict}"] += rules.mode == "closed"
            self._counts[exercised(42)] += 1
            if is_served != self.now.serves(login, path, right):
                self._counts[f"access: {what} by older rules"] += 1
        return is_served

    def check_login(self, shown: Login, proven: list[Login]) -> None:
        is_right = proven == [shown] or (not proven and shown not in self.now.passwords)
        require(is_right, f"43: the password {shown} has proven {proven}")
        self._counts[exercised(43)] += bool(proven)

    def guard(self, login: Login):
        """Return a function that raises if `login` lacks the grant for a write operation."""
        return partial(self._check_write, login)

    def _check_write(self, login: Login, opcode: OpCode, record) -> None:
        if self.now.is_stale(login):
            self._counts["access: write of a removed password"] += 1
            raise ModelError(NO_AUTH)
        if not hasattr(record, "path"):
            return
        is_create = hasattr(record, "flags")
        # "#" stands for the suffix of a sequential znode, whose value does not affect grants.
        path = record.path + "#" * (is_create and record.flags in SEQUENTIAL_FLAGS)
        right = READ if opcode == OpCode.CHECK else WRITE
        if not self.serves(login, path, right, self._model.zxid, "write"):
            is_there = path in self._model.nodes and self.now.serves(login, path, EXIST)
            raise ModelError(NODE_EXISTS if is_create and is_there else NO_AUTH)

    # ------------------------------------------------------------------------------- changes

    def _put(self, what: str, **changes) -> None:
        self._counts[f"access: {what}"] += 1
        self._pasts.append(attrs.evolve(self.now, zxid=self._model.zxid, **changes))

    def set_mode(self, mode: str) -> None:
        if mode != self.now.mode:
            self._put(mode, mode=mode)

    def change(self, request: ChangeUserRequest) -> bool:
        """Apply a change of a user's account to the model. Return whether it is accepted.

        The request may grant or revoke access to at most one path.
        """
        name = request.name
        action = UserAction(request.action)
        passwords = self.now.passwords
        grants = self.now.grants
        own = self.now.passwords_of(name)
        path, right = (request.reads, READ) if request.reads else (request.writes, WRITE)
        if (action == UserAction.ADD) == bool(own or name == "anyone"):
            return False
        if action in (UserAction.ADD, UserAction.GRANT) and path:
            if not self._ensure(path):
                return False
            grants |= {(name, path, right)}
        if action in (UserAction.ADD, UserAction.ADD_PASSWORD):
            if len(own) == 4:
                return False
            login = name, self._model.zxid
            self.credentials[login] = credential_of(name, int.from_bytes(request.hashed[:16]))
            passwords |= {login}
        elif action == UserAction.DROP_OLD_PASSWORDS:
            passwords -= {*own[:-1]}
        elif action == UserAction.REMOVE:
            passwords = passwords - {*own}
            grants = grants - {g for g in grants if g[0] == name}
        elif action == UserAction.REVOKE:
            grants -= {(name, path, right), (name, path, WRITE)}
            if grants == self.now.grants:
                return False
        self._put(action.name.lower().replace("_", " "), passwords=passwords, grants=grants)
        return True

    def _ensure(self, path: str) -> bool:
        """Create a granted path and its parent if missing. Return False if either is ephemeral."""
        model = self._model
        paths = (parent_of(path), path)
        if any(model.nodes[each].owner for each in paths if each in model.nodes):
            return False
        for each in paths:
            if each not in model.nodes:
                record = CreateRequest(each, b"", OPEN, CreateFlag.PERSISTENT)
                model.apply(OpCode.CREATE, record, 0, frozenset())
            model.nodes[each].is_container = False
        return True
