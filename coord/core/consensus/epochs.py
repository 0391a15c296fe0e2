"""An epoch is one integer, `number << 16 | replica << 8`, and belongs to that replica.

So two leaders never share an epoch, whatever the quorums. The lowest eight bits are 0, and reserved
for consecutive epochs of one owner.
"""

REPLICA_MAX = 255
"""The largest replica id: it has eight bits in an epoch."""


def make_epoch(number: int, replica: int) -> int:
    """Return the replica's epoch with this number."""
    return number << 16 | replica << 8


def number_of(epoch: int) -> int:
    """Return an epoch's number, which is what the log and `coord status` show."""
    return epoch >> 16


def owner_of(epoch: int) -> int:
    """Return the one replica that may lead in an epoch; 0 for epoch 0."""
    return epoch >> 8 & 0xFF


def epoch_above(seen: int, replica: int) -> int:
    """Return the replica's epoch whose number is one above that of `seen`."""
    return make_epoch((seen >> 16) + 1, replica)
