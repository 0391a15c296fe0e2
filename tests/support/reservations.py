"""Creates reservations (locks with a TTL) that wait in a lock's queue until a test grants them."""

from coord.base.wire.reservations import Stage

HOUR_MS = 3_600_000


async def waiting_reservation(zk, path, name):
    """Queue a reservation (a TTL lock) behind a lock's holder; return its `ReservationKey`."""
    key = await zk._reservations.key(path, name)
    assert await key.reserve(name.encode(), HOUR_MS, HOUR_MS) == Stage.WAITING
    return key


async def first_and_waiting(zk, path, name):
    """Queue a reservation (a TTL lock) that ends up first but not yet granted; return its key."""
    async with zk.lock(path):
        return await waiting_reservation(zk, path, name)


def stay_at_level(monkeypatch, level):
    """Make in-memory ensembles start at the format level `level`, and never raise it.

    The format level is the version of the rules by which replicas apply log entries.
    """
    in_core = "core.replica.peers.reconfiguration", "core.replica.replica"
    for module in ("client.testing.servers", *in_core):
        monkeypatch.setattr(f"coord.{module}.FORMAT_LEVEL", level)
