"""Tries a hold of the client for threads, beside the clients of other libraries."""

import trio


def is_taken(hold):
    try:
        with hold:
            return False
    except trio.WouldBlock:
        return True
