"""Even without an audit log, a replica logs who has changed users, grants or access settings."""

from struct import pack

import pytest

from coord.base import jute
from coord.base.wire import requests as r
from coord.base.wire.numbers import OpCode, UserAction
from tests.replica.administering import ADD, alter, answer_as_leader, become_super

AUTHOR = "access change: digest:ops at 10.0.0.1:999"


@pytest.mark.parametrize(
    ("action", "reads", "said"),
    [
        (UserAction.GRANT, "/c", "granted shop the right to read /c"),
        (UserAction.REVOKE, "/a", "revoked from shop the right to read /a"),
        (UserAction.ADD_PASSWORD, "", "added a password for shop"),
        (UserAction.DROP_OLD_PASSWORDS, "", "dropped the old passwords of shop"),
        (UserAction.REMOVE, "", "removed the user shop and its grants"),
    ],
)
def test_each_change_of_a_user_names_its_author(served, client, action, reads, said):
    become_super(client)
    client.send(OpCode.CHANGE_USER, ADD)
    client.send(OpCode.CHANGE_USER, r.ChangeUserRequest(action, "shop", ADD.hashed, reads, ""))
    served.commit()
    assert served.access_lines == [
        f"{AUTHOR} added the user shop with the right to write /shop and the right to read /a, /b",
        f"{AUTHOR} {said}",
    ]


def test_a_user_change_with_null_path_lists_is_logged_if_it_is_applied(served, client):
    become_super(client)
    body = jute.encode(r.ChangeUserRequest(UserAction.ADD, "shop", ADD.hashed, "", ""))
    client.send_frame(pack(">ii", 1, OpCode.CHANGE_USER) + body[:-8] + pack(">ii", -1, -1))
    served.commit()
    assert len(served.access_lines) == len(served.machine.access.passwords)


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("access=open", ["set access to open"]),
        ("super_digest=", ["removed the super password"]),
        ("super_digest=a:HASH,access=warn", ["set access to warn", "changed the super password"]),
        ("ttl=true", []),
    ],
)
def test_an_access_setting_change_is_logged_even_if_its_author_disconnects_before_the_reply(
    served, client, text, said
):
    become_super(client)
    alter(client, text)
    client.connection.caller.identities = ()
    client.connection.abort()
    answer_as_leader(served)
    assert served.access_lines == [f"{AUTHOR} {each}" for each in said]


def test_an_access_change_in_flight_when_the_leader_is_lost_is_logged_as_uncertain(served, client):
    become_super(client)
    alter(client, "access=open")
    served.clients.pending_changes.take()
    served.clients.lose_changes()
    (line,) = served.access_lines
    assert line.startswith(f"{AUTHOR} may have set access to open.")


def test_refused_changes_and_dry_runs_are_not_logged(served, client):
    alter(client, "access=open")
    client.send(OpCode.CHANGE_USER, ADD)
    become_super(client)
    client.send(OpCode.CHANGE_USER, r.ChangeUserRequest(UserAction.REMOVE, "shop", b"", "", ""))
    served.commit()
    alter(client, "access=open", is_trial=True)
    answer_as_leader(served)
    alter(client, "super_digest=")
    answer_as_leader(served, "the super user cannot be removed")
    assert served.access_lines == []
