"""Helpers to reconfigure an in-memory ensemble, and an ensemble with replicas of coord 0.1."""

from coord import jute
from coord.replica.messages import Hello
from coord.wire.opcodes import OpCode
from coord.wire.requests import AlterReply, AlterRequest, ReconfigRequest
from tests.replica.ensemble import ServedEnsemble


def asked(ensemble, client, request, opcode=OpCode.RECONFIG):
    """Send a request, run the ensemble for 300 ms, and return the reply's error code and body."""
    client.send(opcode, request)
    ensemble.run(300)
    ((_xid, error, body),) = client.replies()
    return error, body


def alter(ensemble, client, wanted=None, *, is_trial=False):
    request = AlterRequest(ReconfigRequest(wanted, None, None, -1), is_trial)
    error, body = asked(ensemble, client, request, OpCode.ALTER)
    assert error == 0
    return jute.decode_all(AlterReply, body)


# ---------------------------------------------------------------------------- while releases differ
OLDER = 1


def founded_by_the_first_release(quorums="majority", *, older=(OLDER,)):
    """Return an ensemble founded by coord 0.1, which the replicas in `older` seem to run still.

    Their Hello messages are cut off before the format level, which 0.1 does not send.
    """
    ensemble = ServedEnsemble(3, quorums, founded_with={"format_level": 1})
    carry = ensemble.network.carry

    def carry_from_older(end):
        if end.process.id in older:
            end.queue = [frame[:-5] if frame[0] == Hello.TAG else frame for frame in end.queue]
        carry(end)

    ensemble.network.carry = carry_from_older
    ensemble.run(3000)
    assert ensemble.leader != OLDER or len(older) > 1
    return ensemble
