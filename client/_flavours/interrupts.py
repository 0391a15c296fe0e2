"""Lets a thread that waits in compiled code be interrupted. This module must not be compiled."""


def notice_interrupts() -> None:
    """Run pending signal handlers, and raise an exception that another thread has set for this one.

    Python does both whenever it enters an interpreted function, and never in compiled code.
    """
