"""The plan of a run, drawn from its seed: the ensemble, the clients, and the rates of faults."""

import random
from collections.abc import Sequence

import attrs

from coord.core.consensus.settings import Limits
from coord.core.operations.slices import BUDGET, Budget
from coord.core.quorums import Counting, QuorumError, parse

SMALL = Limits(
    message=1500, in_flight=4000, tail=2500, uncommitted=20_000, history=6000, apply=4000
)
"""Size limits for messages and buffers of consensus, so small that a short run reaches them."""

TINY = Budget(session=2, entry=1, counted=2)
"""A work limit so small that deleting a session's ephemeral znodes often takes several entries."""

TIMEOUT_TICKS = (2, 2, 3, 5)
"""The session timeouts that simulated clients ask for, in ticks."""
CONGESTION_TICKS_MAX = 20

SIZES = (1, 2, 3, 3, 3, 4, 4, 5, 5, 5, 6, 7)
"""The numbers of voters to draw from. Common sizes are listed several times."""


def _simple(rng: random.Random, voters: Sequence[int]) -> str:
    count = len(voters)
    replication = rng.randint(1, count)
    return f"simple L={rng.randint(count - replication + 1, count)} R={replication}"


def _weighted(rng: random.Random, voters: Sequence[int]) -> str:
    weights = [rng.randint(1, 3) for _ in voters]
    share = rng.randint(1, sum(weights))
    return " ".join(
        ["weighted", *(f"{n}={w}" for n, w in zip(voters, weights, strict=True)), f"R={share}"]
    )


def _groups(voters: Sequence[int], size: int) -> str:
    groups = [list(voters[first : first + size]) for first in range(0, len(voters), size)]
    return str(groups).replace(" ", "")


def _hierarchical(_rng: random.Random, voters: Sequence[int]) -> str:
    groups = _groups(voters, 2 if len(voters) % 2 == 0 else len(voters))
    return f"hierarchical {groups[1:-1].replace('],[', '] [')}"


def _grid(_rng: random.Random, voters: Sequence[int]) -> str:
    return f"grid {_groups(voters, max(1, len(voters) // 2))}"


def _explicit(_rng: random.Random, voters: Sequence[int]) -> str:
    half = len(voters) // 2
    sides = (voters[:half], voters[half:])
    return "replication=" + "*".join(f"({'+'.join(map(str, side))})" for side in sides)


KINDS = ("majority", _simple, _simple, "majority even", _weighted, _hierarchical, _grid, _explicit)
"""The quorum systems to draw from, as text or as a function that returns the text.

If one does not fit the number of voters, another is drawn.
"""


def draw_quorums(rng: random.Random, voters: Sequence[int]) -> str:
    while True:
        kind = rng.choice(KINDS)
        text = kind if isinstance(kind, str) else kind(rng, voters)
        try:
            parse(text, voters)
        except QuorumError:
            continue
        return text


def with_fast(rng: random.Random, text: str, voters: Sequence[int]) -> str:
    """Usually add a fast quorum to the quorum system `text`, if its kind can have one.

    A fast quorum is a set of voters that can commit without the leader, as in Fast Paxos.
    """
    system = parse(text, voters)
    if rng.random() < 0.3 or len(voters) < 2:
        return text
    if isinstance(system, Counting):
        count = len(voters)
        election = system.election
        least = count - (election + 1) // 2 + 1
        fast = rng.choice((least, least, rng.randint(least, count)))
        return f"simple L={election} R={system.replication} F={fast}"
    return f"{text} fast={'*'.join(map(str, voters))}" if text.startswith("replication") else text


