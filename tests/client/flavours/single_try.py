"""Tries once to take a hold with the client for threads, and says whether it was taken."""

import trio


def is_taken(hold):
    try:
        with hold:
            return False
    except trio.WouldBlock:
        return True
