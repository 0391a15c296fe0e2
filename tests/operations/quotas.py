"""A script that sets a quota, and the znodes in which the quota is kept."""

QUOTA = "/zookeeper/quota/a"
LIMITS, STATS = (f"{QUOTA}/zookeeper_{name}" for name in ("limits", "stats"))


def limited(limits: str, path: str = "/a") -> str:
    """What zkCli.sh does for setquota, with a path that has data and a child."""
    at = f"/zookeeper/quota{path}"
    return (
        f"create {path} top; create {path}/b child; create {at}; "
        f"create {at}/zookeeper_limits {limits}; create {at}/zookeeper_stats count=0,bytes=0"
    )
