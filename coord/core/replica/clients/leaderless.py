"""Sends away the clients that wait for a leader which this replica does not have.

Such a client would otherwise wait for its own timeout, while other replicas may serve. Rules:

1. A replica that has had no leader for 2 s closes each connection with a waiting write or sync, and
   each that asks for a session. It does so even if it reaches no peer: its clients may. Most
   elections are over by then, and the new leader gets the waiting writes. With a longer tick or
   election timeout, the limit is one tick or two election timeouts.
2. It does so sooner if its lease has ended, and its peers have said for half an election timeout
   that they hear the leader of one epoch. A single answer proves nothing: in an ordinary election,
   peers may lose the old leader later than this replica, and hear the new one earlier.
3. It closes nothing while it hears a leader that has a quorum, even if that leader is not
   established yet. A leader without a quorum counts as none, also to itself.
4. Idle connections stay until they are overdue, or read-only service (`admission`) ends them.
5. Closing ends no session. The replica closes the whole socket, so it never sees the client's own
   close, which `release_on_crash` would take for a crash.

The question of rule 2 is a pre-vote, which every release answers, and refuses while it hears a
leader that can commit. No real pre-vote has a negative nonce, so consensus ignores the reply.
"""

from collections.abc import Callable
from typing import Final

from coord.core.consensus.epochs import owner_of
from coord.core.consensus.messages import PreVote, PreVoteReply
from coord.core.consensus.node import Node
from coord.core.replica.clients.admission import READ_ONLY_AFTER_MS
from coord.core.replica.clients.leases import NEVER
from coord.core.replica.clients.requests import Clients
from coord.core.replica.driver_interface import ReplicaSettings

QUESTION_NONCE: Final = -1


class Leaderless:
    """One period in which a replica has no established leader."""

    def __init__(
        self,
        settings: ReplicaSettings,
        node: Node,
        clients: Clients,
        tell_peers: Callable[[PreVote], None],
        now_ms: int,
    ) -> None:
        self._settings = settings.node
        self._node = node
        self._tell_peers = tell_peers
        self._clients = clients
        limit_ms = max(READ_ONLY_AFTER_MS, settings.tick_ms, 2 * settings.node.election_ms)
        self._deadline_ms = now_ms + limit_ms
        self._asked_ms = NEVER
        self._peers_epoch = 0
        self._peers_since_ms = now_ms
        """The newest epoch whose leader a peer hears, and when a peer first said so."""

    def hear(self, message: object, now_ms: int) -> None:
        """Take a peer's message, which may answer the question of rule 2."""
        if not isinstance(message, PreVoteReply) or message.nonce != QUESTION_NONCE:
            return
        if message.granted or message.promised < self._peers_epoch or not self._would_ask(now_ms):
            return
        if owner_of(message.promised) == self._settings.id:
            return  # the peer still counts on this replica, which has only just lost its quorum
        if message.promised > self._peers_epoch:
            self._peers_epoch = message.promised
            self._peers_since_ms = now_ms
        elif now_ms - self._peers_since_ms >= self._settings.election_ms // 2:
            self._deadline_ms = now_ms

    def tick(self, now_ms: int) -> None:
        """Ask the peers, or close the connections that wait in vain."""
        if self._node.hears_leader:  # rule 3
            self._peers_epoch = 0
        elif now_ms >= self._deadline_ms:
            self._dismiss()
        elif self._would_ask(now_ms) and now_ms - self._asked_ms >= self._settings.heartbeat_ms:
            self._asked_ms = now_ms
            self._ask_peers()

    def _would_ask(self, now_ms: int) -> bool:
        """Whether the lease has ended. A replica that never had one is still making its links."""
        lease = self._clients.lease
        return lease.echoed_ms != NEVER and not lease.holds(now_ms)

    def _ask_peers(self) -> None:
        node = self._node
        question = PreVote(
            ensemble=node.ensemble,
            disk_id=node.disk[1],
            nonce=QUESTION_NONCE,
            empty=False,
            succeeds=0,
            configuration=node.commit_index,
        )
        self._tell_peers(question)

    def _dismiss(self) -> None:
        clients = self._clients
        for connection in clients.connections:
            waits = bool(connection.queue) or clients.back_pressure.keeps(connection)
            if waits and not connection.cut:
                clients.refusal_log.turn_away(connection)
        for connection, _request in clients.admission.waiting:
            if not (connection.accepts_read_only or connection.cut):
                clients.refusal_log.turn_away(connection)
