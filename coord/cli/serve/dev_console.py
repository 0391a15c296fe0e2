"""Offers the console of `coord dev` at a port that another `coord dev` may take away.

Scripts start ensembles on ports such as 2181 and 3181. The second is the first one's console port,
and a console that nobody has asked for must not keep an ensemble from starting.

1. The replica serves such a console at a port that the system picks. `coord dev` relays the
   console's usual port to it.
2. Each `coord dev` *claims* the ports that it needs before it tries them: it binds the UDP ports of
   the same numbers for as long as it runs.
3. A relay does not take a claimed port, and closes its port as soon as that is claimed.
"""

import selectors
import socket
import sys
import threading
import time
from contextlib import ExitStack, suppress
from typing import Final

from coord.base.wire.address import Address

POLL_S: Final = 0.1
RELAYED_MAX: Final = 64
"""More connections than the replica accepts."""


def _socket(place: Address, kind: int) -> socket.socket:
    return socket.socket(socket.AF_INET6 if ":" in place.host else socket.AF_INET, kind)


def spare_address(host: str) -> Address:
    """Return an address with a free port that the system has picked."""
    with _socket(Address(host, 0), socket.SOCK_STREAM) as probe:
        probe.bind((host, 0))
        return Address(host, probe.getsockname()[1])


def claim(place: Address, until: ExitStack) -> None:
    """Claim a port (rule 2). If that fails, the port may still be free for TCP."""
    for _ in range(2):  # a relay may be testing the claim just now
        with suppress(OSError):
            until.enter_context(_socket(place, socket.SOCK_DGRAM)).bind((place.host, place.port))
            return
        time.sleep(0.01)


def is_claimed(place: Address) -> bool:
    """Whether a `coord dev` has claimed a port."""
    try:
        with _socket(place, socket.SOCK_DGRAM) as probe:
            probe.bind((place.host, place.port))
    except OSError:
        return True
    return False


def relay(place: Address, console: Address) -> Address:
    """Relay `place` to the console in background threads. Return the address to show."""
    with suppress(OSError):
        if not is_claimed(place):
            family = socket.AF_INET6 if ":" in place.host else socket.AF_INET
            listener = socket.create_server((place.host, place.port), family=family)
            threading.Thread(target=_accept, args=(listener, place, console), daemon=True).start()
            return place
    return console


def _accept(listener: socket.socket, place: Address, console: Address) -> None:
    room = threading.Semaphore(RELAYED_MAX)
    with listener:
        listener.settimeout(POLL_S)
        while not is_claimed(place):
            with suppress(OSError):  # a timeout, or a browser that has left already
                browser = listener.accept()[0]
                if room.acquire(blocking=False):
                    arguments = browser, console, room
                    threading.Thread(target=_copy, args=arguments, daemon=True).start()
                else:
                    browser.close()
    with suppress(OSError):
        moved = f"The console has moved to http://{console}/console"
        print(f"{moved}: another program needs port {place.port}.", file=sys.stderr, flush=True)


def _copy(browser: socket.socket, console: Address, room: threading.Semaphore) -> None:
    """Pass bytes both ways until the replica closes, as it does with an idle connection."""
    with ExitStack() as stack, suppress(OSError), browser:
        stack.callback(room.release)
        replica = stack.enter_context(socket.create_connection((console.host, console.port)))
        selector = stack.enter_context(selectors.DefaultSelector())
        selector.register(browser, selectors.EVENT_READ, (browser, replica))
        selector.register(replica, selectors.EVENT_READ, (replica, browser))
        while replica in selector.get_map():
            for key, _events in selector.select():
                source, target = key.data
                if data := source.recv(1 << 16):
                    target.sendall(data)
                else:
                    selector.unregister(source)
                    target.shutdown(socket.SHUT_WR)
