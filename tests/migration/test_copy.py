"""`coord migrate` copies the old tree, and carries later changes over before the switch."""

from collections.abc import Sequence
from contextlib import aclosing
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from coord.base.wire.connection import Reply
from coord.base.wire.numbers import EventType, OpCode
from coord.client import Acl, Id, NoAuth, Permission
from coord.client._connection.pipeline import Pending
from coord.client.testing import Ensemble
from coord.core.state.passwords import digest_id
from coord.programs.migration.copy import FEW, PASSES, Copy
from tests.client.support.fake import fake_ensemble
from tests.migration.in_memory import sides
from tests.support.episodes import twice_async
from tests.support.super_user import with_super_user

__all__ = ["sides", "with_super_user"]

READ_ONLY = [Acl(Permission.READ, Id("world", "anyone"))]


class Taking:
    """A fake target ensemble that answers every request with success."""

    async def exchange_all(self, requests: Sequence[Pending]) -> None:
        for each in requests:
            each.settle(Reply(0, 0, 0, b""))


async def test_a_missing_right_to_place_znodes_is_reported_before_any_is_read(
    servers: Ensemble,
) -> None:
    async with servers.connect() as zk:
        with pytest.raises(NoAuth):
            await Copy(zk, zk, lambda _done, _total: None).check_target()


async def test_a_refusal_of_the_target_ends_the_copy(servers):
    async with servers.connect() as zk:
        with pytest.raises(NoAuth):
            await Copy(zk, zk, lambda *_: None).scan_all()


async def test_hidden_children_and_masked_passwords_are_found(servers):
    secret = Acl(Permission.ALL, Id("digest", digest_id(b"a:b")))
    async with servers.connect() as zk:
        await zk.create("/masked", acl=[*READ_ONLY, secret])
        await zk.create("/parent")
        await zk.create("/parent/child", acl=[secret])
        copy = Copy(zk, SimpleNamespace(_requests=Taking()), lambda *_: None)
        await copy.scan_all()
        assert copy.hidden() == ["/masked", "/parent"]


async def test_catching_up_waits_for_a_slow_source(servers: Ensemble) -> None:
    async with servers.connect(1) as source, servers.connect(2, 3) as writer:
        target: Any = SimpleNamespace(_requests=Taking())
        copy = Copy(source, target, lambda _done, _total: None)
        await copy.scan_all()
        async with trio.open_nursery() as nursery:
            for number in range(FEW):
                nursery.start_soon(writer.create, f"/{number}")
        await source.sync()
        servers.pause(1)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(copy.come_close)
            await trio.sleep(2)
            servers.resume(1)
        assert copy.behind == 0
        assert len(copy.znodes) == FEW + 1


async def test_the_last_catch_up_has_a_write_that_its_server_has_yet_to_apply(servers):
    await servers.elected()
    lagging = next(each for each in (1, 2, 3) if each != servers.leader)
    async with servers.connect(lagging) as source, servers.connect(servers.leader) as writer:
        copy = Copy(source, SimpleNamespace(_requests=Taking()), lambda *_: None)
        await copy.scan_all()

        async def catch_up():
            await copy.catch_up()
            assert "/late" in copy.znodes

        servers.pause(lagging)
        await writer.create("/late")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(catch_up)
            await trio.sleep(0.5)
            servers.resume(lagging)


async def test_a_changed_acl_is_copied_if_the_relay_names_it(sides):
    await sides.source.set_acls("/a", READ_ONLY)
    await sides.copy.catch_up(["/a"])
    assert [*(await sides.target.get_acls("/a"))[0]] == READ_ONLY


async def test_an_acl_that_changes_past_the_relay_is_found_by_the_scan(sides):
    await sides.source.set_acls("/a", READ_ONLY)
    await sides.copy.scan_all()
    assert [*(await sides.target.get_acls("/a"))[0]] == READ_ONLY