@attrs.frozen
class Faults:
    """The rates of a run's faults.

    A float is a probability, and an int without a unit in its name is the mean interval in ms
    between two such faults. 0 means never.
    """

    loss: float = 0.0
    """Share of the messages of consensus, forwarded writes and syncs that are lost."""
    duplicates: float = 0.0
    """Share of the messages of consensus, forwarded writes and syncs that arrive again later."""
    stragglers: float = 0.0
    """Share of the messages of consensus, forwarded writes and syncs that later ones overtake."""
    delay_us: int = 500
    """Mean delay of a message."""
    disk_us: int = 500
    """Mean time of a durable write."""
    crash_in_effects: float = 0.0
    """Chance of a crash between any two effects of a replica, such as sends and disk writes."""
    cut_in_flush: float = 0.0
    """Chance of a power cut during each flush of a real file."""
    crash: int = 0
    bounce: int = 0
    cut: int = 0
    clog: int = 0
    unlink: int = 0
    mutiny: int = 0
    pause: int = 0
    slow_disk: int = 0
    full_disk: int = 0
    wipe: int = 0
    rot: int = 0
    resign: int = 0
    wall_jump: int = 0
    client_cut: int = 0
    client_death: int = 0
    change: int = 0
    """Mean milliseconds between changes of members, disks or quorums; 0 for none.

    Half as often, a replica also restarts at another address.
    """
    second_link: int = 0
    """Mean milliseconds until a replica dials a peer to which it has a link already; 0: never."""
    access: int = 0
    """Mean milliseconds between changes of a user, password, grant or access mode; 0 for none."""
    slow_links: int = 0
    """Mean milliseconds until the present leader's links become the slow ones; 0 for never."""
    lossy_leader: int = 0
    """Mean milliseconds until packet loss moves to the present leader's links; 0 for no loss."""
    congestion: int = 0
    """Mean milliseconds between congestions, in which heartbeats pass but entries do not.

    Forwarded writes and snapshots wait too. 0 means never.
    """
    blackout: int = 0
    """Mean milliseconds until a replica is paused and cut off while its clients stay; 0: never."""
    late_expiry: float = 0.0
    """Chance that a leader is deposed just as it expires a session of a cut-off replica."""


@attrs.frozen
class Plan:
    seed: int
    voters: int
    observers: int
    quorums: str
    heartbeat_ms: int
    election_ms: int
    tick_ms: int
    limits: Limits
    clients: int
    burst: int
    """A client's limit on random requests at once. It may add a lock, unlock or closeSession."""
    think_us: int
    """Mean pause between a client's bursts."""
    operations: int
    """How many answered requests a `protocol` run waits for, up to a time limit, under faults."""
    faulty_ms: int
    """How long the faults last. A `protocol` run may let them last up to three times as long."""
    flush_every: int
    """Entries applied between two flushes of a tree."""
    log_kept: int
    """How many applied entries a log keeps when it is trimmed, for replicas that lag."""
    faults: Faults
    has_local_sessions: bool = False
    """Whether a new session is known only to its replica, until it creates an ephemeral znode."""
    writes_at_once: int = 1
    """The most log writes that may be under way at once."""
    memtable_bytes_max: int = 0
    """Above this many unflushed bytes of the tree, log writes wait for a running checkpoint.

    0 stands for a size that no run reaches.
    """
    checkpoints_in_slices: bool = False
    """Whether each turn of a replica's loop does only the smallest step of a real checkpoint.

    Otherwise it does a whole transaction of the checkpoint.
    """
    budget: Budget = BUDGET
    busy_ms: int = 10
    """The time limit for applying entries in one turn (*round*) of a replica's loop.

    No simulated time passes in a round, so only 0 has an effect: a round then applies one entry.
    """
    deletions_kept: int = 0
    sleeps: bool = False
    """Whether a host sleeps until its replica is due, like the real loop, or wakes every tick."""
    has_feeds: bool = False
    """Whether replicas spread watch events over several turns of their loop.

    A real replica does that only for many watchers.
    """
    has_files: bool = False
    """Whether replicas run the real storage on simulated devices, not a model of it."""
    sites: str = ""
    """The site of each replica as one letter, in the order of their ids, such as "AAB"."""
    leader_sites: str = ""
    placement_second_ms: int = 1000
    syncs: int = 0
    """How many syncs clients send for about a hundred other requests; 0: the usual few."""

    @property
    def is_fast(self) -> bool:
        """Whether `quorums` has a fast quorum, so that voters may commit without the leader."""
        return "F=" in self.quorums or "fast=" in self.quorums

    @property
    def replicas(self) -> range:
        """The ids of all replicas; the observers come last."""
        return range(1, self.voters + self.observers + 1)


def sometimes(rng: random.Random, share: float, *means_ms: int) -> int:
    """Return one of `means_ms` with the probability `share`, and otherwise 0, which means never."""
    return rng.choice(means_ms) if rng.random() < share else 0


