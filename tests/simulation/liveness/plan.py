"""Draws the ensemble and the faults of a liveness run from its seed.

The run checks that client programs can still write, that living lock holders keep their locks, and
that the locks of killed holders pass on. Replicas have coord's default timeouts.

45 seeds of each hundred have a fault that `docs/operating/sites.md` says coord survives:

- The sites are zones, regions or continents (`DELAYS_MS`). The network between two sites, a *line*,
  carries 50 to 1,000 Mbit/s before the fault, and loses up to 1% of its packets.
- One `Fault` begins at a random time, and never ends.
- Before or during the fault, one replica is restarted gracefully, if the others can serve every
  client meanwhile. If the fault throttles a line (`Fault.NARROW_LINE`), the run instead restarts
  replicas or changes the members while the line is slow. With `Fault.ONE_SERVER`, the restart is
  the only fault: it hits the one replica that some programs know.

The other seeds are of three kinds. The first that matches applies:

- Seeds 50 to 59 and 90 to 99 of each hundred stall disks. All the usual clients run.
- In the LOSSY_SEEDS of each hundred, the leader's links lose many packets. TCP can then stall for
  any time, so the manual promises nothing to lock holders. No holder is killed, and no replica is
  restarted. Most of these seeds give the holders the default session timeout anyway, the rest
  LOSSY_SESSION_S.
- Seeds with an odd tens digit have a recurring fault, which may stop all writes, or no fault
  (`Fault.NONE`). Their only clients are a writer, the holders that the run kills, and the client
  that waits for those holders' locks.

Except in the PINNED seeds, `_combined` may add other quorums, observers and users to any fault.
The module `limits` lists the combinations of faults that are left out.
"""

import random
from enum import Enum

import attrs

from coord.core.consensus.settings import Limits
from coord.server.config import Config
from tests.simulation.liveness.limits import Limit
from tests.simulation.plan import Faults, Plan

DELAYS_MS = {
    "zones": {"AB": 1, "AC": 1, "BC": 1},
    "regions": {"AB": 20, "AC": 40, "BC": 50},
    "continents": {"AB": 40, "AC": 110, "BC": 85},
}
"""The one-way delay between each two sites, for each kind of distance."""
LOSS_MAX = 0.01
LARGE_BYTES = 900_000
LARGE_EVERY_S = 10
STALL_S = 7
STALL_EVERY_S = 20
SLOW_LINKS_MS = 100
"""The extra delay of every packet to or from a machine whose links are slow."""
LOSSY_SEEDS = (7, 9, 47, 67, 69)
LEADER_LOSS = 0.15
LOSSY_SESSION_S = 40
LOSSY_LEADER_BOUND_S = 180
SILENT_SERVER_BOUND_S = 10
"""The longest that a write may take if its server falls silent. The client leaves after 6.7 s."""
WATCH_BOUND_S = 20
"""The longest that a client of a replica that lags may wait for an event, or for a write."""
ANY_TWO_SITES = "hierarchical [1,2] [3,4] [5] groups=2 members=1"
QUORUMS = {
    "simple L=4 R=2": "AABBC",
    "grid [[1,2,3],[4,5,6]]": "AABBCC",  # each column spans two sites
    "simple L=3 R=3 F=4": "AABBC",
    "simple L=2 R=2 F=3": "ABC",
}
"""The additional quorum systems that a seed may draw, each with the sites of its voters."""
COMBINATIONS = ("L=4 R=2", "a grid", "the fast path", "observers", "users", "lossy leader at 10 s")
PINNED = frozenset({*range(100), 108, 194, 327, 815, 500068})
"""Seeds that get no added combination, because tests and known bugs rely on their exact runs."""
_DEFAULTS = attrs.fields(Config)


