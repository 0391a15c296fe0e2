"""Pickling a lock or a configuration fails, and the error says what to pickle instead."""

import copy
import pickle

import pytest

from coord import client
from coord.client import blocking, testing

FOR_A_LOCK = r"pass a shared\(\) client, and make the call"
FOR_A_HOLD = r"pass held\.token or held\.guard\(\)"
FOR_A_CONFIGURATION = r"pass config\.current"


def is_refused(thing, advice):
    for protocol in (0, pickle.HIGHEST_PROTOCOL):
        with pytest.raises(TypeError, match=advice):
            pickle.dumps({"argument": thing}, protocol)
    return True


async def test_each_object_of_the_trio_client_gets_its_own_advice(zk):
    assert is_refused(zk.lock("/a"), FOR_A_LOCK)
    assert is_refused(zk.config("/a", int), FOR_A_CONFIGURATION)
    for block in (zk.lock("/a"), zk.lead("/b"), zk.lease("/c", 10)):
        async with block as held:
            assert is_refused(held, FOR_A_HOLD)


def test_each_object_of_a_client_for_threads_gets_its_own_advice():
    with blocking.entered(testing.ensemble(replicas=1)) as servers, servers.intercept():
        with blocking.connect() as own:
            for zk in (own, blocking.shared()):
                assert is_refused(zk.lock("/a"), FOR_A_LOCK)
                assert is_refused(zk.config("/a", int), FOR_A_CONFIGURATION)
                with zk.lock("/a") as held:
                    assert is_refused(held, FOR_A_HOLD)
        assert is_refused(client.asyncio.shared().lock("/a"), FOR_A_LOCK)


async def test_they_can_still_be_copied(zk):
    template = zk.lock("/a")
    for _ in range(2):
        async with copy.copy(template) as held:
            assert copy.copy(held).token == held.token
    config = zk.config("/a", int)
    assert vars(copy.copy(config)) == vars(config)
    connecting = client.connect("host:2181")
    assert copy.deepcopy(connecting)._make.args == ("host:2181",)
