"""The log lines and counters for requests that lack a grant."""

import pytest

from coord.core.operations import refusals
from tests.operations.shell import MachineShell
from tests.operations.teams import SECRET, TEAMS


def after(script, replica=1):
    shell = MachineShell()
    shell.server.machine.refusals.replica = replica
    shell.run(f"{TEAMS}; {script}")
    return shell.server.machine.refusals


@pytest.mark.parametrize(
    ("request_", "line"),
    [
        (
            "create /teams/new/a",
            "refused shop at 127.0.0.1: it has no grant to write /teams/new/a. To allow that, run"
            " `coord user grant shop --write /teams/new`",
        ),
        (
            "3: get /solr/a$b",
            "refused a client at 127.0.0.1 that has not logged in: it has no grant to read"
            " /solr/a$b. Give that client a login, as with COORD_AUTH=digest:USER:PASSWORD",
        ),
        (
            "3: auth digest eve:pw; 3: get /a$b\a",
            "refused a client at 127.0.0.1 whose login 'eve' matches no user's password: it has no"
            " grant to read /a$b\\x07. Correct that client's login: its user name or password is"
            " wrong or outdated",
        ),
    ],
)
def test_a_rejected_request_is_logged_with_client_path_and_advice(request_, line):
    counted = after(f"access closed; {request_}")
    assert (counted.refused, [*counted.lines.values()]) == (1, [line])


def test_warn_mode_counts_requests_without_a_grant_by_user_and_subtree():
    counted = after(
        f"access warn; get {SECRET}; ls /teams/blog; set /common/app x; 3: create /solr;"
        " create /teams; exists /teams.coord-readers; create /teams/shop/a"
    )
    assert counted.warned_of == {
        ("shop", "/teams/blog", "read"): 2,
        ("shop", "/common", "write"): 1,
        ("anyone", "/solr", "write"): 1,
    }
    assert (counted.warned, counted.refused, len(counted.lines)) == (4, 0, 3)


def test_a_rejected_write_is_counted_only_by_the_replica_that_proposed_it():
    assert after(f"access closed; set {SECRET} x", replica=2).refused == 0


def test_refusal_counters_and_log_lines_are_bounded_in_number():
    reads = "; ".join(f"get /{number}" for number in range(refusals.KINDS_MAX + 5))
    counted = after(f"access warn; {reads}")
    assert len(counted.warned_of) == len(counted.lines) == refusals.KINDS_MAX == counted.warned - 5
