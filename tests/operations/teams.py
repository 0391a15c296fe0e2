"""A `MachineShell` script that creates two users with grants, and a znode private to one."""

TEAMS = (
    "user add shop pw w:/teams/shop r:/common; user add blog pw w:/teams/blog w:/common;"
    " auth digest shop:pw; 2: auth digest blog:pw; 2: create /teams/blog/secret hidden;"
    " 2: create /common/app v"
)
"""A setup script: connection 1 logs in as shop, 2 as blog, and 3 does not log in."""
SECRET = "/teams/blog/secret"