def draw_faults(rng: random.Random) -> Faults:
    """Draw the fault rates of a run. Each kind of fault is absent from many runs."""
    return Faults(
        loss=rng.choice((0.0, 0.0, 0.01, 0.05, 0.2)),
        duplicates=rng.choice((0.0, 0.05, 0.3)),
        stragglers=rng.choice((0.0, 0.0, 0.02, 0.1)),
        delay_us=rng.choice((200, 500, 1500, 5000)),
        disk_us=rng.choice((100, 500, 2000, 6000)),
        crash_in_effects=rng.choice((0.0, 0.0, 0.0003, 0.001, 0.004)),
        crash=sometimes(rng, 0.5, 400, 1000, 2500),
        bounce=sometimes(rng, 0.4, 500, 1500),
        cut=sometimes(rng, 0.5, 400, 1000, 2000),
        clog=sometimes(rng, 0.4, 300, 1000),
        unlink=sometimes(rng, 0.4, 200, 800),
        mutiny=sometimes(rng, 0.4, 150, 500, 1500),
        pause=sometimes(rng, 0.4, 300, 1000),
        slow_disk=sometimes(rng, 0.3, 500, 1500),
        full_disk=sometimes(rng, 0.2, 800, 2000),
        wipe=sometimes(rng, 0.3, 600, 1500),
        rot=sometimes(rng, 0.3, 500, 1500),
        resign=sometimes(rng, 0.3, 600, 1500),
        wall_jump=sometimes(rng, 0.3, 500, 1500),
        client_cut=sometimes(rng, 0.6, 150, 600),
        client_death=sometimes(rng, 0.4, 800, 2000),
    )


DISRUPTIONS = ("crash", "bounce", "cut", "clog", "unlink", "second_link", "mutiny", "pause")


def with_placement(plan: Plan) -> Plan:
    """For a third of the seeds, give replicas sites, and speed up automatic leader transfers.

    The leadership may then move to a preferred site, or away from a replica with slow links.
    """
    rng = random.Random(f"placement {plan.seed}")
    if rng.random() > 1 / 3:
        return plan
    faults = plan.faults
    # Make faults rarer, because a leader seldom hands over while the ensemble is unstable.
    if not plan.has_files and plan.seed % 2:
        rarer = {name: 5 * getattr(faults, name) for name in DISRUPTIONS}
        crashes = faults.crash_in_effects / 5
        faults = attrs.evolve(faults, loss=faults.loss / 5, crash_in_effects=crashes, **rarer)
    return attrs.evolve(
        plan,
        sites="".join(rng.choice("ABC") for _ in plan.replicas),
        leader_sites=rng.choice(("", "A", "AB", "CB")),
        placement_second_ms=rng.choice((3, 10)),
        faults=attrs.evolve(faults, slow_links=sometimes(rng, 0.8, 400, 800)),
    )


def with_disk_waits(plan: Plan) -> Plan:
    """Draw the limit on the tree's unflushed bytes, and whether checkpoints go in small steps.

    In many seeds, log writes then have to wait for a checkpoint.
    """
    rng = random.Random(f"disk waits {plan.seed}")
    return attrs.evolve(
        plan,
        memtable_bytes_max=rng.choice((0, 0, 400, 2000)),
        checkpoints_in_slices=rng.random() < 0.7,
    )


def draw_plan(seed: int, *, may_be_fast: bool = True, may_place: bool = True) -> Plan:
    """Draw the configuration and fault rates of a run from its seed.

    `may_be_fast` allows quorums that commit without the leader. `may_place` allows sites and slow
    links, which make the leadership move by itself.
    """
    rng = random.Random(f"plan {seed}")
    # These features have their own generators, so that they do not change a seed's other draws.
    changing, linking, local, writing = (
        random.Random(f"{what} {seed}") for what in ("changes", "links", "local sessions", "writes")
    )
    slicing = random.Random(f"slices {seed}")
    voters = rng.choice(SIZES)
    observers = int(rng.random() < 0.15)
    quorums = draw_quorums(rng, range(1, voters + 1))
    if may_be_fast:
        quorums = with_fast(random.Random(f"fast {seed}"), quorums, range(1, voters + 1))
    plan = Plan(
        seed=seed,
        voters=voters,
        observers=observers,
        quorums=quorums,
        heartbeat_ms=rng.choice((40, 50)),
        election_ms=rng.choice((200, 300, 400)),
        tick_ms=rng.choice((300, 400, 600)),
        limits=rng.choice((SMALL, SMALL, Limits())),
        clients=rng.randint(3, 8),
        burst=rng.choice((1, 6, 16, 32)),
        think_us=rng.choice((4_000, 4_000, 12_000, 40_000, 120_000)),
        operations=rng.choice((250, 350, 500)),
        faulty_ms=rng.choice((1500, 2500, 4000)),
        flush_every=rng.choice((3, 20, 100)),
        log_kept=rng.choice((0, 5, 50)),
        faults=attrs.evolve(
            draw_faults(rng),
            change=sometimes(changing, 0.4, 150, 400, 1000),
            second_link=sometimes(linking, 0.3, 20, 100, 500),
            access=sometimes(random.Random(f"access {seed}"), 0.35, 60, 150, 400),
        ),
        has_local_sessions=local.random() < 0.2,
        writes_at_once=writing.choice((1, 1, 4)),
        budget=slicing.choice((TINY, TINY, BUDGET)),
        busy_ms=slicing.choice((0, 10)),
        sleeps=slicing.choice((True, True, False)),
        has_feeds=slicing.choice((True, False)),
    )
    plan = with_disk_waits(plan)
    return with_placement(plan) if may_place else plan


