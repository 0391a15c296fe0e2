"""The switch is refused unless coord has every znode. The clients then stay where they are."""

import pytest

from coord.client import Acl, Id, Permission
from coord.core.state.passwords import digest_id
from coord.programs.migration.completeness import Completeness
from coord.programs.migration.copy import Copy
from coord.programs.migration.refusals import NotYet
from coord.programs.migration.sessions import open_replacement
from tests.migration.in_memory import sides
from tests.support.super_user import with_super_user

__all__ = ["sides", "with_super_user"]

ONLY_ANN = [Acl(Permission.ALL, Id("digest", digest_id(b"ann:secret")))]


async def test_a_znode_that_coord_has_lost_is_named_before_any_client_is_cut_off(sides):
    await sides.client()
    await sides.target.delete("/a")
    await sides.target.create("/stray")  # so that the count is right
    with pytest.raises(NotYet, match=r"coord lacks /a, which was copied there\. Point your"):
        await sides.switch_over()
    assert sides.relay.connections == 1


async def test_a_znode_that_coord_loses_after_that_look_is_found_by_the_count(sides):
    await sides.switch.prepare()
    await sides.target.delete("/a")
    with pytest.raises(NotYet, match="coord has 1 of the 2 copied znodes"):
        await sides.switch.carry_out()


async def test_a_stray_znode_in_coord_stops_no_switch(sides):
    await sides.target.create("/stray")
    assert (await sides.switch_over()).owners == 0


async def test_a_znode_that_the_login_cannot_read_is_a_refusal(sides):
    await sides.source.create("/a/secret", acl=ONLY_ANN)
    async with sides.old.connect() as stranger:
        copy = Copy(stranger, sides.target, lambda *_: None)
        await copy.scan_all()
        with pytest.raises(NotYet, match="/a cannot be read in full, so COORD_FROM_AUTH"):
            await Completeness(stranger, sides.target, copy).require_copyable()


async def test_an_unreadable_znode_that_fired_no_event_is_found_by_the_count(sides):
    await sides.switch.prepare()
    sides.copy._feed.push = lambda _event: None  # as ZooKeeper 3.9 does for such a znode
    await sides.source.create("/a/secret", acl=ONLY_ANN)
    with pytest.raises(NotYet, match="a new znode cannot be read in full"):
        await sides.switch.carry_out()


async def test_a_znode_that_is_too_long_is_a_refusal(sides):
    sides.copy._unsent["/long"] = "it is too long"
    with pytest.raises(NotYet, match="1 znodes cannot be copied, such as /long"):
        await sides.switch_over()


@pytest.mark.parametrize("is_late", [False, True], ids=["before the scan", "behind it"])
@pytest.mark.parametrize("path", ["/zookeeper/mine", "/zookeeper/config/mine"])
async def test_a_znode_below_the_reserved_one_is_a_refusal_until_it_is_deleted(
    sides, path, is_late
):
    await sides.switch.prepare()
    await sides.source.create(path)
    with pytest.raises(NotYet, match=f"{path} cannot be copied, because it is below /zookeeper"):
        await (sides.switch.carry_out() if is_late else sides.switch.prepare())
    await sides.source.delete(path)
    await sides.switch_over()


async def test_an_owner_that_expires_while_it_moves_does_not_go_on_without_its_lock(
    sides, monkeypatch
):
    async def expire_and_move(target, old):
        await sides.old.expire(old.key.id)
        return await open_replacement(target, old)

    holder = await sides.owner("/lock")
    monkeypatch.setattr("coord.programs.migration.switch.open_replacement", expire_and_move)
    with pytest.raises(NotYet, match="deleted during the switch: try again"):
        await sides.switch_over()
    assert (await sides.client(holder.key)).timeout_s == 0
