"""Helpers to send a super user's requests to one replica, and to fake the leader's reply."""

from coord.base import jute
from coord.base.wire import requests as r
from coord.base.wire.numbers import OpCode, UserAction
from coord.base.wire.records import Id
from coord.core.replica.messages import ChangeReply
from coord.core.state.passwords import SALTED_BYTES
from coord.core.state.permissions import SUPER

ADD = r.ChangeUserRequest(UserAction.ADD, "shop", b"h" * SALTED_BYTES, "/a\n/b", "/shop")


def become_super(client):
    client.connection.caller.identities += (SUPER, Id("digest", "ops:HASH"))
    client.connection.identify()


def alter(client, text, *, is_trial=False):
    client.send(OpCode.ALTER, r.AlterRequest(r.ReconfigRequest(text, None, None, -1), is_trial))


def answer_as_leader(served, refusal=""):
    ensemble = r.EnsembleTold((), "majority", False, True)
    body = jute.encode(r.AlterReply(refusal, False, 1, ensemble, ensemble))
    changes = served.clients.pending_changes
    changes.replied(ChangeReply(changes.take()[0].token, 0, 0, body))
    for request, reply in changes.passed(0):
        served.clients.change_answered(request, reply.error, reply.body)
