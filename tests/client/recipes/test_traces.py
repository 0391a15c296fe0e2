"""Which znodes recipes leave on the servers, and how to remove them, as the reference states."""

import pytest
import trio

from coord import client
from coord.client import testing

PATH = "/orders/7/payment"
RECIPES = {
    "lock": (lambda zk: zk.lock(PATH), None),
    "election": (lambda zk: zk.lead(PATH), None),
    "kazoo's lock": (lambda zk: zk.lock(PATH, layout="kazoo"), []),
    "semaphore": (lambda zk: zk.semaphore(PATH, 2), []),
    "member": (lambda zk: zk.member(PATH), []),
    "lease": (lambda zk: zk.lease(PATH, 5), ["clock"]),
}
"""How to enter each recipe, and the children that it leaves; None if its path goes too."""


@pytest.mark.parametrize(("enter", "left"), RECIPES.values(), ids=RECIPES)
async def test_a_plain_delete_removes_what_a_recipe_leaves_and_spares_a_holder(
    autojump_clock, enter, left
):
    async with testing.ensemble(1) as kit, kit.connect() as zk:
        async with enter(zk):
            pass
        await trio.sleep(70)
        assert await zk.get_children("/orders/7") == ([] if left is None else ["payment"])
        if left is not None:
            assert await zk.get_children(PATH) == left
            for path in [*(f"{PATH}/{each}" for each in left), PATH]:
                await zk.delete(path)
        await zk.delete("/orders/7")
        async with enter(zk):
            for each in left or ():
                await zk.delete(f"{PATH}/{each}")
            with pytest.raises(client.NotEmpty):
                await zk.delete(PATH)
            await trio.sleep(10)