def with_congestion(plan: Plan) -> Plan:
    """Add congestion for a third of the seeds, and let their faults last at least 10 ticks.

    On a congested link, entries, forwarded writes and snapshots wait while heartbeats pass. A plan
    with a single replica stays as it is.
    """
    if plan.seed % 9 not in (3, 6, 8) or len(plan.replicas) == 1:
        return plan
    rng = random.Random(f"congestion {plan.seed}")
    faults = attrs.evolve(
        plan.faults,
        congestion=rng.choice((2, 5)) * plan.tick_ms,
        blackout=sometimes(rng, 0.5, 8 * plan.tick_ms),
    )
    return attrs.evolve(plan, faults=faults, faulty_ms=max(plan.faulty_ms, 10 * plan.tick_ms))


def idle_crowd_plan(seed: int) -> Plan:
    """Return a plan with congestion and many clients that live by pings and often reconnect.

    Other faults are rare, so that a lagging replica keeps its clients for several timeouts.
    """
    rng = random.Random(f"idle crowd {seed}")
    plan = draw_plan(seed, may_place=False)
    voters = rng.choice((3, 3, 4, 5))
    quorums = "majority"
    if rng.random() < 0.3:
        quorums = with_fast(rng, quorums, range(1, voters + 1))
    faults = Faults(
        congestion=rng.choice((400, 800)),
        blackout=sometimes(rng, 0.5, 2500),
        late_expiry=rng.choice((0.0, 1.0)),
        client_cut=rng.choice((150, 400)),
        client_death=sometimes(rng, 0.4, 2000),
        pause=sometimes(rng, 0.3, 3000),
        cut=sometimes(rng, 0.3, 3000),
        unlink=sometimes(rng, 0.3, 2000),
        resign=sometimes(rng, 0.4, 4000),
    )
    return attrs.evolve(
        plan,
        voters=voters,
        quorums=quorums,
        heartbeat_ms=50,
        tick_ms=300,
        clients=40,
        burst=1,
        think_us=10_000_000,
        operations=0,
        faulty_ms=10_000,
        sleeps=True,
        faults=faults,
    )


def lossy_leader_plan(seed: int) -> Plan:
    """Return a plan in which each leader's links soon lose packets.

    Other faults are rare, because it takes about 10 s under one leader to measure the links.
    """
    plan = draw_plan(seed, may_place=False)
    names = (*DISRUPTIONS, "resign", "wipe", "rot", "change", "full_disk", "slow_disk")
    rarer = {name: 40 * getattr(plan.faults, name) for name in names}
    faults = attrs.evolve(
        plan.faults, lossy_leader=1000, loss=plan.faults.loss / 5, crash_in_effects=0.0, **rarer
    )
    return attrs.evolve(
        plan,
        faults=faults,
        operations=0,
        faulty_ms=25_000,
        think_us=600_000,
        burst=1,
        placement_second_ms=10,
    )


def draw_protocol_plan(seed: int) -> Plan:
    """Return the settings of a seed's `protocol` run, which has simulated clients and disks.

    In two seeds of 25, the leader's links lose packets. Of the others, every sixth has many nearly
    idle clients.
    """
    if seed % 25 in (12, 13):
        return lossy_leader_plan(seed)
    return idle_crowd_plan(seed) if seed % 6 == 5 else with_congestion(draw_plan(seed))


def access_only_plan(seed: int) -> Plan:
    """Return a plan with nearly idle clients, frequent access changes and no other faults.

    In most of its runs, a client that has lost its access pings a replica that has not applied that
    change yet. That is rare with a drawn plan.
    """
    return attrs.evolve(
        draw_plan(seed, may_be_fast=False, may_place=False),
        voters=3,
        observers=0,
        quorums="majority",
        tick_ms=400,
        clients=5,
        think_us=400_000,
        operations=100,
        faulty_ms=5000,
        faults=Faults(access=60),
    )
