"""Service discovery: which instances of a service are picked, and which are skipped or ejected."""

from contextlib import ExitStack

import pytest
import trio

from coord import client
from coord.client._recipes.discovery import STRATEGIES
from coord.client._recipes.membership import HealthCheck
from tests.client.conftest import at_real_servers
from tests.client.support.waiting import leave, until_quiet


def put(fake, *names, **options):
    if "/svc" not in fake.tree:
        fake.tree.put("/svc", b"")
    for name in names:
        fake.tree.put(f"/svc/{name}", client.Instance(f"{name}:80", **options).encode())


def picked(service, times=4, **options):
    names = [service.pick(f"{number}", **options).name for number in range(times)]
    return {name: names.count(name) for name in sorted(names)}


def fail(service, times):
    for _ in range(times):
        with pytest.raises(OSError, match="down"), service.using(where=lambda i: i.name == "bad"):
            raise OSError("down")


async def test_instances_are_picked_in_turn_by_their_weights(fake, zk):
    put(fake, "a")
    put(fake, "b", weight=2)
    async with zk.discover("/svc") as service:
        assert picked(service, 9) == {"a": 3, "b": 6}
        put(fake, "c")  # the new instance gets no extra picks for the turns that it missed
        await until_quiet()
        assert picked(service, 8) == {"a": 2, "b": 4, "c": 2}
    # Random picks follow the weights on average.
    async with zk.discover("/svc", "random") as service:
        assert 150 < picked(service, 1000)["a"] < 350


async def test_only_a_new_or_changed_instance_is_decoded(fake, zk, monkeypatch):
    put(fake, "a", "b", "c")
    fake.tree.put("/svc/bad", b"{")
    async with zk.discover("/svc") as service:
        service.pick()
        decoded, decode = [], client.Instance.decode
        monkeypatch.setattr(
            client.Instance, "decode", lambda name, data: decoded.append(name) or decode(name, data)
        )
        put(fake, "d")
        put(fake, "b", draining=True)
        await until_quiet()
        assert [*picked(service, 6)] == ["a", "c", "d"]
        assert (decoded, [*service.problems]) == (["b", "d"], ["bad"])


async def test_an_edit_of_labels_shows_in_no_other_state(fake, zk):
    put(fake, "a", labels={"zone": "1"})
    async with zk.discover("/svc") as service:
        old = service.pick()
        old.labels["zone"] = "old"
        put(fake, "b")
        await until_quiet()
        new = service.instances[0]
        assert new == client.Instance("a:80", labels={"zone": "1"}, name="a")
        assert service.pick(where=lambda each: each.labels == {"zone": "1"}) == new
        new.labels["zone"] = "new"
        assert old.labels == {"zone": "old"}


async def test_the_least_used_instance_is_picked(fake, zk):
    put(fake, "a", "b")
    async with zk.discover("/svc", "least_used") as service:
        with service.using() as first, service.using() as second:
            assert {first.name, second.name} == {"a", "b"}
        with service.using() as first:
            assert first.name not in picked(service)


async def test_uses_and_keys_are_shared_out_by_weight(fake, zk):
    put(fake, "a")
    put(fake, "b", weight=3)
    async with zk.discover("/svc", "least_used") as service:
        with ExitStack() as uses:
            assert [uses.enter_context(service.using()).name for _ in range(8)].count("a") == 2
    async with zk.discover("/svc", "sticky") as service:
        assert 200 < picked(service, 1000)["a"] < 300


async def test_a_key_sticks_to_its_instance_and_moves_only_when_that_goes(fake, zk):
    put(fake, *"abcd")
    keys = [f"user {number}" for number in range(200)]
    async with zk.discover("/svc", "sticky") as service:
        before = {key: service.pick(key).name for key in keys}
        assert set(before.values()) == set("abcd")
        assert before == {key: service.pick(key).name for key in keys}
        fake.tree.delete("/svc/a")
        await until_quiet()
        after = {key: service.pick(key).name for key in keys}
        assert all(after[key] == before[key] for key in keys if before[key] != "a")


