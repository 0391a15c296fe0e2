"""A `MachineShell` script that sets a quota, and the paths of the znodes that store it."""

QUOTA = "/zookeeper/quota/a"
LIMITS, STATS = (f"{QUOTA}/zookeeper_{name}" for name in ("limits", "stats"))


def limited(limits: str, path: str = "/a") -> str:
    """Return a script that creates `path` with data and a child, and sets a quota on it.

    The script creates the same quota znodes as the `setquota` command of zkCli.sh.
    """
    at = f"/zookeeper/quota{path}"
    return (
        f"create {path} top; create {path}/b child; create {at}; "
        f"create {at}/zookeeper_limits {limits}; create {at}/zookeeper_stats count=0,bytes=0"
    )
