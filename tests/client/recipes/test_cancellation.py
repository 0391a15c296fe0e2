"""Every recipe is cancelled at each of its checkpoints in turn, and leaves no znode behind."""

from collections.abc import Callable
from contextlib import asynccontextmanager
from functools import partial

import attrs
import pytest

from tests.client import mishaps
from tests.client.cancelling import MISHAPS, Attempt, cancelled_at, leaves_nothing, leaving_soon
from tests.client.fake import Fake

OURS = "0" * 32 + "-" + "0" * 15 + "9-{:010d}"
KAZOOS = "0" * 32 + "__lock__{:010d}"
BUCKET = "/x/q/entries/0000000001"


@asynccontextmanager
async def upgraded(zk):
    async with zk.read_lock("/x/queue") as reading, reading.upgrade() as alone:
        yield alone


def put_two(fake):
    """Make sure that the queue has two entries that were never claimed."""
    for path in ("/x", "/x/q", "/x/q/entries", BUCKET, "/x/q/taken", "/x/q/dead", "/x/q/marks"):
        if path not in fake.tree:
            fake.tree.put(path, b"")
    for name in fake.tree.names(BUCKET):
        fake.tree.delete(f"{BUCKET}/{name}")
    for digit in "01":
        fake.tree.put(f"{BUCKET}/{digit * 32}-{fake.tree[BUCKET].creates:010d}", b"1")


@attrs.frozen
class Case:
    attempt: Attempt
    foreigner: str = ""
    """A znode of another client that stands in the way."""
    prepare: Callable[[Fake], None] = lambda _fake: None


CASES = {
    "lock": Case(lambda zk: zk.lock("/x/queue"), f"/x/queue/{OURS}"),
    "semaphore": Case(lambda zk: zk.semaphore("/x/s", 1), f"/x/s/permits/{OURS}"),
    "read lock": Case(lambda zk: zk.read_lock("/x/queue"), f"/x/queue/{OURS}"),
    "upgrade": Case(upgraded, "/x/queue/" + OURS.replace("{", "read-{")),
    "several locks": Case(lambda zk: zk.lock_all(["/x/b", "/x/a"]), f"/x/b/{OURS}"),
    "lead": Case(lambda zk: zk.lead("/x/queue", b"me"), f"/x/queue/{OURS}"),
    "kazoo lock": Case(lambda zk: zk.lock("/x/queue", layout="kazoo"), f"/x/queue/{KAZOOS}"),
    "kazoo semaphore": Case(lambda zk: zk.semaphore("/x/s", 1, layout="kazoo"), "/x/s/{}"),
    "curator semaphore": Case(lambda zk: zk.semaphore("/x/s", 1, layout="curator")),
    "member": Case(lambda zk: zk.member("/x/group", b"1", name="me")),
    "claim": Case(lambda zk: zk.queue("/x/q").claim(), prepare=put_two),
    "round": Case(lambda zk: zk.double_barrier("/x/d", 1)),
    "lease": Case(lambda zk: zk.lease("/x/l", 10)),
}

SOME = ["none", "the reply to the create is lost"]
"""Mishaps for all; the rest is for two, which have between them all there is to go wrong."""
WHILE_ONE_WAITS = [
    "none",
    "a look at the children is lost",
    "the reply to the delete is lost",
    "nobody can be reached for a while",
]


def runs(cases, some, rest):
    return [
        pytest.param(CASES[name], mishap, id=f"{name}, {mishap}")
        for name in cases
        for mishap in (rest if name in ("lock", "semaphore") else some)
    ]


@pytest.mark.parametrize(("case", "mishap"), runs(CASES, SOME, MISHAPS))
async def test_cancelling_at_any_checkpoint_leaves_a_free_recipe_free(fake, zk, case, mishap):
    assert await leaves_nothing(fake, zk, case.attempt, mishap, prepare=case.prepare) > 3


@pytest.mark.parametrize(
    ("case", "mishap"),
    runs([name for name in CASES if CASES[name].foreigner], SOME[:1], WHILE_ONE_WAITS),
)
async def test_cancelling_a_waiter_at_any_checkpoint_leaves_nothing_behind(fake, zk, case, mishap):
    prepare = partial(leaving_soon, path=case.foreigner)
    assert await leaves_nothing(fake, zk, case.attempt, mishap, prepare=prepare) > 5


@pytest.mark.parametrize(("name", "seed"), [("member", 0), ("claim", 1)])
async def test_cancelling_releases_the_holds_of_background_tasks(fake, zk, name, seed):
    # In different orders of the tasks: the one that watches may not have run at all yet.
    mishaps.make_repeatable(seed)
    case = CASES[name]
    how = {"prepare": case.prepare, "cancelled_at": partial(cancelled_at, of_any_task=True)}
    assert await leaves_nothing(fake, zk, case.attempt, "none", **how) > 20


async def test_cancelling_while_a_missing_parent_is_created_leaves_nothing_behind(fake, zk):
    def prepare(fake):
        for path in ("/x/queue", "/x"):
            if path in fake.tree:
                fake.tree.delete(path)

    assert await leaves_nothing(fake, zk, CASES["lock"].attempt, "none", prepare=prepare) > 5