@at_real_servers
@pytest.mark.parametrize("strategy", STRATEGIES)
async def test_an_instance_that_drains_is_not_picked_and_goes_when_it_ends(fake, zk, strategy):
    mine = client.Instance("here:80")
    put(fake, "other")
    async with fake.connect() as server, zk.discover("/svc", strategy) as service:
        async with server.member("/svc", mine.encode(), name="mine") as member:
            await until_quiet()
            assert picked(service, 50).keys() == {"mine", "other"}
            await member.update(mine.drain().encode())
            await until_quiet()
            assert picked(service, 50).keys() == {"other"}
            assert [each.draining for each in service.instances] == [True, False]
        await until_quiet()
        assert [each.name for each in service.instances] == ["other"]


async def test_an_instance_is_in_the_list_while_its_check_passes(fake, zk, caplog):
    async def check():
        await trio.sleep(mood["seconds"])
        return 1 / mood["sign"] > 0

    mood = {"seconds": 0, "sign": 1}
    names = []
    async with zk.discover("/svc") as service, fake.connect() as server:
        mine = client.Instance("here:80").encode()
        async with server.member("/svc", mine, name="mine", check=check, check_seconds=5) as me:
            await me.registered()
            # Returns False, raises, hangs.
            for change in ({"sign": -1}, {"sign": 0}, {"seconds": 9}):
                for now in (change, {"seconds": 0, "sign": 1}):
                    mood.update(now)
                    await trio.sleep(11)
                    await me.update(mine)
                    names.append([each.name for each in service.instances])
                    assert me.is_registered is bool(names[-1])
    assert names == [[], ["mine"]] * 3
    assert caplog.text.count("fails its health check") == 3  # once for each reason


def test_a_health_check_that_returns_an_awaitable_is_awaited():
    async def check(answer):
        return answer

    assert not trio.run(HealthCheck(lambda: check(False), 60).passes, "mine")


async def test_an_instance_that_keeps_failing_is_ejected_for_longer_each_time(fake, zk):
    put(fake, "bad", "good")
    async with zk.discover("/svc", eject_after=3, eject_seconds=5) as service:
        fail(service, 2)
        assert "bad" in picked(service)
        fail(service, 1)
        assert picked(service) == {"good": 4}
        await trio.sleep(5)
        assert "bad" in picked(service, 9)
        fail(service, 2)
        assert not service.is_ejected(service.instances[0])  # the count began anew
        fail(service, 1)
        await trio.sleep(6)
        assert picked(service) == {"good": 4}
        await trio.sleep(4)
        with service.using(where=lambda each: each.name == "bad"):
            pass  # a success resets the length of the next ejection
        fail(service, 3)
        assert service.is_ejected(service.instances[0])
        await trio.sleep(5)
        assert "bad" in picked(service, 9)


async def test_an_ejected_instance_is_picked_if_there_is_no_other_and_a_new_one_is_healthy(
    fake, zk
):
    put(fake, "bad")
    async with zk.discover("/svc", eject_after=1) as service:
        fail(service, 1)
        assert service.is_ejected(service.pick())
        fake.tree.delete("/svc/bad")
        put(fake, "bad", "good")
        await until_quiet()
        assert "bad" in picked(service)


async def test_an_ejected_instance_goes_before_a_draining_one_and_a_success_restores_it(fake, zk):
    put(fake, "bad")
    put(fake, "leaving", draining=True)
    async with zk.discover("/svc", eject_after=1) as service:
        fail(service, 1)
        service.succeeded(bad := service.pick())
        assert (bad.name, service.is_ejected(bad)) == ("bad", False)


async def test_the_outcome_of_an_instance_that_has_gone_is_ignored(zk):
    gone = client.Instance("gone:80", name="gone")
    async with zk.discover("/svc", eject_after=1) as service:
        service.succeeded(gone)
        service.failed(gone)
        assert not service.is_ejected(gone)


