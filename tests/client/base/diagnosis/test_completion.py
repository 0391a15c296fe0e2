"""Tab completion hides the client's internal members."""

import inspect

import pytest

from coord import client
from coord.client import blocking, testing

OWN = {"lose", "given_back", "block", "follow", "take_back", "is_used", "forgotten", "proofs"}
GUESSED = {"acquire", "Lock", "start"}


def shown(thing):
    return {name for name in dir(thing) if not name.startswith("_")}


@pytest.mark.parametrize("module", [client, client.asyncio, blocking])
def test_a_module_shows_its_exports_and_no_class_shows_inner_members(module):
    assert shown(module) - {"asyncio", "blocking", "testing"} == {*client.__all__, *module.__all__}
    for name in client.__all__:
        if inspect.isclass(cls := getattr(module, name)):
            assert shown(cls) & (OWN | GUESSED) == set(), name


def test_the_objects_of_threads_show_their_attributes_and_no_inner_members():
    with blocking.entered(testing.ensemble(replicas=1)) as servers, servers.connect() as zk:
        with zk.lock("/l") as held, zk.cache("/l") as cache, zk.batch() as batch:
            answer = batch.get("/l")
            for each in (zk, zk.session, held, cache, batch, zk.watch("/l"), held.guard()):
                assert shown(each) & (OWN | GUESSED) == set()
            assert shown(held) >= {"token", "path", "check", "on_lost"}
        assert shown(answer) == {"path", "result"}
