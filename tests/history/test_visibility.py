"""Who sees which version."""

import pytest

from coord.backups.replay import WantedState
from coord.wire.errors import NoAuth
from tests.history.own_folders import ANN, own

__all__ = ["own"]

CLOSE = "sasl:ann:31"
SECRET = 'create /app ""; create /app/dir ""; create /app/dir/db secret'


@pytest.mark.parametrize(
    "script",
    [
        f"setacl /app/dir/db {CLOSE}",
        f"setacl /app/dir/db {CLOSE}; delete /app/dir/db",
        f"setacl /app/dir/db {CLOSE}; delete /app/dir/db; create /app/dir/db new",
        f"setacl /app/dir {CLOSE}",
        f"setacl /app/dir {CLOSE}; delete /app/dir/db; delete /app/dir",
        f'setacl /app/dir {CLOSE}; delete /app/dir/db; delete /app/dir; create /app/dir ""',
    ],
)
@pytest.mark.parametrize("is_bounded", [False, True])
def test_what_was_closed_last_stays_closed(own, script, is_bounded):
    zxid = own.run(SECRET)
    until = WantedState(zxid=zxid if is_bounded else None)
    own.run(script)
    assert "secret" not in own.values("/app", (), WantedState(), until)
    assert own.history("/app", (), WantedState(), until).closed_zxid >= 0
    assert "secret" in own.values("/app", ANN, WantedState(), until)


def test_a_folder_that_cannot_be_listed_does_not_hide_a_znode_that_is_named(own):
    own.run(f"{SECRET}; setacl /app/dir {CLOSE}")
    assert own.values("/app/dir/db", ()) == {"secret"}
    with pytest.raises(NoAuth):
        own.history("/app/dir", ())


def test_what_was_open_at_its_delete_stays_open(own):
    own.run(f"{SECRET}; setacl /app/dir/db {CLOSE}; setacl /app/dir/db :31")
    own.run("delete /app/dir/db; delete /app/dir")
    assert own.values("/app", ()) == {"secret"}


@pytest.mark.parametrize("later", ["whoami", "set /app x"], ids=["paused", "resumed"])
def test_the_live_acl_counts_although_the_history_has_missed_it(own, later):
    own.run(SECRET)
    own.miss(f"setacl /app/dir/db {CLOSE}")
    own.run(later)
    assert ("secret" in own.values("/app", ()), "secret" in own.values("/app", ANN)) == (
        False,
        True,
    )


@pytest.mark.parametrize("later", ["whoami", "set /app x", "create /app/dir/db new"])
def test_only_the_super_user_sees_a_znode_that_was_deleted_in_a_gap(own, later):
    own.run(SECRET)
    own.miss("delete /app/dir/db")
    own.run(later)
    assert ("secret" in own.values("/app", ANN), "secret" in own.values("/app")) == (False, True)