async def test_without_an_instance_there_is_none_to_pick_but_one_may_be_waited_for(fake, zk):
    async def come():
        await trio.sleep(3)
        put(fake, "a")

    async with zk.discover("/svc") as service:
        with pytest.raises(client.NoInstance, match="/svc"):
            service.pick()
        fake.start_soon(come)
        assert (await service.wait()).address == "a:80"


async def test_instances_are_filtered_by_their_data_also_while_disconnected(fake, zk):
    put(fake, "a", labels={"zone": "1"})
    put(fake, "b", labels={"zone": "2"})
    async with zk.discover("/svc") as service:
        assert service.stale_since is None
        leave(fake)
        await trio.sleep(5)
        assert picked(service, where=lambda each: each.labels["zone"] == "2") == {"b": 4}
        assert service.stale_since is not None


async def test_a_znode_that_is_no_instance_is_skipped_and_reported(fake, zk):
    put(fake, "a")
    bad = {
        "json": b"{",
        "list": b"[]",
        "weight": b'{"address": "x", "weight": 0}',
        "labels": b'{"address": "x", "labels": {"a": 1}}',
        "key": b'{"address": "x", "wieght": 1}',
        "address": b'{"address": 5}',
        "bytes": b"\xff",
    }
    for name, data in bad.items():
        fake.tree.put(f"/svc/{name}", data)
    async with zk.discover("/svc") as service:
        assert [each.name for each in service.instances] == ["a"]
        assert service.problems.keys() == bad.keys()
        assert "wieght" in service.problems["key"]


async def test_picking_among_only_invalid_instances_points_to_the_problems(zk):
    await zk.create("/web/spring", b'{"address": "10.0.0.7", "port": 8080}', makepath=True)
    async with zk.discover("/web") as web:
        with pytest.raises(client.NoInstance, match=r"none is valid \(see `problems`\)"):
            web.pick()


async def test_a_problem_goes_with_its_znode(fake, zk):
    await zk.create("/web/bad", b"{", makepath=True)
    async with zk.discover("/web") as web:
        assert (web.instances, list(web.problems)) == ([], ["bad"])
        fake.tree.delete("/web/bad")
        await until_quiet()
        assert (web.instances, web.problems) == ([], {})


async def test_an_ejection_lasts_64_times_the_first_at_most(zk):
    await zk.create("/web/a", client.Instance("a:1").encode(), makepath=True)
    async with zk.discover("/web", eject_after=1, eject_seconds=0.1) as web:
        for _ in range(10):
            web.failed(instance := web.pick())
        await trio.sleep(6.3)
        assert web.is_ejected(instance)
        await trio.sleep(0.2)
        assert not web.is_ejected(instance)


async def test_a_new_process_under_an_old_name_is_not_ejected(fake, zk):
    await zk.create("/s/a", client.Instance("a:1").encode(), makepath=True)
    async with zk.discover("/s", eject_after=1) as service:
        service.failed(service.pick())
        async with zk.transaction() as both:
            both.delete("/s/a")
            both.create("/s/a", client.Instance("a:1").encode())
        await until_quiet()
        assert not service.is_ejected(service.pick())


async def test_a_block_that_fails_no_longer_counts_as_a_use(zk):
    await zk.put_many({f"/web/{name}": client.Instance(name).encode() for name in "ab"})
    async with zk.discover("/web", "least_used") as web:
        with pytest.raises(ZeroDivisionError), web.using():
            raise ZeroDivisionError
        assert {web.pick().name for _ in range(4)} == {"a", "b"}


async def test_a_cancelled_block_is_neither_a_failure_nor_a_success_of_its_instance(zk):
    await zk.create("/web/a", client.Instance("a:1").encode(), makepath=True)
    async with zk.discover("/web", eject_after=2) as web:
        web.failed(web.pick())
        with trio.move_on_after(1), web.using() as instance:
            await trio.sleep_forever()
        assert not web.is_ejected(instance)
        web.failed(instance)
        assert web.is_ejected(instance)
