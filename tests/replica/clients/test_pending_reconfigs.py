"""When a client gets the reply to its reconfig, and when it is disconnected instead."""

from coord.base.wire.errors import ConnectionLoss
from coord.base.wire.opcodes import OpCode
from coord.base.wire.requests import ReconfigRequest
from coord.core.replica.clients.connections import InFlightRequest
from coord.core.replica.clients.pending_reconfigs import PendingChanges
from coord.core.replica.messages import ChangeReply, ChangeRequest
from tests.replica.ensemble import superuser

FOURTH = "server.4=p4:1:1001:participant;c4:1"


def test_a_client_that_reads_the_configuration_at_its_event_sees_the_new_one(ensemble):
    """A client that rereads /zookeeper/config at the watch event sees its own reconfig's result.

    Curator's EnsembleTracker reads in this way, on the connection that sent the reconfig.
    """
    client = superuser(ensemble, ensemble.followers[0])
    client.get("/zookeeper/config", watch=True)
    client.replies()
    reconfig = client.send(OpCode.RECONFIG, ReconfigRequest(FOURTH, None, None, -1))
    ensemble.until(lambda: bool(client.connection.outbox))
    ensemble.run(20)
    assert client.xids() == [-1]
    again = client.get("/zookeeper/config", watch=True)
    ensemble.until(lambda: bool(client.connection.outbox))
    told = [(xid, b"server.4=" in body) for xid, _error, body in client.replies()]
    assert told == [(reconfig, True), (again, True)]
    ensemble.run(20)
    assert client.connection.paused  # the caller's next read must not race with the tracker's
    ensemble.run(100)
    assert not client.connection.paused


def test_a_client_is_cut_whose_change_was_sent_or_answered_when_the_leader_is_lost(served):
    changes, clients = PendingChanges(), [served.attached() for _ in range(3)]
    for client in clients:
        changes.add(InFlightRequest(client.connection, 1, OpCode.RECONFIG, 0, 0), b"")
    assert changes.are_new
    sent, answered, handed_back = changes.take()
    changes.replied(ChangeReply(answered.token, 9, 0, b""))
    changes.replied(ChangeReply(handed_back.token, 0, ConnectionLoss.code, b""))
    assert (changes.passed(8), changes.are_new) == ([], False)
    changes.lose()
    assert [client.is_cut for client in clients] == [True, True, False]
    changes.replied(ChangeReply(sent.token, 0, ConnectionLoss.code, b""))  # too late for a retry
    changes.ask_again()
    assert (changes.passed(9), changes.are_new, len(changes.take())) == ([], True, 1)


def test_a_client_is_cut_whose_change_was_on_a_link_that_is_replaced(ensemble):
    """A follower disconnects a client if the peer link that forwarded its reconfig is replaced.

    The request may have been lost. This must hold even if the new link and the leader's next
    message arrive in one round of the loop, so that the follower never lacks a leader.
    """
    leader, follower = ensemble.leader, ensemble.followers[0]
    client = superuser(ensemble, follower)
    ensemble[leader].replica._receivers[ChangeRequest] = lambda _peer, _message: None
    client.send(OpCode.RECONFIG, ReconfigRequest(FOURTH, None, None, -1))
    ensemble.run(10)
    assert ensemble.network.dial_too(follower, leader)
    links = ensemble[follower].replica.links.ready
    inbox = []
    ensemble[follower].input = lambda handler, *arguments: inbox.append((handler, arguments))
    before = links[leader]
    ensemble.run(300)
    assert not client.is_cut
    ensemble[follower].round(inbox)
    assert links[leader] is not before
    assert client.is_cut


def test_an_answered_change_waits_until_its_configuration_is_applied(client):
    changes, request = PendingChanges(), InFlightRequest(client.connection, 1, OpCode.ALTER, 0, 0)
    changes.add(request, b"")
    reply = ChangeReply(changes.take()[0].token, 5, 0, b"")
    changes.replied(reply)
    assert [changes.passed(index) for index in (4, 5, 6)] == [[], [(request, reply)], []]


def test_the_reply_to_a_reconfig_is_not_kept_for_a_client_that_has_left(served, client):
    request = InFlightRequest(client.connection, 1, OpCode.RECONFIG, 0, 0)
    served.clients.closed(client.connection)
    served.clients.change_answered(request, 0, b"")
    assert served.clients.pending_changes.due(10_000) == []
