"""Tells users of mistakes: a blocked event loop, a self-deadlock, an unused scope."""
