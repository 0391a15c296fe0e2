"""Counting the sessions that have logged in with each password of a user."""

from coord.core.operations.login_counts import ADDRESSES_MAX, LoginCounts
from coord.core.state.access_rows import Password
from coord.core.state.passwords import proven_id
from tests.replica.served import Served


def test_login_counts_list_one_address_per_host_up_to_a_limit():
    machine = Served().machine
    machine.access.put_user("shop", (Password(7, b"old"), Password(3, b"adopted again")))
    sessions = machine.session_table
    for port, host in enumerate([0] * 20 + [*range(1, 11)]):
        address = f"10.0.0.{host}:{port}"
        sessions.record(sessions.open(4000), address=address, logins=(proven_id("shop", 7),))
    counts = LoginCounts(machine.access, sessions)
    session_ids = list(sessions.living())
    sessions.end(session_ids[-1])
    counts.add(session_ids)
    old, newest = counts.uses().uses
    assert (old.sessions, newest.sessions) == (29, 0)
    assert old.addresses[:2] == ("10.0.0.0:0", "10.0.0.1:20")
    assert len(old.addresses) == ADDRESSES_MAX
