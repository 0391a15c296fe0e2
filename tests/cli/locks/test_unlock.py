"""The prompts and messages of `coord unlock`, on an ensemble in memory."""

import pytest

from coord.cli.locks.unlock import unlock
from coord.cli.znodes.put_get_options import rm
from tests.cli.in_memory import KitCommands

READERS = ["/x/a__rlock__", "/x/b__rlock__", "/x/c__lock__"]


def queue(*prefixes):
    async def prepare(zk):
        for each in prefixes:
            await zk.create(each, each[3:4].encode(), ephemeral=True, sequence=True, makepath=True)

    return prepare


@pytest.fixture
def kit(monkeypatch):
    async def left(zk):
        return "".join(sorted(name[0] for name in await zk.get_children("/x")))

    kit = KitCommands(monkeypatch)
    monkeypatch.setattr("coord.cli.znodes.put_get.run_connected", kit._run_connected)
    kit.preparations = [queue("/x/a__lock__", "/x/b__lock__")]
    kit.inspect = left
    return kit


@pytest.mark.parametrize(
    ("words", "typed", "status", "left"),
    [([], "y\n", 0, "b"), (["--yes"], "", 0, "b"), ([], "n\n", 1, "ab"), ([], "", 1, "ab")],
)
def test_unlock_shows_the_holder_and_a_warning_and_deletes_only_after_confirmation(
    kit, words, typed, status, left
):
    ended, lines = kit.run(unlock, ["/x", *words], typed)
    assert (ended, kit.found) == (status, left)
    assert lines[0].startswith("the lock /x is held by a")
    assert any("may still be working" in line and "End its process first" in line for line in lines)


def test_unlock_needs_the_token_option_to_choose_among_several_holders(kit):
    kit.preparations = [queue(*READERS)]
    status, [_, second, advice] = kit.run(unlock, ["/x", "--yes"])
    assert (status, kit.found) == (2, "abc")
    assert advice == "coord: /x has 2 holders: choose one with --token"
    token = int(second.partition("token ")[2].partition(",")[0])
    assert (kit.run(unlock, ["/x", "--yes", f"--token={token}"])[0], kit.found) == (0, "ac")
    assert (kit.run(unlock, ["/x", "--yes", f"--token={token + 1}"])[0], kit.found) == (1, "abc")


def test_unlock_deletes_nothing_if_the_holder_changes_during_the_confirmation_prompt(kit):
    kit.preparations.append(queue("/x/b__lock__"))
    status, lines = kit.run(unlock, ["/x"], "y\n")
    assert (status, kit.found) == (1, "b")
    assert "has left /x meanwhile, so nothing was deleted" in lines[-1]


def test_unlock_exits_with_1_if_the_path_has_no_holder(kit):
    assert kit.run(unlock, ["/y", "--yes"]) == (
        1,
        ["coord: /y has no holder, so nothing was deleted. See `coord locks /y`"],
    )


def test_rm_of_a_held_lock_fails_and_suggests_unlock_instead_of_the_recursive_option(kit):
    status, [line] = kit.run(rm, ["/x"])
    assert (status, "`coord unlock /x`" in line, "--recursive" in line) == (1, True, False)


def test_rm_and_unlock_print_a_reservations_ttl_and_unlock_deletes_all_its_znodes(kit):
    async def prepare(zk):
        await zk._reservations.take("/x", "the same id in each preparation", 630, b"", wait=0)
        await queue("/x/b__lock__")(zk)

    kit.preparations = [prepare]
    assert "in use as a lock (reservation, 10m" in kit.run(rm, ["/x"])[1][0]
    status, lines = kit.run(unlock, ["/x", "--yes"])
    assert (status, kit.found, "reservation, 10m" in lines[0]) == (0, "b", True)


@pytest.mark.parametrize(
    ("definition", "waiters", "sequel"),
    [
        (b'{"shards": 8}', 0, "The shard stays without an owner until its work returns"),
        (b'{"shards": 8}', 1, "the next one starts at once"),
        (b"other data", 0, "any client that asks next may start at once"),
    ],
)
def test_unlock_promises_a_next_holder_only_if_one_waits(kit, definition, waiters, sequel):
    async def prepare(zk):
        await zk.put("/x/definition", definition)
        await queue(*["/x/locks/3/a__lock__"] * (1 + waiters))(zk)

    kit.preparations = [prepare]
    status, lines = kit.run(unlock, ["/x/locks/3", "--yes"])
    assert (status, sequel in lines[-1]) == (0, True)


def test_unlock_does_not_call_an_expired_lease_held(kit):
    lease = b'{"holder": "gone", "end": "1971-01-01T00:00:00"}'
    kit.preparations = [lambda zk: zk.put("/x/lease_holder", lease)]
    _, lines = kit.run(unlock, ["/x"], "n\n")
    assert lines[0].startswith("the lease /x has expired; its last holder was gone")
