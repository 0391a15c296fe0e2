"""A process that forwards IP packets between TUN devices, each after its delay.

It is a process of its own so that no other thread makes a packet late. It ends when its standard
input is closed.
"""

import json
import os
import sched
import select
import socket
import sys

PACKET_BYTES_MAX = 65536
DESTINATION = slice(16, 20)
"""Where an IPv4 header has the destination address."""

Route = tuple[int, str, int, float]
"""The source's device, the destination's address, its device, and the delay in seconds."""


def forward(routes: list[Route]) -> None:
    """Forward the packets that have a route, and drop the others."""
    table = {
        (source, socket.inet_aton(address)): (target, delay_s)
        for source, address, target, delay_s in routes
    }
    parent = sys.stdin.fileno()
    watched = {parent, *(source for source, _ in table)}
    # The default `delayfunc` calls sleep(0) after each packet, which yields the processor.
    in_flight = sched.scheduler(delayfunc=lambda _: None)
    while True:
        wait_s = in_flight.run(blocking=False)
        # epoll would round the wait up to whole milliseconds.
        readable, _, _ = select.select(watched, [], [], wait_s)
        if parent in readable:
            return
        for source in readable:
            packet = os.read(source, PACKET_BYTES_MAX)
            if route := table.get((source, packet[DESTINATION])):
                target, delay_s = route
                in_flight.enter(delay_s, 0, os.write, (target, packet))


if __name__ == "__main__":
    forward(json.loads(sys.argv[1]))