async def test_a_tree_that_is_too_busy_for_a_consistent_state_does_not_hold_the_switch_up(sides):
    """Otherwise a signal would wait in silence, and switch when the load happens to fall."""

    def change_before_each_reply(*reply):
        assert mirror.starved < 20 * PASSES, "the copy never gives up"
        for path in ("/", "/a"):
            mirror.change(EventType.NODE_DATA_CHANGED, path)
        take(*reply)

    mirror = sides.copy._feed.mirror
    take, mirror.found = mirror.found, change_before_each_reply
    with trio.fail_after(1):
        await sides.switch.prepare()
    assert mirror.starved >= PASSES
    del mirror.found
    await sides.switch.carry_out()


async def test_a_znode_that_an_ephemeral_one_replaces_leaves_the_target(sides):
    async with sides.source.transaction() as both:
        both.delete("/a")
        both.create("/a", ephemeral=True)
    await sides.copy.catch_up()
    assert await sides.target.exists("/a") is None


async def test_the_count_of_creates_goes_on_where_cversion_turns_negative(sides):
    znode = sides.copy.znodes["/a"]
    busy = znode._replace(stat=znode.stat._replace(cversion=-(1 << 31)))
    assert sides.copy._placed("/a", busy, is_null=False).creates == 1 << 30


async def test_a_request_that_is_lost_is_sent_again(sides):
    async with fake_ensemble() as fake, fake.connect() as target:
        await target.create("/a")
        fake.drop_request(OpCode.DELETE)
        await Copy(sides.source, target, lambda *_: None)._delete(["/a"])
        assert "/a" not in fake.tree


async def test_a_parent_has_the_sources_stat_after_each_change_of_its_children(sides):
    for change in (sides.source.create, sides.source.delete):
        await change("/a/b")
        await sides.source.create("/other-", sequence=True)  # the two zxids must differ
        await sides.copy.catch_up()
        assert await sides.target.exists("/a") == await sides.source.exists("/a")


async def test_a_transfer_that_is_cancelled_loses_no_change(sides):
    await sides.source.create("/b", b"new")
    while "/b" not in sides.copy.znodes:
        await sides.copy._feed.work()
    with trio.move_on_after(0):
        await sides.copy.carry_over()
    await sides.copy.catch_up()
    assert (await sides.target.get("/b")).data == b"new"


async def test_a_znode_that_is_gone_when_its_acl_is_read_counts_as_not_copied(sides):
    await sides.source.create("/b")
    while "/b" not in sides.copy.znodes:
        await sides.copy._feed.work()
    await sides.source.delete("/b")
    await sides.copy.carry_over()
    assert (sides.copy._changed, await sides.target.exists("/b")) == ({"/b"}, None)
    await sides.copy.catch_up()
    assert sides.copy.behind == 0


async def test_a_change_counts_as_not_copied_until_the_target_has_it(sides):
    async def place(_there):
        behind.append(sides.copy.behind)

    await sides.source.set("/a", b"new")
    behind = []
    sides.copy._place = place
    await sides.copy.catch_up()
    assert ({*behind}, sides.copy.behind) == ({1}, 0)


async def test_a_change_during_a_transfer_does_not_count_as_copied(sides):
    async def place(_there):
        await sides.source.set("/a", b"newer")
        while sides.copy.znodes["/a"].data != b"newer":
            await sides.copy._feed.work()

    copied = await sides.source.set("/a", b"new")
    sides.copy._place = place
    await sides.copy.catch_up()
    assert sides.copy.zxid == copied.mzxid


async def test_a_late_deletion_is_reported_unless_the_source_may_have_done_it(sides):
    await sides.source.create("/maybe-container/leaf", makepath=True)
    await sides.source.create("/ephemeral", ephemeral=True)
    await sides.copy.catch_up()
    async with aclosing(sides.copy.late_changes()) as changes:
        late = await anext(changes)
        for path in ("/maybe-container", "/ephemeral"):
            await sides.source.delete(path, recursive=True)
        await sides.source.create("/last")
        while "/last" not in late:
            late |= await anext(changes)
    assert late == {"/maybe-container/leaf", "/last"}


async def test_each_late_change_is_yielded_once(sides):
    async with aclosing(sides.copy.late_changes()) as changes:
        for path in ("/b", "/c"):
            await sides.source.create(path)
            while path not in (late := await anext(changes)):
                pass
            assert late == {path}


