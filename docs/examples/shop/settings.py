"""The client and the live settings, which all threads of a process share."""

import os
import socket
from dataclasses import dataclass
from datetime import timedelta

from coord import client


@dataclass(frozen=True)
class Settings:
    price: int  # in cents
    ship_every: timedelta
    packing_time: timedelta

    def __post_init__(self) -> None:
        if self.price <= 0:
            raise ValueError("price must be positive")
        if self.ship_every <= timedelta(0):
            raise ValueError("ship_every must be positive")
        if self.packing_time < timedelta(0):
            raise ValueError("packing_time must not be negative")


zk = client.blocking.shared(wait=False)
config = zk.config(
    "/shop/settings",
    Settings,
    lazy=True,
    cache_file="settings.cache",
    name="shop",
    ignore_unknown=True,
)


def label() -> bytes:
    """Name this process for `coord locks`."""
    return f"{socket.gethostname()}:{os.getpid()}".encode()
