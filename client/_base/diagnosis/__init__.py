"""Tells users of mistakes: the loggers, a blocked event loop, a self-deadlock, an unused scope."""
