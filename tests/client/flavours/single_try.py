"""A helper that enters a `wait=False` lock of the client for threads, to see if it is taken."""

import trio


def is_taken(hold):
    try:
        with hold:
            return False
    except trio.WouldBlock:
        return True
