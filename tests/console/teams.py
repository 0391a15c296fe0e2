"""An in-memory replica and its console, with two users who have grants to separate subtrees."""

from base64 import b64decode

from coord.base import jute
from coord.base.wire.numbers import OpCode, UserAction
from coord.base.wire.requests import ChangeUserReply, ChangeUserRequest
from coord.core.state.passwords import SALT_BYTES, proof_of, salted
from tests.console.queues import WRITER, QueueStage
from tests.console.visitors import Visitor
from tests.replica.ensemble import superuser

SUPER = "super:secret"


def user_change(action, login, reads="", writes=""):
    """Return the request that changes a user; `login` is a name, or name:password."""
    name, has_password, _ = login.partition(":")
    hashed = salted(proof_of(login.encode()), bytes(SALT_BYTES)) if has_password else b""
    return ChangeUserRequest(action, name, hashed, reads, writes)


class TwoTeams(QueueStage):
    """The users "shop" and "bank" each have a subtree with a held lock. Both may read /common."""

    def __init__(self, mode="closed"):
        super().__init__()
        self.replica = self.ensemble[1].replica
        self.client = superuser(self.ensemble, 1)
        for team in ("shop", "bank"):
            self.change(UserAction.ADD, f"{team}:pw", "/common", f"/teams/{team}")
            self.create(f"/teams/{team}/lock", team.encode())
            self.join(WRITER, f"/teams/{team}/lock")
        self.set_mode(mode)

    def set_mode(self, mode):
        self.replica.machine.access.set_mode(mode)

    def change(self, *arguments, **paths):
        self.client.replies()
        self.client.send(OpCode.CHANGE_USER, user_change(*arguments, **paths))
        self.ensemble.run(20)
        assert self.client.replies()[0][1:] == (0, jute.encode(ChangeUserReply("")))

    def signed_in(self, login):
        """Verify a login's password, as the admin server does, and return a visitor who uses it."""
        self.replica.clients.logins.identities_of(login.encode(), "10.0.0.9", self.replica.machine)
        return Visitor(self.visitor.console, f"digest {login}".encode())


def children(visitor, path):
    return [each["name"] for each in visitor.told("znode", path=path)["children"]]


def data(visitor, path):
    return b64decode(visitor.told("znode", path=path)["data"])
