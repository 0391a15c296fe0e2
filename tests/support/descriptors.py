"""Waits for input. `select.select` refuses descriptors above 1023, which a busy test can reach."""

import selectors
from collections.abc import Sequence
from typing import Any


def readable(files: Sequence[Any], seconds: float | None = None) -> list[Any]:
    """Wait until a file is readable or `seconds` pass; return the readable ones, in their order."""
    with selectors.PollSelector() as selector:
        for file in files:
            selector.register(file, selectors.EVENT_READ)
        ready = [key.fileobj for key, _events in selector.select(seconds)]
    return [file for file in files if file in ready]
