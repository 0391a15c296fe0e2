"""Random writes and session events, drawn from a seed, for a replica that records history."""

from coord.core.operations.sessions import Internal, SessionRequest

PATHS = ["/a", "/b", "/a/a", "/a/b", "/b/a", "/a/a/a", "/a/a/b", "/a/n0000000002", "/b/a/c"]
LIMITS = ["countHardLimit=3", "byteHardLimit=9", "count=1"]


def write(chance):
    path = chance.choice(PATHS)
    data = chance.randrange(1000)
    version = chance.choice([-1, -1, -1, 0, 1])
    return chance.choice(
        [
            *[f"create {path} {data}"] * 3,
            *[f"set {path} {data} {version}"] * 3,
            *[f"delete {path} {version}"] * 2,
            f"create:1 {path} {data}",
            f"create:{chance.choice('23')} /a/n {data}",
            f"container {path} {data}",
            f"ttl:5 {path} 3 {data}",
        ]
    )


def command(chance):
    path = chance.choice(PATHS)
    quota = f"/zookeeper/quota{chance.choice(PATHS[:3])}"
    parts = [write(chance), chance.choice([write(chance), f"check {path} {chance.randrange(2)}"])]
    rare = [
        *("reap", "wait 2", "close", "expire 1", "login ann"),
        f"setacl {path} {chance.choice([':31', 'sasl:ann:31,:17'])}",
        f"create {quota}; create {quota}/zookeeper_limits {chance.choice(LIMITS)};"
        f" create {quota}/zookeeper_stats x",
    ]
    return chance.choices(
        [write(chance), "multi " + " + ".join(parts), chance.choice(rare)], [6, 2, 2]
    )[0]


def live_through(night, chance, count):
    shell = night.replica
    server = night.replica.server
    for _ in range(count):
        number = chance.randint(1, 3)
        words = command(chance)
        shell.run(f"{number}: {words}")
        if words in ("close", "expire 1"):
            shell.connections[number] = server.connect()
        if server.machine.ending and chance.random() < 0.3:
            server.internal(Internal.SWEEP, SessionRequest(next(iter(server.machine.ending))))