class Fault(Enum):
    LARGE_WRITES = "large writes on lossy lines"
    """A program writes LARGE_BYTES every LARGE_EVERY_S, while the lines lose LOSS_MAX."""
    SITES_CUT = "cut between sites"
    """Sites A and B lose their line, in one direction or both. Both still reach C."""
    PAIR_CUT = "cut between two replicas"
    """The leader and one follower lose their link, in one direction or both."""
    DEATH = "death"
    """A replica's process is killed or hangs, or its machine falls silent."""
    STALLS = "stalls"
    """A replica hangs for STALL_S in every STALL_EVERY_S."""
    SLOW_LINKS = "slow links"
    """Every packet to or from the leader's machine is delayed by SLOW_LINKS_MS."""
    ONE_SERVER = "programs with one server"
    """Some programs know only the address of one replica, which the run restarts gracefully."""
    NARROW_LINE = "narrow line"
    """A line of the leader's site loses bandwidth in a burst of writes, so replicas lag far."""
    FOLLOWER_STALLS = "a follower keeps stalling"
    LEADER_STALLS = "the leader keeps stalling"
    BREAKING_LINK = "a link keeps breaking"
    CRASH_LOOP = "crash loop"
    LONG_PACKETS = "long packets vanish"
    """One follower's links to the other replicas have a wrong MTU."""
    NONE = "none"
    STALLED_DISKS = "stalled disks"
    LOSSY_LEADER = "lossy leader"
    """The leader's links to the other replicas lose LEADER_LOSS, in one direction or both."""


FAULTS = (*list(Fault)[:7], Fault.LARGE_WRITES, Fault.NARROW_LINE, Fault.SITES_CUT)
RECURRING_FAULTS = (
    *(Fault.FOLLOWER_STALLS, Fault.LEADER_STALLS, Fault.LONG_PACKETS) * 2,
    *(Fault.FOLLOWER_STALLS, Fault.BREAKING_LINK, Fault.CRASH_LOOP, Fault.NONE),
)
"""A seed's last digit picks a fault from this list if its tens digit is odd, else from FAULTS.

The seeds with stalled disks or a lossy leader ignore that choice.
"""
STALLED = ("a follower's", "the leader's", "a quorum's", "all", "all")
RELINK_S = 2
"""Two replicas whose link has broken reconnect and commit again within this many seconds."""
DURATIONS_MS = {
    Fault.LARGE_WRITES: 22_000,
    Fault.STALLS: 50_000,
    Fault.SLOW_LINKS: 45_000,
    Fault.ONE_SERVER: 0,
}
"""The least time that a run continues after each of these faults begins. The default is 14 s.

Recurring faults, narrow lines, stalled disks and a lossy leader have their own durations.
"""


@attrs.frozen(kw_only=True)
class Burst:
    narrow_mbit: float
    seconds: int
    """The size of the burst of writes, as the time that the throttled line needs to carry it."""
    value_bytes: int
    writers: int
    changes_members: bool
    """Whether the operator changes the members meanwhile, instead of restarting replicas."""


@attrs.frozen(kw_only=True)
class Recurrence:
    lasts_s: float
    """How long the replica stalls, or is down."""
    every_s: float
    is_one_down: bool
    """Whether another replica is down all the time."""


@attrs.frozen(kw_only=True)
class DiskStall:
    disks: str
    """Whose disks stall: "a follower's", "the leader's", "a quorum's" or "all"."""
    lasts_s: float
    """How long each disk stalls: up to three session timeouts of the living holders."""
    stagger_s: float
    """Each disk stalls up to this long after the one before."""
    times: int
    pause_s: float
    busy_holders: int = 0
    """The number of holders that also take many short locks.

    All are in site A, so that two are likely to share the write queue of one replica.
    """

    @property
    def stops_writes(self) -> bool:
        return self.disks in ("a quorum's", "all")


