"""How ACLs decide which past versions of a znode a user may read."""

import pytest

from coord.base.wire.errors import NoAuth
from coord.server.backups.replay import WantedState
from tests.history.own_folders import ANN, own

pytestmark = pytest.mark.short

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
def test_restricting_an_acl_hides_earlier_versions_even_after_the_znode_is_deleted(
    own, script, is_bounded
):
    zxid = own.run(SECRET)
    until = WantedState(zxid=zxid if is_bounded else None)
    own.run(script)
    assert "secret" not in own.values("/app", (), WantedState(), until)
    assert own.history("/app", (), WantedState(), until).closed_zxid >= 0
    assert "secret" in own.values("/app", ANN, WantedState(), until)


def test_an_unreadable_parent_does_not_hide_the_history_of_a_child_queried_directly(own):
    own.run(f"{SECRET}; setacl /app/dir {CLOSE}")
    assert own.values("/app/dir/db", ()) == {"secret"}
    with pytest.raises(NoAuth):
        own.history("/app/dir", ())


def test_history_stays_readable_if_the_znode_was_readable_when_it_was_deleted(own):
    own.run(f"{SECRET}; setacl /app/dir/db {CLOSE}; setacl /app/dir/db :31")
    own.run("delete /app/dir/db; delete /app/dir")
    assert own.values("/app", ()) == {"secret"}


@pytest.mark.parametrize("later", ["whoami", "set /app x"], ids=["paused", "resumed"])
def test_the_current_acl_hides_old_versions_even_if_the_acl_change_was_not_recorded(own, later):
    own.run(SECRET)
    own.miss(f"setacl /app/dir/db {CLOSE}")
    own.run(later)
    assert ("secret" in own.values("/app", ()), "secret" in own.values("/app", ANN)) == (
        False,
        True,
    )


@pytest.mark.parametrize("later", ["whoami", "set /app x", "create /app/dir/db new"])
def test_only_the_super_user_sees_the_history_of_a_znode_whose_delete_was_not_recorded(own, later):
    own.run(SECRET)
    own.miss("delete /app/dir/db")
    own.run(later)
    assert ("secret" in own.values("/app", ANN), "secret" in own.values("/app")) == (False, True)
