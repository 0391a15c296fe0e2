"""An in-memory ensemble with one user and its grants, for tests of access control."""

from coord.base.wire import requests as r
from coord.base.wire.numbers import OpCode
from coord.core.state.sessions import BARRED
from tests.operations.shell import user_change
from tests.replica.ensemble import ServedEnsemble, WakingClient, superuser

TIMEOUT_MS = 4000


class Company:
    """An ensemble whose user shop may write /shop and read /common."""

    def __init__(self, mode="closed"):
        self.ensemble = ServedEnsemble.led(3)
        self.follower, self.other = self.ensemble.followers
        self.change("add shop pw w:/shop r:/common")
        self.set_access(mode)

    def as_super(self, opcode, request):
        client = superuser(self.ensemble, self.other)
        client.send(opcode, request)
        self.ensemble.until(lambda: bool(client.connection.outbox))
        [(_xid, error, body)] = client.replies()
        assert not error
        return body

    def change(self, text):
        assert self.as_super(OpCode.CHANGE_USER, user_change(*text.split())) == bytes(4)

    def set_access(self, mode):
        wanted = r.ReconfigRequest(f"access={mode}", None, None, -1)
        assert self.as_super(OpCode.ALTER, r.AlterRequest(wanted, False)).startswith(bytes(4))

    def client(self, login="shop:pw", holds=None, shown=(), *, sheds=False):
        client = WakingClient(self.ensemble[self.follower], shown=shown)
        client.connect()
        self.ensemble.run(100)
        client.welcome()
        if sheds:
            client.send(OpCode.AUTH, r.AuthRequest(0, "anonymous", b""), xid=-4)
        if login:
            client.send(OpCode.AUTH, r.AuthRequest(0, "digest", login.encode()), xid=-4)
        if holds:
            client.create(holds, flags=1)
        self.ensemble.run(100)
        assert not any(error for _xid, error, _body in client.replies())
        return client

    def close(self, client):
        client.served.clients.closed(client.connection)

    def run(self, duration_ms, *pinging):
        """Advance time while the clients in `pinging` send pings.

        If the replica has cut the connection of such a client, close it, as the driver does.
        """
        for _ in range(duration_ms // 100):
            for client in pinging:
                if client.is_cut and not client.connection.closed:
                    self.close(client)
                client.send(OpCode.PING, xid=-2)
            self.ensemble.run(100)

    @property
    def machine(self):
        return self.ensemble[self.other].replica.machine

    def is_barred(self, client):
        return self.machine.session(client.session.session_id).attachment == BARRED

    def resumes(self, client):
        again = WakingClient(self.ensemble[self.other])
        again.connect(client.session.session_id, client.session.password)
        self.ensemble.run(100)
        return again if again.welcome().timeout_ms else None