@attrs.frozen(kw_only=True)
class LivenessPlan(Plan):
    fault: Fault
    distance: str
    """How far apart the sites are: "zones", "regions" or "continents" (see `DELAYS_MS`)."""
    mbit: int
    loss: float
    has_tls: bool
    crowd: int
    """The number of extra connections at a replica that is stopped. They slow its shutdown."""
    timeout_s: int
    """The session timeout of the holders that die, and the time to live of their reservation."""
    holder_sites: str = "AB"
    """The site of each group of lock holders that the run does not kill, one letter for each."""
    prove: str | None = None
    """How lock holders confirm their session, "ping" or "sync"; None is the client's default.

    Some faults override this.
    """
    narrowing: Burst | None = None
    recurrence: Recurrence | None = None
    disk_stall: DiskStall | None = None
    meets: Limit | None = None
    """The one known limit of coord that this run provokes on purpose; None if it avoids all."""
    has_users: bool = False
    """Whether the ensemble enforces grants, and each client program logs in."""
    session_s: int | None = None
    """The session timeout of the programs that the run does not kill; None is the default."""

    @property
    def combinations(self) -> list[str]:
        """The names in COMBINATIONS of the features that this plan has."""
        drawn = (
            "L=4 R=2" in self.quorums,
            self.quorums.startswith("grid"),
            self.is_fast,
            self.observers > 0,
            self.has_users,
            self.fault is Fault.LOSSY_LEADER and self.session_s is None,
        )
        return [name for name, is_drawn in zip(COMBINATIONS, drawn, strict=True) if is_drawn]

    @property
    def passing_s(self) -> float:
        """The basic limit on how long a dead holder keeps its lock under a fault (invariant 95).

        `DyingHolders` adds to it for some faults, and decides from when it counts.
        """
        return 3 * self.timeout_s + 2 * self.tick_ms / 1000

    @property
    def bound_s(self) -> float:
        """The longest that a small write may take, unless its program's own connection is cut."""
        if self.recurrence is not None:
            return self.recurrence.lasts_s + RELINK_S
        if self.fault is Fault.LARGE_WRITES:
            return 15
        if self.fault is Fault.LOSSY_LEADER:
            return LOSSY_SESSION_S
        if self.fault is Fault.NARROW_LINE:
            return WATCH_BOUND_S
        if self.fault in (Fault.DEATH, Fault.STALLS):
            return SILENT_SERVER_BOUND_S
        usual_s = 7 if self.distance == "continents" else 5
        if (stall := self.disk_stall) is not None and stall.stops_writes:
            return usual_s + stall.lasts_s + len(self.replicas) * stall.stagger_s
        return usual_s


def draw_liveness_plan(seed: int, meets: Limit | None = None) -> LivenessPlan:
    plan = _plain_plan(seed, meets)
    return plan if seed in PINNED else _combined(plan)


def _combined(plan: LivenessPlan) -> LivenessPlan:
    """Randomly vary the plan's quorums, observers, users and session timeout."""
    rng = random.Random(f"combinations {plan.seed}")
    if rng.random() < 0.6:
        (quorums,) = rng.choices(list(QUORUMS), weights=(4, 3, 3, 1))
        sites = QUORUMS[quorums]
        plan = attrs.evolve(plan, quorums=quorums, sites=sites, voters=len(sites))
    if plan.fault is Fault.LOSSY_LEADER:
        plan = _with_a_successor(plan)
    observers = rng.choice(("A", "B", "AB")) if rng.random() < 0.3 else ""
    return attrs.evolve(
        plan,
        observers=len(observers),
        sites=plan.sites + observers,
        has_users=rng.random() < 0.35,
        session_s=None if rng.random() < 0.8 else plan.session_s,
    )


def _plain_plan(seed: int, meets: Limit | None) -> LivenessPlan:
    rng = random.Random(f"liveness {seed}")
    faults = FAULTS + RECURRING_FAULTS
    fault = faults[seed % len(faults)]
    sites = rng.choice(("AABBC", "AABBC", "ABC"))
    is_large = fault is Fault.LARGE_WRITES
    plan = LivenessPlan(
        seed=seed,
        voters=len(sites),
        observers=0,
        quorums=rng.choice(("majority", ANY_TWO_SITES)) if len(sites) == 5 else "majority",
        heartbeat_ms=_DEFAULTS.heartbeat_ms.default,
        election_ms=_DEFAULTS.election_ms.default,
        tick_ms=_DEFAULTS.tick_ms.default,
        limits=Limits(),
        clients=0,
        burst=0,
        think_us=0,
        operations=0,
        faulty_ms=DURATIONS_MS.get(fault, 14_000),
        flush_every=100,
        log_kept=1000,
        faults=Faults(disk_us=rng.choice((500, 2000))),
        sleeps=True,
        sites=sites,
        leader_sites=rng.choice(("", "AB", "BA")),
        fault=fault,
        distance="regions" if is_large else rng.choice(("zones", *2 * ("regions", "continents"))),
        mbit=rng.choice((50, 200, 1000)),
        loss=LOSS_MAX if is_large else rng.choice((0.0, LOSS_MAX / 10, LOSS_MAX)),
        has_tls=rng.random() < 0.75,
        crowd=rng.choice((0, 150, 900, 900)),
        timeout_s=round(4 * 10 ** random.Random(f"timeout {seed}").random()),  # 4 to 40
        holder_sites=10 * "C" if meets is Limit.FAR_HOLDER else "AB",
        meets=meets,
    )
    if seed % 100 // 10 in (5, 9):
        return _with_disk_stall(plan, rng)
    if seed % 100 in LOSSY_SEEDS:
        return _with_lossy_leader(plan, rng)
    if fault in RECURRING_FAULTS:
        return _with_recurrence(plan, rng)
    if fault is Fault.NARROW_LINE:
        return _with_narrow_line(plan, rng)
    if fault is Fault.SITES_CUT and plan.distance == "continents":
        return _without_loss(plan, unless=Limit.LOSS_BESIDE_A_FAR_CUT)
    return plan