async def test_a_znode_whose_parent_the_target_lacks_is_copied_later(sides):
    await sides.target.delete("/a")
    await sides.source.create("/a/b")
    for _ in range(2):  # the first transfer places the parent last
        await sides.copy.catch_up()
    assert (await sides.target.get_children("/a"), sides.copy.behind) == (["b"], 0)
    source, target = [await side.exists("/a") for side in (sides.source, sides.target)]
    assert (target.cversion, target.pzxid) == (source.cversion, source.pzxid)


async def test_ephemeral_znodes_that_were_adopted_are_taken_back(sides):
    await sides.source.create("/a/e", ephemeral=True)
    await sides.copy.catch_up()
    assert await sides.copy.adopt({sides.source.session.id: sides.target.session.id}) == 1
    assert await sides.target.get_children("/a") == ["e"]
    assert await sides.target.exists("/a") == await sides.source.exists("/a")
    await sides.copy.disown()
    assert (await sides.target.get_children("/a"), [*sides.copy._kept]) == ([], ["/", "/a"])
    source, target = [await side.exists("/a") for side in (sides.source, sides.target)]
    assert (target.cversion, target.pzxid) == (source.cversion, source.pzxid)


async def test_a_later_refusal_does_not_take_back_what_an_earlier_switch_adopted(sides):
    await sides.source.create("/a/e", ephemeral=True)
    await sides.copy.catch_up()
    await sides.copy.adopt({sides.source.session.id: sides.target.session.id})
    await sides.copy.disown()
    await sides.source.delete("/a/e")
    await sides.source.create("/a/e", b"persistent")
    await sides.copy.catch_up()
    await sides.copy.disown()
    assert (await sides.target.get("/a/e")).data == b"persistent"


async def test_a_znode_that_was_too_long_is_no_fault_once_it_is_copied(sides):
    sides.copy._unsent["/a"] = "it is too long"
    await sides.source.set("/a", b"short")
    await sides.copy.catch_up()
    assert sides.copy.fault == ""


async def test_a_znode_that_the_target_refuses_counts_as_not_copied(sides):
    await sides.source.create("/a/b")
    await sides.copy.catch_up()
    await sides.target.delete("/a", recursive=True)
    await sides.source.create("/a/b/c")
    await sides.copy.catch_up()
    assert sides.copy.behind
    assert "/a/b/c" not in sides.copy._kept


class NotingTarget(Taking):
    def __init__(self):
        self.requests = []

    async def exchange_all(self, requests):
        self.requests += requests
        await super().exchange_all(requests)

    def take(self, opcode):
        taken = self.requests
        self.requests = []
        return [each.request for each in taken if each.opcode == opcode]


async def test_the_copy_deletes_children_first_and_forgets_them(servers):
    async with servers.connect() as zk:
        target = NotingTarget()
        copy = Copy(zk, SimpleNamespace(_requests=target), lambda *_: None)
        await copy.scan_all()

        async def create_and_delete(copy):
            await zk.create("/a/b", makepath=True)
            await copy.catch_up()
            await zk.delete("/a", recursive=True)
            await copy.catch_up()
            return [each.path for each in target.take(OpCode.DELETE)]

        world = dict.fromkeys(
            ("<Calls>", "<NotingTarget>", "<Feed>"), "the client has its own episodes"
        )
        latest = dict.fromkeys(("Copy.zxid", "last_changed"), "of the last transfer")
        deleted = await twice_async(copy, create_and_delete, may_differ=latest, may_grow=world)
        assert deleted == ["/a/b", "/a"]


async def test_a_znode_that_is_created_again_is_copied_with_its_new_acl(servers):
    async with servers.connect() as zk:
        target = NotingTarget()
        acl = Acl(Permission.READ, Id("world", "anyone"))
        copy = Copy(zk, SimpleNamespace(_requests=target), lambda *_: None)
        await zk.create("/a")
        await copy.scan_all()
        await zk.delete("/a")
        await zk.create("/a", acl=[acl])
        await copy.catch_up()
        assert [each.acl for each in target.take(OpCode.PLACE) if each.path == "/a"][-1] == (acl,)
