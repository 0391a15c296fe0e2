"""What the drill and its programs agree on: the addresses, the paths, and who runs where."""

from typing import NamedTuple

REPLICAS = (1, 2, 3)
CLIENTS_HOST = 9
SUBNET = "198.18.0.0/24"
"""From the range that RFC 2544 reserves for benchmarks."""
CLIENT_PORT = 2181
GATEWAY_PORT = 4181
METRICS_PORT = 7000

ROOT = "/shop"
LOCKS = f"{ROOT}/locks"
PERMITS = f"{LOCKS}/permits"
SETTING = f"{ROOT}/setting"
PERMIT_COUNT = 9
"""One for each client that has no shards. The rival therefore gets none."""
FLAVOURS = ("trio", "asyncio", "threads")


def ip_of(host: int) -> str:
    return f"198.18.0.{host}"


def hosts_from(first: int) -> str:
    """Return the addresses of all replicas, beginning with this one."""
    order = sorted(REPLICAS, key=lambda replica: (replica - first) % len(REPLICAS))
    return ",".join(f"{ip_of(replica)}:{CLIENT_PORT}" for replica in order)


class Role(NamedTuple):
    """One client of the application."""

    name: str
    replica: int
    is_busy: bool = False
    is_idle: bool = False
    """Whether it only keeps its holds, and follows the setting."""
    has_shards: bool = False


class Plan(NamedTuple):
    """What a program must know about its row."""

    folder: str
    sick: int
    patience: float
    stops_writes: bool
    has_bulk_writer: bool

    @property
    def healthy(self) -> list[int]:
        return [replica for replica in REPLICAS if replica != self.sick]

    @property
    def session_s(self) -> float:
        return 10 * self.patience

    @property
    def reservation_s(self) -> int:
        return round(15 * self.patience)

    @property
    def lock_timeout_s(self) -> float:
        """While writes stop, callers give up early. Their withdrawals add to the waiting writes."""
        return 1 if self.stops_writes else 10 * self.patience

    def roles(self, flavour: str) -> list[Role]:
        """Return the clients of one flavour."""
        elsewhere = self.healthy[FLAVOURS.index(flavour) % len(self.healthy)]
        return [
            Role(f"{flavour}-busy", self.sick, is_busy=True),
            Role(f"{flavour}-light", self.sick, has_shards=True),
            Role(f"{flavour}-idle", self.sick, is_idle=True),
            Role(f"{flavour}-elsewhere", elsewhere),
        ]