def _without_loss(plan: LivenessPlan, *, unless: Limit) -> LivenessPlan:
    return attrs.evolve(plan, loss=LOSS_MAX if plan.meets is unless else 0.0)


def _with_narrow_line(plan: LivenessPlan, rng: random.Random) -> LivenessPlan:
    burst = Burst(
        narrow_mbit=rng.choice((1, 2, 4)),
        seconds=rng.choice((8, 25, 40)),
        value_bytes=rng.choice((30_000, 200_000, LARGE_BYTES)),
        writers=rng.choice((1, 3, 8)),
        changes_members=rng.random() < 0.5,
    )
    plan = attrs.evolve(plan, narrowing=burst)
    return _without_loss(plan, unless=Limit.LOSS_BESIDE_A_NARROW_LINE)


def _with_lossy_leader(plan: LivenessPlan, rng: random.Random) -> LivenessPlan:
    return attrs.evolve(
        _with_a_successor(plan),
        fault=Fault.LOSSY_LEADER,
        session_s=LOSSY_SESSION_S,
        distance=rng.choice(("zones", "regions")),
        loss=rng.choice((0.0, LOSS_MAX / 10)),
    )


def _with_a_successor(plan: LivenessPlan) -> LivenessPlan:
    if plan.voters > 3 or plan.meets is Limit.LOSSY_LEADER_ALONE_IN_ITS_SITE:
        return plan
    return attrs.evolve(plan, leader_sites="")


def _with_disk_stall(plan: LivenessPlan, rng: random.Random) -> LivenessPlan:
    stall = DiskStall(
        disks=STALLED[plan.seed % len(STALLED)],
        lasts_s=rng.choice((1.5, 5, 8, 8, 15, 30)),
        stagger_s=rng.choice((0, 0, 0.2, 3)),
        times=rng.choice((1, 1, 3)),
        pause_s=rng.choice((2, 6)),
        busy_holders=rng.choice((0, 3)),
    )
    if stall.stops_writes and plan.seed in PINNED:
        plan = attrs.evolve(plan, loss=0.0)
    return attrs.evolve(plan, fault=Fault.STALLED_DISKS, disk_stall=stall)


def _with_recurrence(plan: LivenessPlan, rng: random.Random) -> LivenessPlan:
    lasts_s = rng.choice((0.7, 1.1, 1.5, 1.5, 2.2, 3, 7))
    every_s = lasts_s * rng.choice((2, 5, 5, 5, 7))
    is_one_down = rng.random() < 0.6
    if rng.random() < 0.5:  # of three replicas with one down, every write needs the faulty one
        plan = attrs.evolve(plan, voters=3, sites="ABC", quorums="majority")
    match plan.fault:
        case Fault.BREAKING_LINK:
            lasts_s = 0
        case Fault.CRASH_LOOP if is_one_down:
            every_s *= (lasts_s + RELINK_S) / lasts_s
        case Fault.LONG_PACKETS:  # a TLS handshake has long packets, so with TLS no link would open
            plan = attrs.evolve(plan, has_tls=rng.random() < 0.2)
        case Fault.NONE:
            plan = attrs.evolve(plan, distance="zones", loss=0.0, leader_sites="")
            is_one_down = False
    recurrence = Recurrence(lasts_s=lasts_s, every_s=every_s, is_one_down=is_one_down)
    return attrs.evolve(plan, recurrence=recurrence, flush_every=rng.choice((1, 100)))
