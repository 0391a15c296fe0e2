"""Drives a consensus `Node` alone, without state machine or clients.

A node does no I/O: it returns *effects*, the disk writes and messages that it wants.
"""

from abc import ABC, abstractmethod
from collections.abc import Iterator

from coord.core.consensus.effects import Effects, Persist
from coord.core.consensus.messages import Message
from coord.core.consensus.node import Node


class NodeDriver(ABC):
    """Carries out a node's writes and sends. A subclass says how long they take."""

    def __init__(self) -> None:
        self.waiting: list[tuple[int, int, Message]] = []
        """Messages that wait for a write: the write's number, the receiver, the message."""

    @abstractmethod
    def _write(self, persist: Persist) -> None:
        """Begin a write; call `send_held` when it is durable."""

    @abstractmethod
    def _send(self, peer: int, message: Message) -> None:
        """Put a message on its way."""

    def perform(self, node: Node) -> Iterator[Effects]:
        """Do what the node asks for until it asks for nothing; yield each batch of effects."""
        while effects := node.take_effects():
            for persist in effects.persist:
                self._write(persist)
            for peer, message in effects.send:
                self._send(peer, message)
            for late in effects.send_when_stored:
                if late not in self.waiting:
                    self.waiting.append(late)
            yield effects

    def send_held(self, number: int) -> None:
        """Send the messages that waited for the writes up to `number`."""
        while self.waiting and self.waiting[0][0] <= number:
            _, peer, message = self.waiting.pop(0)
            self._send(peer, message)
