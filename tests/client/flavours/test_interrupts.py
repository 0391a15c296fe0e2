"""A signal handler that raises in one thread leaves the clients' thread within reach of all."""

import sys
import threading
from contextlib import suppress

from coord.client import bridge


def test_an_interrupt_after_any_call_into_c_leaves_no_lock_of_trio_held(without_collector):
    def interrupt(_frame, event, _called):
        if event == "c_return" and next(left, None) is None:
            raise KeyboardInterrupt

    thread = bridge.TrioThread.begin()
    for number in range(12):
        left, heard = iter(range(number)), threading.Event()
        with suppress(KeyboardInterrupt):
            sys.setprofile(interrupt)
            thread.soon(int)
            sys.setprofile(None)
        threading.Thread(target=thread.soon, args=(heard.set,), daemon=True).start()
        assert heard.wait(30), f"after call {number}"
