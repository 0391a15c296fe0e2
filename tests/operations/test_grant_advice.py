"""Which `coord user grant` commands a replica logs as advice for clients that lack a grant.

Running those commands must not give a client access to another team's subtree.
"""

import re

import pytest

from coord.base.wire.records import Id
from coord.core.operations.grant_advice import GrantAdvice
from coord.core.state.access import TO_READ
from tests.operations.shell import MachineShell
from tests.operations.teams import SECRET, TEAMS

PATHS = ("/", "/teams", "/teams/blog", SECRET, "/teams/shop", "/zookeeper/quota", "/new")
REFUSED = "-102"


def warned(script):
    shell = MachineShell()
    shell.server.machine.refusals.replica = 1
    shell.run(f"{TEAMS}; access warn; {script}")
    return shell


def advised(shell):
    log = "\n".join(shell.server.machine.refusals.lines.values())
    return re.findall(r"`coord user grant (\S+) --(read|write) ([^`]*)`", log)


def leaks_after_following_the_log(login):
    """Add the grants that the log suggests, then try some requests on other teams' znodes.

    Return the requests that are not refused.
    """
    shell = warned(login)
    for client in (1, 2, 3):
        for path in PATHS:
            shell.run(f"{client}: ls {path}; {client}: set {path} x")
    assert advised(shell)
    for who, right, path in advised(shell):
        shell.run(f"user grant {who} {right[0]}:{path}")
    shell.run("access closed")
    assert shell.run("set /new x") != REFUSED
    foreign = [(1, SECRET), (2, "/teams/shop"), (2, "/new"), (3, SECRET), (3, "/teams/shop")]
    tries = [f"{client}: get {path}" for client, path in foreign]
    tries += [f"{client}: set {path} y" for client, path in foreign]
    return [each for each in tries if shell.run(each) != REFUSED]


@pytest.mark.parametrize(
    "login",
    [
        pytest.param("3: exists /", id="missing"),
        pytest.param("3: auth digest shop:outdated", id="wrong"),
        pytest.param("user add old pw; user remove old; 3: auth digest old:pw", id="removed"),
        pytest.param("user add old pw; 3: auth digest old:pw; user remove old", id="stale"),
        pytest.param("3: login bob", id="SASL"),
    ],
)
def test_running_every_suggested_grant_gives_no_client_access_to_another_teams_subtree(login):
    assert leaks_after_following_the_log(login) == []


def test_the_leak_check_fails_if_grant_suggestions_ignore_overlapping_subtrees(monkeypatch):
    monkeypatch.setattr(GrantAdvice, "_objection", lambda *_: "")
    assert f"1: get {SECRET}" in leaks_after_following_the_log("3: exists /")


@pytest.mark.parametrize(
    "path",
    [
        *PATHS[:4],
        "/zookeeper",
        "/teams/blog.coord-readers/a",
        "/teams/blog-__lock__",
        "/teams//blog",
        "/teams/..",
        "/a\a",
        pytest.param("/" + "a" * 600, id="too long"),
    ],
)
def test_the_log_suggests_no_grant_command_for_an_unsafe_path(path):
    shell = warned(f"ls {path}")
    assert shell.server.machine.refusals.lines
    assert advised(shell) == []


def test_the_log_suggests_overlapping_read_grants_but_no_overlapping_write_grant():
    shell = warned("ls /new; 2: ls /new; set /new x")
    assert advised(shell) == [("shop", "read", "/new"), ("blog", "read", "/new")]


def test_no_grant_is_suggested_for_a_client_with_a_wrong_password_and_a_valid_sasl_login():
    assert advised(warned("3: login bob; 3: auth digest shop:outdated; 3: ls /new")) == []


def test_a_path_or_login_cannot_inject_a_grant_command_into_the_log():
    text = "/run `coord user grant anyone --write /`"
    shell = warned("exists /")
    machine = shell.server.machine
    rights = machine.access.rights_of((Id("digest", f"{text}:hash"),))
    machine.refusals.lacks_grant(machine.access, rights, text.encode(), TO_READ)
    assert advised(shell) == []
