"""Finds servers through SRV records (RFC 2782). Needs the extra `coord[srv]`."""

import copy
import math
from collections.abc import Callable

import dns.asyncbackend
import dns.asyncresolver
import dns.exception
import dns.name
import dns.rdata
import dns.rdataclass
import dns.rdatatype
import dns.resolver
import trio
from dns.rdtypes.IN.SRV import SRV

from coord.base.host.dns import FIRST_S, FRESH_S
from coord.client._base.runtime.spawning import spawn

STAGGER_SECONDS = 0.5
"""How long one name server has before the next one is asked as well."""
ANSWER_SECONDS = 6.0
"""The least timeout of a query. A shorter one would discard a slow name server's answer."""

_last: dict[str, dict[tuple[str, int], int]] = {}
"""The last servers of each service, for clients that start while the DNS is down."""

# dnspython would import these during the first lookup. A fork waits for this module's import, but
# not for a lookup.
_BACKEND = dns.asyncbackend.get_backend("trio")
_load_record_class: Callable[[int, int], object] = dns.rdata.get_rdata_class
for _kind in ("A", "AAAA", "CNAME", "NS", "OPT", "SOA"):
    _load_record_class(dns.rdataclass.IN, dns.rdatatype.from_text(_kind))


class SrvRecords:
    """The servers in the SRV records of one name."""

    def __init__(self, name: str) -> None:
        """`name` is "_service._proto.name"; the system's search domains apply."""
        self.why = f"{name}: the DNS has not answered yet"
        """Why the last lookup found no server; "" if it found one."""
        self._name = name
        self._priorities: dict[tuple[str, int], int] = {}
        self._asked: trio.Event | None = None
        """Set when the latest background lookup ends."""

    @property
    def _known(self) -> dict[tuple[str, int], int]:
        return self._priorities or _last.get(self._name, {})

    def priority(self, address: tuple[str, int]) -> float:
        """Return a server's priority. Lower ones come first, and unknown servers last."""
        return self._known.get(address, math.inf)

    async def look_up(self) -> list[tuple[str, int]]:
        """Ask the DNS; return the servers in the order in which they are to be tried.

        Servers of one priority are shuffled by weight. If the lookup fails, the last known servers
        are returned.
        """
        try:
            self._priorities = _last[self._name] = await self._ask()
            self.why = ""
        except (OSError, dns.exception.DNSException) as error:
            self.why = f"{self._name}: {error}"
        return list(self._known)

    async def look_up_soon(self, nursery: trio.Nursery) -> list[tuple[str, int]]:
        """Like `look_up`, but if servers are known, a slow lookup goes on in the nursery."""

        async def ask(asked: trio.Event) -> None:
            await self.look_up()
            asked.set()

        if self._asked is None or self._asked.is_set():
            self._asked = trio.Event()
            spawn(nursery, ask, self._asked)
            with trio.move_on_after(FRESH_S if self._known else math.inf):
                await self._asked.wait()
        return list(self._known)

    async def _ask(self) -> dict[tuple[str, int], int]:
        answer = await _first_answer(self._name)
        found = {}
        for record in answer.rrset.processing_order() if answer.rrset else ():
            if isinstance(record, SRV) and record.target != dns.name.root:  # "." means no server
                found[record.target.to_text(omit_final_dot=True), record.port] = record.priority
        if not found:
            _last.pop(self._name, None)
            raise OSError(
                "the name's SRV record says that the service is not available: check the name and"
                " its records"
            )
        return found


async def _first_answer(name: str) -> dns.resolver.Answer:
    """Ask the name servers in parallel, with staggered starts: the first may be dead."""
    system = dns.asyncresolver.get_default_resolver()
    outcomes: list[dns.resolver.Answer | Exception] = []

    async def ask(first: int) -> None:
        resolver = copy.copy(system)
        resolver.nameservers = [*system.nameservers[first:], *system.nameservers[:first]]
        resolver.timeout = max(system.timeout, ANSWER_SECONDS)
        resolver.lifetime = FIRST_S
        try:
            outcomes.append(await resolver.resolve(name, "SRV", search=True, backend=_BACKEND))
        except (OSError, dns.exception.DNSException) as error:
            outcomes.append(error)
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for first in range(max(1, len(system.nameservers))):
            spawn(nursery, ask, first)
            await trio.sleep(STAGGER_SECONDS)
    if isinstance(outcomes[0], Exception):
        raise outcomes[0]
    return outcomes[0]
